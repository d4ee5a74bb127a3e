//! The port of the Discord-compatible endpoint.

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::{Request, Response, StatusCode};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use reqwest::Body;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use url::Url;

use super::{
    connection::{compression::Compression, line},
    per_node::{Connection, Hub},
    rest::{Rest, gateway_url, refuse},
    traffic,
};
use crate::gateway::RefusedUrl;
use crate::listener::{Busy, ConnectionPlaces, accept_each, accept_upgrade, switch_to_websocket};
use crate::model::Token;

/// The maximum number of connections for HTTP requests. A new connection then replaces the oldest idle one.
const CONNECTIONS_MAX: usize = 1_024;

/// The maximum number of gateway connections. They are for the bot's processes, and for new processes that take over. A
/// new connection then replaces the oldest one without an IDENTIFY.
const GATEWAYS_MAX: usize = 64;

/// How long a client may take to send the headers of a request.
const HEADER_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a connection waits until the node is a member of its cluster. Bot and node often start together.
const MEMBER_WITHIN: Duration = Duration::from_secs(10);

/// The Discord-compatible endpoint. Its port is open from the node's start.
#[derive(Debug)]
pub struct Server {
    shared: Arc<EndpointState>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

#[derive(Debug)]
struct EndpointState {
    hub: OnceLock<Arc<Hub>>,
    is_member: watch::Sender<bool>,
    rest: Rest,
    gateways: ConnectionPlaces,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    /// Starts to listen, and to forward requests to the API at `api`. Bots can connect after [`Server::open`].
    ///
    /// # Errors
    ///
    /// If the token must not be sent to `api`.
    pub(crate) fn start(
        listener: TcpListener,
        api: &Url,
        token: Token,
    ) -> Result<Self, RefusedUrl> {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let is_member = watch::Sender::new(false);
        let rest = Rest::new(api, token, is_member.subscribe())?;
        let (hub, stopped) = (OnceLock::new(), stop.clone());
        let gateways = ConnectionPlaces::new(GATEWAYS_MAX, || traffic::refused("silent"));
        let shared =
            EndpointState { hub, is_member, rest, gateways, stop: stopped, tasks: tasks.clone() };
        let shared = Arc::new(shared);
        let (serving, stopped) = (Arc::clone(&shared), stop.clone());
        let places = ConnectionPlaces::new(CONNECTIONS_MAX, || traffic::refused("silent"));
        let connections = (stop.clone(), tasks.clone());
        tasks.spawn(async move {
            let serve = |stream, busy| serve(stream, Arc::clone(&serving), busy);
            let listening = accept_each(listener, places, connections, serve);
            stopped.run_until_cancelled(listening).await;
        });
        Ok(Self { shared, stop, tasks })
    }

    /// Lets bots connect. Call it once the node is a member of its cluster.
    pub(crate) fn open(&self, hub: Hub) {
        let _ = self.shared.hub.set(Arc::new(hub));
        self.shared.is_member.send_replace(true);
    }

    /// Closes all connections with a code that lets bots reconnect.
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

async fn serve(stream: TcpStream, shared: Arc<EndpointState>, busy: Busy) {
    // Small frames are sent at once.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request| {
        let (shared, working) = (Arc::clone(&shared), busy.begin());
        async move {
            let answer = shared.answer(request).await;
            drop(working);
            Ok::<_, Infallible>(answer)
        }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIME_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    // Errors of a connection are ignored.
    let _ = served.await;
}

impl EndpointState {
    async fn answer(self: &Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let Some(accept) = accept_upgrade(&request) else {
            return self.rest.answer(request).await;
        };
        match self.hub().await {
            Some(hub) => self.upgrade(Arc::clone(hub), request, &accept).await,
            None => refuse(
                StatusCode::BAD_GATEWAY,
                "this apolo node is not a member of its cluster yet",
            ),
        }
    }

    /// The parts of the node, as soon as it is a member of its cluster.
    async fn hub(&self) -> Option<&Arc<Hub>> {
        let mut is_member = self.is_member.subscribe();
        let joined = timeout(MEMBER_WITHIN, is_member.wait_for(|is_member| *is_member)).await;
        joined.is_ok().then(|| self.hub.get()).flatten()
    }

    async fn upgrade(
        self: &Arc<Self>,
        hub: Arc<Hub>,
        mut request: Request<Incoming>,
        accept: &str,
    ) -> Response<Body> {
        let Some(compression) = Compression::asked(request.uri().query().unwrap_or_default())
        else {
            let why = "this gateway has compress=zlib-stream, compress=zstd-stream, or none";
            return refuse(StatusCode::BAD_REQUEST, why);
        };
        let Some(url) = gateway_url(request.headers()) else {
            return refuse(StatusCode::BAD_REQUEST, "the request has no valid Host header");
        };
        let place = self.gateways.take().await;
        let (upgrade, shared) = (hyper::upgrade::on(&mut request), Arc::clone(self));
        self.tasks.spawn(async move {
            if let Ok(upgraded) = upgrade.await {
                let socket = line::socket(TokioIo::new(upgraded));
                let answered = shared.rest.answered();
                let (asked, busy) = ((compression, url), (&place.busy, &shared.stop));
                let served = Connection::serve(&hub, socket, asked, answered, busy);
                place.must_go.run_until_cancelled(served).await;
            }
        });
        switch_to_websocket(accept)
    }
}
