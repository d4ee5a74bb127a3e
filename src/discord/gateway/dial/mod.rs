//! Opens connections to Discord, in the same way for shards, REST requests and probes.
//!
//! All trust the same `roots`, follow `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`, try each address of a name, and say why
//! they have failed. Whether a host may get the token is decided elsewhere (`hosts.rs`).

mod roots;
#[cfg(test)]
mod tests;

use std::{error::Error, io, iter::successors, sync::OnceLock, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{StatusCode, header};
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Client, ClientBuilder, Upgraded, redirect::Policy};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::CertificateError;
use tokio::time::timeout;
use url::{Position, Url};

pub use self::roots::machine_roots;

/// How long connecting may take, including TLS. It allows for one lost DNS query, which costs 5 s. A name's addresses
/// share it equally, so a silent one leaves time for the next.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(7);

/// The same, up to the end of the WebSocket handshake.
const UPGRADE_TIME_MAX: Duration = Duration::from_secs(10);

/// Has the form that Discord asks for (API reference, "User Agent").
const USER_AGENT: &str =
    concat!("DiscordBot (https://crates.io/crates/apolo, ", env!("CARGO_PKG_VERSION"), ")");

/// A server proves that it speaks WebSocket by hashing the client's key with this (RFC 6455, 1.3).
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Begins a client for URLs with the scheme of `url`. It follows no redirects, so the token reaches no other host.
/// Requests without a `User-Agent` get apolo's, because Discord may block them.
pub fn client_for(url: &Url) -> ClientBuilder {
    let client = Client::builder()
        .user_agent(USER_AGENT)
        .connect_timeout(CONNECT_TIME_MAX)
        .redirect(Policy::none());
    match url.scheme() {
        "http" => client,
        // Without TLS there is no tunnel, and few proxies pass an upgrade on.
        "ws" => client.no_proxy(),
        _ => machine_roots().add_to(client),
    }
}

/// The URL at which an HTTP client reaches a gateway. Other URLs stay as they are.
pub fn as_http(url: &Url) -> Url {
    let mut http = url.clone();
    // This succeeds between all four schemes.
    let _ = http.set_scheme(if matches!(url.scheme(), "ws" | "http") { "http" } else { "https" });
    http
}

/// Names the host of `url`, and the proxy on the way if there is one. It has no path and no password.
pub fn way_to(url: &Url) -> String {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    match proxy_host(url) {
        Some(proxy) => format!("{host} through the proxy {proxy}"),
        None => host.to_owned(),
    }
}

/// The host of the proxy that the environment names for this URL. reqwest chooses it with the same matcher.
pub(super) fn proxy_host(url: &Url) -> Option<String> {
    if url.scheme() == "ws" {
        return None;
    }
    let target = as_http(url).as_str().parse().ok()?;
    Matcher::from_system().intercept(&target)?.uri().host().map(str::to_owned)
}

/// Connects to a gateway, and returns the stream after the WebSocket handshake. The error is for the operator.
pub async fn websocket(url: &Url) -> Result<Upgraded, String> {
    /// Without and with TLS. All shards share them, because a client holds the roots.
    static CLIENTS: [OnceLock<Client>; 2] = [const { OnceLock::new() }; 2];
    let client =
        CLIENTS[usize::from(url.scheme() == "wss")].get_or_init(|| upgrading(client_for(url)));
    let upgraded = upgrade_in_time(client, url).await;
    upgraded.map_err(|cause| format!("no connection to {}: {cause}", way_to(url)))
}

/// The same through this proxy, which the error does not name.
pub(super) async fn websocket_through(proxy: &str, url: &Url) -> Result<Upgraded, String> {
    let proxy = reqwest::Proxy::all(proxy).map_err(|_| "the proxy's URL is invalid")?;
    let client = upgrading(client_for(url).proxy(proxy));
    let upgraded = upgrade_in_time(&client, url).await;
    upgraded.map_err(|cause| format!("no connection through the proxy: {cause}"))
}

async fn upgrade_in_time(client: &Client, url: &Url) -> Result<Upgraded, String> {
    let upgraded = timeout(UPGRADE_TIME_MAX, upgrade(client, url)).await;
    upgraded.unwrap_or_else(|_| Err("no answer to the WebSocket handshake in time".to_owned()))
}

fn upgrading(client: ClientBuilder) -> Client {
    client
        .http1_only()
        .http1_title_case_headers()
        // After a refusal, the next attempt may reach a healthier server.
        .pool_max_idle_per_host(0)
        .build()
        .expect("the roots were checked when they were read")
}

async fn upgrade(client: &Client, url: &Url) -> Result<Upgraded, String> {
    let key = STANDARD.encode(rand::random::<[u8; 16]>());
    let request = client
        .get(as_http(url))
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, &key);
    let answer = request.send().await.map_err(|error| cause_of(&error))?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(format!("it answered {} instead of a WebSocket", answer.status().as_u16()));
    }
    let proof = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, (key + KEY_SUFFIX).as_bytes()));
    if answer.headers().get(header::SEC_WEBSOCKET_ACCEPT).is_none_or(|sent| *sent != proof) {
        return Err("its WebSocket handshake is invalid".to_owned());
    }
    answer.upgrade().await.map_err(|error| cause_of(&error))
}

type AnyError = dyn Error + 'static;

/// Why a request to `url` has failed, with the proxy's host if it has taken one.
pub fn cause_on_way_to(url: &Url, error: &AnyError) -> String {
    match proxy_host(url) {
        Some(proxy) => format!("through the proxy {proxy}: {}", cause_of(error)),
        None => cause_of(error),
    }
}

const LATE: &str = "no answer in time";

/// The cause in an operator's words if it is a usual one, or else the text of the innermost error. The outermost one is
/// never shown, because it has the URL.
pub fn cause_of(error: &AnyError) -> String {
    let innermost = || chain(error).skip(1).last().map(ToString::to_string);
    let known = known_cause(error).map(str::to_owned);
    known.or_else(innermost).unwrap_or_else(|| "unknown".to_owned())
}

fn known_cause(error: &AnyError) -> Option<&'static str> {
    if let Some(tls) = chain(error).find_map(|error| error.downcast_ref()) {
        return Some(of_tls(tls));
    }
    if error.downcast_ref().is_some_and(reqwest::Error::is_timeout) {
        return Some(LATE);
    }
    chain(error).find_map(|error| of_socket(error.downcast_ref()?))
}

/// An error and its sources. The `source` of an I/O error would skip the error that it wraps.
fn chain(error: &AnyError) -> impl Iterator<Item = &AnyError> {
    successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &AnyError),
        None => error.source(),
    })
}

fn of_tls(error: &rustls::Error) -> &'static str {
    use CertificateError as Refused;
    match error {
        rustls::Error::InvalidCertificate(refused) => match refused {
            Refused::UnknownIssuer | Refused::BadSignature => {
                "its certificate has an unknown issuer, which SSL_CERT_FILE can add"
            }
            Refused::Expired | Refused::ExpiredContext { .. } => {
                "its certificate has expired, or this machine's clock is ahead"
            }
            Refused::NotValidYet | Refused::NotValidYetContext { .. } => {
                "its certificate is not valid yet, or this machine's clock is behind"
            }
            Refused::NotValidForName | Refused::NotValidForNameContext { .. } => {
                "its certificate is for another name"
            }
            _ => "its certificate is not valid for a server",
        },
        rustls::Error::InvalidMessage(_) => "it does not speak TLS",
        rustls::Error::AlertReceived(_) => "it refused the TLS handshake",
        _ => "the TLS handshake failed",
    }
}

fn of_socket(error: &io::Error) -> Option<&'static str> {
    use io::ErrorKind as Kind;
    Some(match error.kind() {
        Kind::ConnectionRefused => "the connection was refused",
        Kind::ConnectionReset | Kind::BrokenPipe => "the connection was reset",
        Kind::HostUnreachable | Kind::NetworkUnreachable => "there is no route to it",
        Kind::PermissionDenied => "this machine's firewall forbids it",
        Kind::UnexpectedEof => "the other side closed the connection",
        Kind::TimedOut => LATE,
        _ => return None,
    })
}
