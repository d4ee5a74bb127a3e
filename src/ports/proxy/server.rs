//! A port where bots connect as if it were Discord: the cluster's gateway, or the port for the REST requests of a bot
//! in Rust.

use std::{
    net::IpAddr,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use reqwest::Body;
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use url::Url;

use super::{
    GatewayPort, LastRefusal, StartId,
    connection::{
        accepted::{Accepted, GatewayConnection},
        compression::Compression,
        frames,
    },
    origin::{FOREIGN_PAGE, is_from_foreign_page},
    own_api,
    rest::{NO_HOST, NOT_READY, PortKind, Rest, RestPort, gateway_url, refuse},
    supervised::ClientOrigin,
    traffic,
};
use crate::listener::{
    Busy, ConnectionPlaces, OpenPort, accept_each, accept_upgrade, switch_to_websocket,
};
use apolo_base::log::warn;
use apolo_base::model::{BOT_SHARDS_MAX, Token};
use apolo_base::vital::vital;
use apolo_discord::gateway::RefusedUrl;
use apolo_shards::lookup::count_refused_query;

/// The maximum number of connections for HTTP requests. A new connection then replaces the oldest idle one.
const CONNECTIONS_MAX: usize = 1_024;

/// How many queries the cluster's gateway answers at once. It has as many further connections, so they take none from the
/// bot. Further queries are refused.
const QUERIES_MAX: usize = 1_024;

/// How long a connection may be idle before it is replaced. A client that opens thousands sends its requests later.
const IDLE_GRACE: Duration = Duration::from_secs(3);

const TOO_MANY_QUERIES: &str =
    "this node is answering 1,024 queries, which is the maximum; try again in a second";

const TOO_MANY_CONNECTIONS: &str = "this node has too many connections, and this one has sent no request for 3 s; try again in a second";

/// The maximum number of gateway connections: one for each bot shard, and one for its successor. A new connection then
/// replaces the oldest one without an IDENTIFY, or is refused.
const GATEWAYS_MAX: usize = 2 * BOT_SHARDS_MAX as usize;

/// How long HELLO waits after the handshake. Seyfert loses a payload that arrives together with it.
const HELLO_AFTER: Duration = Duration::from_millis(25);

/// How often to check whether the cluster has the format that its gateway needs.
const FORMAT_EVERY: Duration = Duration::from_millis(50);

/// How long a client may take to send the headers of a request.
const HEADER_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a connection waits until the node is a member of its cluster. Bot and node often start together.
const MEMBER_WITHIN: Duration = Duration::from_secs(10);

/// How long requests that were sent to Discord may take to finish when the node stops.
const FINISH_WITHIN: Duration = Duration::from_secs(5);

/// A port for bots in any library. It is open from the node's start.
#[derive(Debug)]
pub struct Server {
    shared: Arc<EndpointState>,
    stop: CancellationToken,
    tasks: TaskTracker,
    /// The connections for HTTP requests.
    requests: TaskTracker,
}

#[derive(Debug)]
struct EndpointState {
    gateway: Arc<OnceLock<GatewayPort>>,
    is_member: watch::Sender<bool>,
    rest: Rest,
    gateways: ConnectionPlaces,
    places: ConnectionPlaces,
    queries: Semaphore,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    /// Starts to listen, and to forward requests to the API at `api`. Bots can connect after [`Server::open`].
    ///
    /// # Errors
    ///
    /// If the token must not be sent to `api`.
    pub fn start(
        listener: impl Into<OpenPort>,
        api: &Url,
        token: Token,
        port: RestPort,
    ) -> Result<Self, RefusedUrl> {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let is_member = watch::Sender::new(false);
        let gateway = Arc::new(OnceLock::new());
        let known = Arc::clone(&gateway);
        let shards = move || {
            known
                .get()
                .and_then(GatewayPort::shards)
                .map_or(1, |total| total.get().min(BOT_SHARDS_MAX))
        };
        let count = CONNECTIONS_MAX + if port.kind == PortKind::Gateway { QUERIES_MAX } else { 0 };
        let places =
            ConnectionPlaces::new(count, || traffic::refused("silent")).with_grace(IDLE_GRACE);
        let rest =
            Rest::new(api, token, is_member.subscribe(), port, stop.clone())?.recommending(shards);
        let gateways = ConnectionPlaces::new(GATEWAYS_MAX, || traffic::refused("silent"));
        let shared = EndpointState {
            gateway,
            is_member,
            rest,
            gateways,
            places: places.clone(),
            queries: Semaphore::new(QUERIES_MAX),
            stop: stop.clone(),
            tasks: tasks.clone(),
        };
        let shared = Arc::new(shared);
        let serving = Arc::clone(&shared);
        let stopped = stop.clone();
        // These connections watch `stop` themselves, so that they can finish their requests.
        let requests = TaskTracker::new();
        let listener = listener.into();
        let connections = requests.clone();
        tasks.spawn(async move {
            let serve = |stream, busy| serve(stream, Arc::clone(&serving), busy);
            let listening =
                accept_each(listener, places, CancellationToken::new(), connections, serve);
            stopped.run_until_cancelled(vital("the port for bots", listening)).await;
        });
        Ok(Self { shared, stop, tasks, requests })
    }

    /// Lets bots connect. Call it once the node is a member of its cluster. Bots are refused until all nodes can read claims.
    pub fn open(&self, gateway: GatewayPort) {
        let _ = self.shared.gateway.set(gateway);
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            while shared.gateway.get().is_some_and(|gateway| gateway.shards().is_none()) {
                sleep(FORMAT_EVERY).await;
            }
            shared.is_member.send_replace(true);
        }));
    }

    /// Why this port has last refused a bot.
    pub fn last_refusal(&self) -> LastRefusal {
        self.shared.rest.last_refusal.clone()
    }

    /// Completes when the port has stopped, and its last requests have their answers.
    pub fn requests_finished(&self) -> impl Future<Output = ()> + use<> {
        let stop = self.stop.clone();
        let requests = self.requests.clone();
        async move {
            stop.cancelled().await;
            requests.close();
            requests.wait().await;
        }
    }

    /// Closes all gateway connections with a code that lets bots reconnect. Waiting REST requests get 429.
    pub async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Accepts connections in memory, for the deterministic simulation.
#[cfg(feature = "simulation")]
#[derive(Debug)]
pub struct SimulatedPort {
    shared: Arc<EndpointState>,
    runtime: tokio::runtime::Handle,
}

#[cfg(feature = "simulation")]
impl Server {
    /// Its connections are served on the caller's runtime.
    pub fn simulated_port(&self) -> SimulatedPort {
        SimulatedPort {
            shared: Arc::clone(&self.shared),
            runtime: tokio::runtime::Handle::current(),
        }
    }
}

#[cfg(feature = "simulation")]
impl SimulatedPort {
    /// As many bytes as a socket buffers by default.
    const BUFFER_BYTES: usize = 128 * 1024;

    /// Returns the client's end of a new connection.
    pub fn connect(&self, from: IpAddr) -> tokio::io::DuplexStream {
        let (near, far) = tokio::io::duplex(Self::BUFFER_BYTES);
        let serving = serve_requests(far, from, Arc::clone(&self.shared), Busy::default());
        self.runtime.spawn(self.shared.stop.clone().run_until_cancelled_owned(serving));
        near
    }

    pub fn publish_dropped(&self) {
        if let Some(port) = self.shared.gateway.get() {
            port.relay.backlogs().publish_dropped();
        }
    }
}

async fn serve(stream: TcpStream, shared: Arc<EndpointState>, busy: Busy) {
    // Small frames are sent at once.
    let _ = stream.set_nodelay(true);
    let Ok(from) = stream.peer_addr() else { return };
    let mut silent = SilentConnection(Some(stream));
    let spoken = shared.stop.run_until_cancelled(timeout(HEADER_TIME_MAX, silent.speaks())).await;
    if let (Some(stream), None | Some(Ok(()))) = (silent.0.take(), spoken) {
        serve_requests(stream, from.ip(), shared, busy).await;
    }
}

/// A connection before its first request. If it has to make room for another one, it gets a refusal, because a client that
/// has opened thousands may just be about to send that request.
struct SilentConnection(Option<TcpStream>);

impl SilentConnection {
    async fn speaks(&self) {
        if let Some(stream) = &self.0 {
            // After an error, the first read finds the connection closed.
            let _ = stream.peek(&mut [0]).await;
        }
    }
}

impl Drop for SilentConnection {
    fn drop(&mut self) {
        let Some(stream) = &self.0 else { return };
        let body =
            json!({ "message": format!("503: {TOO_MANY_CONNECTIONS}"), "code": 0 }).to_string();
        let refusal = format!(
            "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\
             retry-after: 1\r\nconnection: close\r\n\r\n{body}",
            body.len()
        );
        // Nothing was sent before, so the socket has room for it.
        let _ = stream.try_write(refusal.as_bytes());
    }
}

async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    from: IpAddr,
    shared: Arc<EndpointState>,
    busy: Busy,
) {
    let service = service_fn(|request| {
        let shared = Arc::clone(&shared);
        let working = busy.begin();
        async move {
            let answer = shared.answer(request, from).await;
            drop(working);
            Ok::<_, !>(answer)
        }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIME_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut served = pin!(served);
    // Errors of a connection are ignored.
    if shared.stop.run_until_cancelled(served.as_mut()).await.is_none() {
        served.as_mut().graceful_shutdown();
        let _ = timeout(FINISH_WITHIN, served).await;
    }
}

impl EndpointState {
    async fn answer(
        self: &Arc<Self>,
        mut request: Request<Incoming>,
        from: IpAddr,
    ) -> Response<Body> {
        // This is not logged, because any page could fill the log.
        if is_from_foreign_page(request.headers()) {
            traffic::refused("a foreign web page");
            return refuse(StatusCode::FORBIDDEN, FOREIGN_PAGE);
        }
        if self.rest.port.kind == PortKind::RestOnly {
            return self.rest.answer(request).await;
        }
        if request.uri().path().starts_with("/apolo/") {
            return Box::pin(self.answer_own(request)).await;
        }
        let Some(accept) = accept_upgrade(&request) else {
            return self.rest.answer(request).await;
        };
        let mut is_member = self.is_member.subscribe();
        if timeout(MEMBER_WITHIN, is_member.wait_for(|is_member| *is_member)).await.is_err() {
            return refuse(StatusCode::BAD_GATEWAY, NOT_READY);
        }
        let (compression, url) = match asked(&request) {
            Ok(asked) => asked,
            Err(why) => {
                // Few libraries show the body of a refused handshake.
                warn!("a bot was refused: {why}");
                self.rest.last_refusal.note(why);
                traffic::refused("an unsupported request");
                return refuse(StatusCode::BAD_REQUEST, why);
            }
        };
        let Some(place) = self.gateways.take_unless_busy().await else {
            traffic::refused("too many connections");
            return refuse(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node has 8,192 gateway connections, which is the maximum",
            );
        };
        let start =
            parameter(&request, "apolo_start").and_then(|text| text.parse().ok()).map(StartId);
        let start = start.filter(|start| self.rest.port.supervised.knows(*start));
        let origin = origin_of(&request);
        let is_starting = parameter(&request, "apolo_starting").is_some();
        let upgrade = hyper::upgrade::on(&mut request);
        let shared = Arc::clone(self);
        self.tasks.spawn(async move {
            if let Ok(upgraded) = upgrade.await {
                let busy = &place.busy;
                let stop = &shared.stop;
                let refusals = &shared.rest.last_refusal;
                let accepted = Accepted {
                    compression,
                    url,
                    from,
                    start,
                    origin,
                    is_starting,
                    busy,
                    stop,
                    refusals,
                };
                let served = shared.serve(frames::socket(TokioIo::new(upgraded)), accepted);
                place.must_go.run_until_cancelled(served).await;
            }
        });
        switch_to_websocket(&accept)
    }

    /// Answers a request for apolo's own routes.
    async fn answer_own(self: &Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        if !self.rest.is_bot(request.headers()) {
            let why = "send the bot's token, as `Authorization: Bot TOKEN`";
            return refuse(StatusCode::UNAUTHORIZED, why);
        }
        if request.uri().path() != own_api::SOCKET_PATH {
            let mut answer = self.answer_query(request).await;
            // An idle connection would have to be cut, perhaps just as its next request is on the way.
            if self.places.has_fewer_than(CONNECTIONS_MAX) {
                answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            return answer;
        }
        let Some(gateway) = self.gateway().await else {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, NOT_READY);
        };
        let Some(accept) = accept_upgrade(&request) else {
            return refuse(StatusCode::UPGRADE_REQUIRED, "this path takes only WebSockets");
        };
        let place = match gateway.messages.admit() {
            Ok(place) => place,
            Err(why) => return refuse(StatusCode::SERVICE_UNAVAILABLE, why),
        };
        let upgrade = hyper::upgrade::on(&mut request);
        let shared = Arc::clone(self);
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            if let (Ok(upgraded), Some(gateway)) = (upgrade.await, shared.gateway.get()) {
                Box::pin(own_api::serve(gateway, TokioIo::new(upgraded))).await;
            }
            drop(place);
        }));
        switch_to_websocket(&accept)
    }

    async fn answer_query(&self, request: Request<Incoming>) -> Response<Body> {
        let Ok(_place) = self.queries.try_acquire() else {
            count_refused_query();
            let mut refused = refuse(StatusCode::SERVICE_UNAVAILABLE, TOO_MANY_QUERIES);
            refused.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            return refused;
        };
        let Some(gateway) = self.gateway().await else {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, NOT_READY);
        };
        own_api::respond(&gateway.lookup, request.method(), request.uri()).await
    }

    /// The cluster's gateway, if it opens in time.
    async fn gateway(&self) -> Option<&GatewayPort> {
        let mut is_member = self.is_member.subscribe();
        drop(timeout(MEMBER_WITHIN, is_member.wait_for(|is_member| *is_member)).await);
        self.gateway.get()
    }

    async fn serve(&self, socket: frames::Socket, accepted: Accepted<'_>) {
        sleep(HELLO_AFTER).await;
        if let Some(gateway) = self.gateway.get() {
            GatewayConnection::serve(gateway, socket, accepted).await;
        }
    }
}

/// The compression that a handshake asks for, and the URL at which it has reached the node.
fn asked<B>(request: &Request<B>) -> Result<(Compression, String), &'static str> {
    let query = request.uri().query().unwrap_or_default();
    let mut pairs = url::form_urlencoded::parse(query.as_bytes());
    if pairs.any(|(key, value)| key == "encoding" && value != "json") {
        return Err(
            "this gateway speaks only encoding=json: turn ETF off in the bot's library, or uninstall erlpack",
        );
    }
    let compression = Compression::asked(query)
        .ok_or("this gateway has compress=zlib-stream, compress=zstd-stream, or none")?;
    Ok((compression, gateway_url(request.headers()).ok_or(NO_HOST)?))
}

/// Where the client runs, if the scripts say so.
fn origin_of(request: &Request<Incoming>) -> Option<ClientOrigin> {
    Some(ClientOrigin {
        process: parameter(request, "apolo_pid")?.parse().ok()?,
        thread: parameter(request, "apolo_thread")?.parse().ok()?,
        entry: u32::from_str_radix(parameter(request, "apolo_entry")?, 16).ok()?,
        is_managed: parameter(request, "apolo_managed").is_some(),
    })
}

/// A parameter that the scripts have added to the gateway's URL.
fn parameter<'a, B>(request: &'a Request<B>, name: &str) -> Option<&'a str> {
    request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}
