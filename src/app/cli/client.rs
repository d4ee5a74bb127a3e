//! A client for a node's HTTP API. It uses the socket in the node's data directory, or an endpoint.

use std::{
    error::Error,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use reqwest::{
    Method, RequestBuilder, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderMap},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{net::UnixStream, time::timeout};
use url::{Url, form_urlencoded::byte_serialize};

use apolo_base::config::{ClientFlags, Config, SettingKey};
use apolo_base::model::Token;
use apolo_ports::api::{ChangeResult, DeployOptions, LogsView, StatusView, Unhalted};
use apolo_ports::http::{FORGOTTEN, NO_SUCH_PATH, SOCKET_FILE, SocketPath};
use apolo_ports::timeline::TimelineEntry;

use super::{
    dev_runs::RunningDev,
    failure::{Again, CommandFailure},
};

/// The arguments of a command that shows an answer of the API.
#[derive(clap::Args, Debug)]
pub(super) struct AnswerArguments {
    /// Print the API's answer as JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) flags: ClientFlags,
}

/// The time limit of a request. A node usually answers at once, but a change may wait 10 s for a quorum.
const TIME_MAX: Duration = Duration::from_secs(15);

/// The time limit of a download, such as a backup. A node closes connections after this time.
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(60);

/// The time limit of a health check.
const PROBE_TIME_MAX: Duration = Duration::from_secs(2);

/// The maximum size of an answer. The shard list of the largest bot is smaller.
const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A client for one node.
#[derive(Debug)]
pub(super) struct ApiClient {
    http: reqwest::Client,
    base: Url,
    token: Option<Token>,
    /// The node's address, for error messages.
    whom: String,
    /// Keeps the path to the socket valid.
    _socket: Option<SocketPath>,
}

/// Events from the node's timeline.
#[derive(Debug)]
pub(super) struct Events {
    pub(super) entries: Vec<TimelineEntry>,
    /// How many older events the node no longer has.
    pub(super) forgotten: u64,
}

#[derive(Deserialize)]
struct ApiProblem {
    error: String,
}

/// The path below `/api/v1/`. Special characters in the parts, such as slashes and question marks, are encoded.
fn path(parts: &[&str]) -> Result<String, CommandFailure> {
    // The HTTP client would resolve these parts before it sends the request, even if they are encoded.
    if let Some(part) = parts.iter().find(|part| ["", ".", ".."].contains(part)) {
        return Err(CommandFailure::usage(format!("{part:?} is not a valid name")));
    }
    // Form encoding is the same as path encoding, except for spaces.
    let encoded = |part: &&str| byte_serialize(part.as_bytes()).collect::<String>();
    Ok(parts.iter().map(encoded).collect::<Vec<_>>().join("/").replace('+', "%20"))
}

/// Whether a process listens on the socket in the data directory. The file alone does not prove this, because a killed
/// process leaves it behind.
async fn has_listener(data_dir: &Path) -> bool {
    let Ok(socket) = SocketPath::of(data_dir) else { return false };
    // If the connection is not accepted in time, the node hangs. The probe that follows will report this.
    match timeout(PROBE_TIME_MAX, UnixStream::connect(socket.path())).await {
        Ok(connected) => connected.is_ok(),
        Err(_elapsed) => true,
    }
}

impl ApiClient {
    /// A client for the node in the configuration, and no other.
    pub(super) fn new(config: &Config) -> Result<Self, CommandFailure> {
        // No proxy and no redirects, so that the token is only sent to this node.
        let builder = reqwest::Client::builder()
            .timeout(TIME_MAX)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        let (builder, base, whom, socket) = match &config.endpoint {
            Some(url) => (builder, url.clone(), url.to_string(), None),
            None => {
                let whom = config.data_dir.join(SOCKET_FILE).display().to_string();
                if !config.data_dir.join(SOCKET_FILE).exists() {
                    return Err(no_node(config, &whom));
                }
                let socket = SocketPath::of(&config.data_dir).map_err(|error| {
                    CommandFailure::failed(format!("can't open {whom}: {error}"))
                })?;
                let builder = builder.unix_socket(socket.path().to_owned());
                let base = Url::parse("http://apolo").expect("a constant that parses");
                (builder, base, whom, Some(socket))
            }
        };
        let http = builder.build().map_err(|error| {
            CommandFailure::failed(format!("can't make an HTTP client: {error}"))
        })?;
        let token = config.api_token.clone();
        Ok(Self { http, base, token, whom, _socket: socket })
    }

    /// A client for health checks, which need no token.
    ///
    /// A node that is still opening its data directory does not listen on its socket yet. In this case, the client uses
    /// the HTTP port on this machine instead.
    pub(super) async fn for_probes(config: &Config) -> Result<Self, CommandFailure> {
        if config.endpoint.is_some() || has_listener(&config.data_dir).await {
            return Self::new(config);
        }
        let host = match config.http_addr.ip() {
            ip if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            ip => ip,
        };
        let address = SocketAddr::new(host, config.http_addr.port());
        let endpoint = Url::parse(&format!("http://{address}")).ok();
        let mut config = config.clone();
        config.endpoint = endpoint;
        config.api_token = None;
        Self::new(&config)
    }

    /// The node's view of itself and of the cluster.
    pub(super) async fn view(&self) -> Result<StatusView, CommandFailure> {
        self.get(&["status"]).await
    }

    /// The events after the one with this id.
    pub(super) async fn events(&self, since: u64) -> Result<Events, CommandFailure> {
        // Without `bot` and `copies`, a node of version 0.7.0 leaves out the events about the bot.
        let path = format!("events?bot=true&copies=true&since={since}");
        let (entries, headers) = self.answer(Method::GET, &path, None).await?;
        let forgotten = headers.get(FORGOTTEN).and_then(|count| count.to_str().ok()?.parse().ok());
        Ok(Events { entries, forgotten: forgotten.unwrap_or(0) })
    }

    /// The bot's output after the cursor of an earlier answer.
    pub(super) async fn logs(
        &self,
        after: &str,
        bot_shard: Option<u32>,
    ) -> Result<LogsView, CommandFailure> {
        let only = bot_shard.map(|bot_shard| format!("&botShard={bot_shard}")).unwrap_or_default();
        self.ask(Method::GET, &format!("logs?after={after}{only}"), None).await
    }

    /// Requests a change of the cluster. `parts` is the path below `/api/v1/`.
    pub(super) async fn change(&self, parts: &[&str]) -> Result<ChangeResult, CommandFailure> {
        self.post(parts, &()).await
    }

    /// Begins a deploy of the whole bot, or of one bot shard.
    pub(super) async fn deploy<T: DeserializeOwned>(
        &self,
        bot_shard: Option<u32>,
        options: DeployOptions,
    ) -> Result<T, CommandFailure> {
        let only = bot_shard.map(|index| format!("/{index}")).unwrap_or_default();
        let timeout = options.timeout_ms.map(|ms| format!("&timeoutMs={ms}")).unwrap_or_default();
        let query = format!("?urgent={}{timeout}", options.is_urgent);
        self.ask(Method::POST, &format!("deploy{only}{query}"), None).await
    }

    /// Ends `apolo stop`. Of the options, only the limit of the login counts.
    pub(super) async fn start(
        &self,
        options: DeployOptions,
    ) -> Result<ChangeResult, CommandFailure> {
        let query = options.timeout_ms.map(|ms| format!("?timeoutMs={ms}")).unwrap_or_default();
        self.ask(Method::POST, &format!("start{query}"), None).await
    }

    /// Gets the resource at a path below `/api/v1/`.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        parts: &[&str],
    ) -> Result<T, CommandFailure> {
        self.ask(Method::GET, &path(parts)?, None).await
    }

    /// The answer of a probe (`health` or `ready`), with any HTTP status.
    pub(super) async fn probe<T: DeserializeOwned>(&self, path: &str) -> Result<T, CommandFailure> {
        serde_json::from_slice(&self.page(path).await?).map_err(|_| {
            CommandFailure::failed(format!("{} does not answer like an apolo node", self.whom))
        })
    }

    /// The body of a page outside `/api/v1/`, with any HTTP status.
    pub(super) async fn page(&self, path: &str) -> Result<Vec<u8>, CommandFailure> {
        let url = format!("{}/{path}", self.base.as_str().trim_end_matches('/'));
        let response = self.http.get(url).timeout(PROBE_TIME_MAX).send().await;
        let response = response.map_err(|error| self.unreached(&error))?;
        self.read(response, BODY_BYTES_MAX, |_| {}).await
    }

    /// Sends JSON to a path below `/api/v1/`.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        parts: &[&str],
        body: &(impl Serialize + Sync),
    ) -> Result<T, CommandFailure> {
        let body = serde_json::to_vec(body)
            .map_err(|error| CommandFailure::failed(format!("can't write JSON: {error}")))?;
        self.ask(Method::POST, &path(parts)?, Some(("application/json", body))).await
    }

    /// Sends bytes to a path below `/api/v1/`.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        parts: &[&str],
        body: Vec<u8>,
    ) -> Result<T, CommandFailure> {
        self.ask(Method::POST, &path(parts)?, Some(("application/octet-stream", body))).await
    }

    /// Downloads at most `most` bytes from a path below `/api/v1/`, which may have a query. Calls `seen` with the
    /// number of bytes received so far.
    pub(super) async fn download(
        &self,
        path: &str,
        most: usize,
        seen: impl Fn(u64),
    ) -> Result<Vec<u8>, CommandFailure> {
        let request = self.request(Method::GET, path, None).timeout(DOWNLOAD_TIME_MAX);
        let response = request.send().await.map_err(|error| self.unreached(&error))?;
        let status = response.status();
        if !status.is_success() {
            let body = self.read(response, BODY_BYTES_MAX, |_| {}).await?;
            return Err(self.refused(status, &body));
        }
        self.read(response, most, seen).await
    }

    /// Ends a halt.
    pub(super) async fn unhalt(&self) -> Result<Unhalted, CommandFailure> {
        self.post(&["unhalt"], &()).await
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, Vec<u8>)>,
    ) -> Result<T, CommandFailure> {
        self.answer(method, path, body).await.map(|(answer, _)| answer)
    }

    async fn answer<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, Vec<u8>)>,
    ) -> Result<(T, HeaderMap), CommandFailure> {
        let request = self.request(method, path, body);
        let response = request.send().await.map_err(|error| self.unreached(&error))?;
        let status = response.status();
        let headers = response.headers().clone();
        let body = self.read(response, BODY_BYTES_MAX, |_| {}).await?;
        if !status.is_success() {
            return Err(self.refused(status, &body));
        }
        let answer = serde_json::from_slice(&body).map_err(|error| {
            CommandFailure::failed(format!("this version can't read the answer of {}: {error}", self.whom))
                .help("Use the node's own version of apolo, and check that the address belongs to a node.")
        })?;
        Ok((answer, headers))
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, Vec<u8>)>,
    ) -> RequestBuilder {
        let url = format!("{}/api/v1/{path}", self.base.as_str().trim_end_matches('/'));
        let mut request = self.http.request(method, url);
        if let Some((kind, body)) = body {
            request = request.header(CONTENT_TYPE, kind).body(body);
        }
        match &self.token {
            Some(token) => request.bearer_auth(token.expose()),
            None => request,
        }
    }

    async fn read(
        &self,
        mut response: Response,
        most: usize,
        seen: impl Fn(u64),
    ) -> Result<Vec<u8>, CommandFailure> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.unreached(&error))? {
            if body.len() + chunk.len() > most {
                return Err(CommandFailure::failed(format!(
                    "the answer of {} is too long",
                    self.whom
                )));
            }
            body.extend_from_slice(&chunk);
            seen(body.len() as u64);
        }
        Ok(body)
    }

    fn unreached(&self, error: &reqwest::Error) -> CommandFailure {
        let message = format!("{} does not answer: {}", self.whom, root(error));
        let failure = CommandFailure::failed(message).with_again(Again::Soon);
        match io_kind(error) {
            Some(io::ErrorKind::ConnectionRefused) => failure.help("The node is not running."),
            Some(io::ErrorKind::PermissionDenied) => failure.help(
                "Only the node's own user can open the socket. Run the command as that user.",
            ),
            _ if error.is_connect() => failure,
            _ => failure.unanswered(),
        }
    }

    fn refused(&self, status: StatusCode, body: &[u8]) -> CommandFailure {
        let problem = serde_json::from_slice::<ApiProblem>(body);
        let failure = match &problem {
            Ok(problem) => {
                CommandFailure::failed(format!("{} refused: {}", self.whom, problem.error))
            }
            Err(_) => CommandFailure::failed(format!(
                "{} answered {status}, unlike an apolo node",
                self.whom
            )),
        };
        if status == StatusCode::NOT_FOUND
            && problem.is_ok_and(|problem| problem.error.starts_with(NO_SUCH_PATH))
        {
            return failure.help("The node's version of apolo is older than this command. Update it, or ask another node.");
        }
        failure.with_again(match status {
            StatusCode::CONFLICT => Again::AfterChange,
            status if status.is_server_error() => Again::Soon,
            _ => Again::Same,
        })
    }
}

fn no_node(config: &Config, whom: &str) -> CommandFailure {
    let origin = config.origin(SettingKey::DataDir.as_str());
    let dev = RunningDev::instead_of(config).map(|running| {
        format!(
            " For the `apolo dev` of this folder, add --data-dir {}",
            running.data_dir.display()
        )
    });
    CommandFailure::failed(format!("no node is running in {}: there is no {whom}", config.data_dir.display()))
        .help(format!(
            "This data directory is {origin}. Name the node's directory with --data-dir, or its address with --endpoint.{}",
            dev.unwrap_or_default()
        ))
}

/// The innermost error. It is the most specific one, and contains no URL.
fn root(error: &dyn Error) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

fn io_kind(error: &(dyn Error + 'static)) -> Option<io::ErrorKind> {
    let mut inner = Some(error);
    while let Some(error) = inner {
        if let Some(io) = error.downcast_ref::<io::Error>()
            && io.raw_os_error().is_some()
        {
            return Some(io.kind());
        }
        inner = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_a_path_stays_one_part() {
        let path = |name: &str| path(&["drain", name]).ok();

        assert_eq!(path("node-2").as_deref(), Some("drain/node-2"));
        for (name, encoded) in [
            ("../respawn", "..%2Frespawn"),
            ("a?b#c", "a%3Fb%23c"),
            ("a b+c", "a%20b%2Bc"),
            ("%2e%2e", "%252e%252e"),
            ("a\nb\t", "a%0Ab%09"),
            ("n\u{f6}", "n%C3%B6"),
        ] {
            assert_eq!(path(name), Some(format!("drain/{encoded}")), "{name:?}");
            let url = Url::parse(&format!("http://a/api/v1/drain/{encoded}")).expect("a URL");
            assert_eq!(url.path_segments().map(Iterator::count), Some(4), "{name:?}");
        }
        assert_eq!(["", ".", ".."].map(path), [None, None, None]);
    }
}
