//! The HTTP part of the endpoint. The node answers requests for the gateway's URL, and forwards all others to Discord.

mod body;
mod detour;
mod forward;
mod held;
mod limit;
mod reader;
mod route;
#[cfg(test)]
mod tests;
mod way;

use std::{fmt, time::Duration};

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header, uri::Authority};
use http_body_util::Either;
use hyper::body::Incoming;
use reqwest::Body;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use url::Url;

use super::{LastRefusal, connection::admission::OTHER_TOKEN};
use apolo_base::log::warn;
use apolo_base::model::Token;
use apolo_discord::gateway::{InteractionStage, RefusedUrl};
use apolo_shards::held::is_marked;
use forward::Forward;
use route::{Route, answered_interaction};

#[cfg(any(test, feature = "testing"))]
pub use detour::fuzz_detour;
pub use detour::serve_rest_detours;
pub use held::discord_sender;
pub use limit::{PortKind, RestPort};
pub use reader::discord_reader;

/// How long a request for the gateway's URL waits until the node is a member of a cluster. Bot and node often start
/// together. discord.js gives up after 15 s.
const MEMBER_WAIT_MAX: Duration = Duration::from_secs(10);

/// The number of sessions that a bot may still start, and how many at once. The node has no such limits. With smaller
/// numbers, libraries would wait 5 s for each shard, or refuse to start.
const SESSIONS: u32 = 1_000;

/// From this many shards on, Discordeno rounds a new total up to a multiple of `max_concurrency`.
const ROUNDED_FROM_SHARDS: u32 = 100;

/// A day in milliseconds, for `reset_after`.
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Why a bot can't connect yet.
pub(super) const NOT_READY: &str =
    "this apolo node is not in a cluster yet; `apolo status` says what it waits for";

/// Why a bot gets no URL of the gateway.
pub(super) const NO_HOST: &str =
    "the request has no valid Host header: it must name this node, and not Discord";

const DISCORDS_DOMAINS: [&str; 3] = [".discord.com", ".discordapp.com", ".discord.gg"];

/// Returns the number of shards that a bot should use.
struct Recommendation(Box<dyn Fn() -> u32 + Send + Sync>);

impl fmt::Debug for Recommendation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0().fmt(f)
    }
}

/// Answers the REST requests of a bot's library.
#[derive(Debug)]
pub(super) struct Rest {
    forward: Forward,
    pub(super) port: RestPort,
    /// Ends the wait of requests that have no permit yet.
    stop: CancellationToken,
    token: Token,
    is_member: watch::Receiver<bool>,
    shards: Recommendation,
    pub(super) last_refusal: LastRefusal,
    /// Whether its requests give way to those of the bot.
    is_spare: bool,
}

impl Rest {
    /// Forwards requests to the host of the API at `api`, for the bot with this `token`. `is_member` says whether the
    /// node is a member of a cluster, so that bots can connect to its gateway.
    ///
    /// # Errors
    ///
    /// If the token must not be sent to `api`.
    pub(super) fn new(
        api: &Url,
        token: Token,
        is_member: watch::Receiver<bool>,
        port: RestPort,
        stop: CancellationToken,
    ) -> Result<Self, RefusedUrl> {
        let shards = Recommendation(Box::new(|| 1));
        let last_refusal = LastRefusal::default();
        let forward = Forward::new(api)?;
        Ok(Self { forward, port, stop, token, is_member, shards, last_refusal, is_spare: false })
    }

    /// Recommends this number of shards to bots, instead of one.
    pub(super) fn recommending(self, shards: impl Fn() -> u32 + Send + Sync + 'static) -> Self {
        Self { shards: Recommendation(Box::new(shards)), ..self }
    }

    /// Answers all requests except those for a WebSocket. If the client disconnects, the future is dropped, which also
    /// cancels the request to Discord.
    pub(super) async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let headers = request.headers();
        let route = match Route::of(&request) {
            Route::Gateway | Route::GatewayBot if self.port.kind == PortKind::RestOnly => {
                Route::Discord
            }
            route => route,
        };
        // Discord requires this header, and apolo's own probes lack it.
        let is_library = headers.contains_key(header::USER_AGENT);
        if is_library && self.port.kind == PortKind::Gateway && !matches!(route, Route::Unknown) {
            self.port.supervised.note_api_request(Instant::now());
        }
        match route {
            Route::Gateway => self.gateway(headers, |url| json!({ "url": url })).await,
            Route::GatewayBot if !self.is_bot(headers) => self.unauthorized(),
            Route::GatewayBot => {
                self.gateway(headers, |url| gateway_bot(url, self.shards.0())).await
            }
            Route::Discord if self.is_another_bot(headers) => self.unauthorized(),
            Route::Discord => {
                let _waiting = self.port.supervised.request();
                let answer = if is_marked(request.uri().path()) {
                    Box::pin(self.answer_held(request)).await
                } else {
                    self.forward(request).await
                };
                if let Some(pause) = limit::retry_after(&answer) {
                    self.port.supervised.will_retry(pause);
                }
                answer
            }
            Route::Unknown => unknown(headers),
            Route::Ambiguous => refuse(
                StatusCode::BAD_REQUEST,
                "the path must not have a host, `..` or encoded slashes",
            ),
        }
    }

    async fn gateway(&self, headers: &HeaderMap, body: impl Fn(String) -> Value) -> Response<Body> {
        let Some(url) = gateway_url(headers) else {
            return refuse(StatusCode::BAD_REQUEST, NO_HOST);
        };
        // The bot is about to identify, and its READY need not wait for a probe that has begun now.
        if self.port.kind == PortKind::Gateway
            && let Some(paths) = self.port.paths.get()
        {
            paths.gateway.check();
        }
        let mut is_member = self.is_member.clone();
        let joined = timeout(MEMBER_WAIT_MAX, is_member.wait_for(|is_member| *is_member)).await;
        if !matches!(joined, Ok(Ok(_))) {
            // Libraries repeat the request after this status. For discord.py, no other suitable status has this effect.
            return refuse(StatusCode::BAD_GATEWAY, NOT_READY);
        }
        reply(StatusCode::OK, &body(url))
    }

    async fn forward(&self, request: Request<Incoming>) -> Response<Body> {
        let interaction = answered_interaction(&request);
        if let Some(id) = interaction {
            self.port.interactions.note(id, InteractionStage::Answered);
        }
        match self.send(request.map(Either::Left)).await {
            Ok(answer) => {
                if let Some(id) = interaction
                    && answer.status().is_success()
                {
                    self.port.interactions.note(id, InteractionStage::Accepted);
                    self.port.counters.note_accepted(id);
                }
                answer
            }
            Err(error) => {
                warn!(%error, "could not forward a bot's request to Discord");
                refuse(error.status(), &error.to_string())
            }
        }
    }

    fn unauthorized(&self) -> Response<Body> {
        self.last_refusal.note(OTHER_TOKEN);
        refuse(
            StatusCode::UNAUTHORIZED,
            "this apolo node accepts only the token of its own bot, the one in DISCORD_TOKEN",
        )
    }

    /// Whether the request has the bot's token, and no other one.
    pub(super) fn is_bot(&self, headers: &HeaderMap) -> bool {
        let mut shown = headers.get_all(header::AUTHORIZATION).iter().peekable();
        shown.peek().is_some() && shown.all(|value| self.is_own_token(value))
    }

    /// Whether the request has a token that is neither this bot's nor for OAuth2. Bots also call Discord with a user's
    /// token, with their application's secret, and without any credentials. Discord checks those itself.
    fn is_another_bot(&self, headers: &HeaderMap) -> bool {
        let mut shown = headers.get_all(header::AUTHORIZATION).iter();
        shown.any(|value| !is_oauth(value) && !self.is_own_token(value))
    }

    fn is_own_token(&self, value: &HeaderValue) -> bool {
        let token = value.to_str().ok().and_then(Token::parse);
        token.is_some_and(|token| self.token.admits(token.expose()))
    }
}

fn is_oauth(authorization: &HeaderValue) -> bool {
    let scheme = authorization.as_bytes().split(|byte| *byte == b' ').next().unwrap_or_default();
    scheme.eq_ignore_ascii_case(b"Bearer") || scheme.eq_ignore_ascii_case(b"Basic")
}

/// The answer to `GET /gateway/bot`. Discord is not asked, because the bot's session is with this node.
fn gateway_bot(url: String, shards: u32) -> Value {
    let sessions = SESSIONS.max(shards);
    json!({
        "url": url,
        "shards": shards,
        "session_start_limit": {
            "total": sessions,
            "remaining": sessions,
            "reset_after": DAY_MS,
            "max_concurrency": if shards < ROUNDED_FROM_SHARDS { sessions } else { shards },
        },
    })
}

/// The gateway's URL for the bot: the address that the bot has used for this request. It uses TLS if a proxy in front
/// of the node does. There is none for Discord's own names without TLS, because the bot would send its token there.
pub(super) fn gateway_url(headers: &HeaderMap) -> Option<String> {
    let host = host(headers)?;
    if is_behind_tls(headers) {
        return Some(format!("wss://{host}"));
    }
    (!is_discords(host.host())).then(|| format!("ws://{host}"))
}

pub(super) fn is_discords(name: &str) -> bool {
    let name = format!(".{}", name.trim_end_matches('.').to_ascii_lowercase());
    DISCORDS_DOMAINS.iter().any(|domain| name.ends_with(domain))
}

/// The node's address from the `Host` header.
pub(super) fn host(headers: &HeaderMap) -> Option<Authority> {
    let host = headers.get(header::HOST)?.to_str().ok()?;
    host.parse().ok().filter(|host: &Authority| !host.as_str().contains('@'))
}

pub(super) fn is_behind_tls(headers: &HeaderMap) -> bool {
    let scheme = headers.get("x-forwarded-proto").and_then(|value| value.to_str().ok());
    // With several proxies, the first value is from the one that is closest to the bot.
    let scheme = scheme.and_then(|schemes| schemes.split(',').next());
    scheme.is_some_and(|scheme| matches!(scheme.trim(), "https" | "wss"))
}

fn unknown(headers: &HeaderMap) -> Response<Body> {
    let scheme = if is_behind_tls(headers) { "https" } else { "http" };
    let host = host(headers).map_or_else(|| "HOST:PORT".to_owned(), |host| host.to_string());
    let text = format!(
        "this is an apolo node, and Discord's API is at {scheme}://{host}/api/v10 here: \
         set that as your library's API URL (discord.js: without /v10)"
    );
    refuse(StatusCode::NOT_FOUND, &text)
}

/// An error in Discord's form, which libraries print.
pub(super) fn refuse(status: StatusCode, why: &str) -> Response<Body> {
    reply(status, &json!({ "message": format!("{}: {why}", status.as_u16()), "code": 0 }))
}

fn reply(status: StatusCode, body: &Value) -> Response<Body> {
    let mut response = Response::new(Body::from(body.to_string()));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}
