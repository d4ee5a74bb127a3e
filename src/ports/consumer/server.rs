//! The port for consumers.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::{Request, Response, StatusCode, header};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use super::handshake::PATH;
use super::{
    Consumers,
    asked_ends::ConsumerProcess,
    calls::Calls,
    connection::{self, ConsumerConnection},
    handshake, traffic,
    workers::ConsumerWorkers,
};
use crate::api::Source;
use crate::listener::{ConnectionPlaces, OpenPort, accept_each, switch_to_websocket};
use apolo_base::model::Token;
use apolo_base::vital::vital;
use apolo_consensus::state::State;
use apolo_services::ipc::{Handlers, Ipc};
use apolo_services::jobs::Jobs;
use apolo_shards::agent::ShardRegistry;

/// The maximum number of consumers. Further ones are refused, and should try again.
const CONSUMERS_MAX: usize = 256;

/// The maximum number of connections without a WebSocket. A new connection then replaces the oldest one, which is
/// silent or slow.
const OPENING_MAX: usize = 64;

/// How long a client may take to send its headers.
const HEADER_TIME_MAX: Duration = Duration::from_secs(5);

/// The maximum number of headers.
const HEADERS_MAX: usize = 100;

/// The maximum size of the headers.
const BUFFER_BYTES_MAX: usize = 16 * 1024;

/// The parts of the node that consumers use. They exist once the node is a member of a cluster.
pub struct ConsumerHub {
    pub consumers: Consumers,
    pub ipc: Ipc,
    pub jobs: Jobs,
    pub registry: ShardRegistry,
    pub source: Arc<dyn Source>,
    pub states: watch::Receiver<Arc<State>>,
    pub handlers: Handlers,
    pub token: Token,
}

impl fmt::Debug for ConsumerHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerHub").finish_non_exhaustive()
    }
}

/// The port for consumers. It is open from the node's start, but consumers are refused until the node is a member of a
/// cluster.
#[derive(Debug)]
pub struct ConsumerServer {
    shared: Arc<SharedServer>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

#[derive(Debug)]
struct SharedServer {
    services: OnceLock<NodeServices>,
    places: Arc<Semaphore>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// What the connections use once the node has started.
#[derive(Debug)]
struct NodeServices {
    hub: ConsumerHub,
    calls: Arc<Calls>,
    workers: Arc<ConsumerWorkers>,
}

impl ConsumerServer {
    /// Starts to listen. All consumers are refused until `open` is called.
    #[must_use]
    pub fn start(listener: TcpListener) -> Self {
        Self::start_on(listener.into())
    }

    pub fn start_on(listener: OpenPort) -> Self {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let shared = Arc::new(SharedServer {
            services: OnceLock::new(),
            places: Arc::new(Semaphore::new(CONSUMERS_MAX)),
            stop: stop.clone(),
            tasks: tasks.clone(),
        });
        let serving = Arc::clone(&shared);
        let stopped = stop.clone();
        let places = ConnectionPlaces::new(OPENING_MAX, || traffic::refused("silent"));
        let connections = tasks.clone();
        tasks.spawn(async move {
            let serve = |stream, _| serve(stream, Arc::clone(&serving));
            let listening = accept_each(listener, places, stopped.clone(), connections, serve);
            stopped.run_until_cancelled(vital("the WebSocket API's port", listening)).await;
        });
        Self { shared, stop, tasks }
    }

    /// Accepts consumers from now on.
    pub fn open(&self, hub: ConsumerHub) {
        let calls = Arc::new(Calls::new(hub.consumers.clone(), hub.handlers.clone()));
        let workers = ConsumerWorkers::new(hub.jobs.clone());
        let _ = self.shared.services.set(NodeServices { hub, calls, workers });
    }

    /// Closes all connections, and returns when they have ended.
    pub async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Drop for ConsumerServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn serve(stream: TcpStream, shared: Arc<SharedServer>) {
    // Frames are small, and clients wait for the answers.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request| {
        let answer = admit(&shared, request);
        async move { Ok::<_, !>(answer) }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIME_MAX)
        .max_headers(HEADERS_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    // Errors of a connection are ignored.
    let _ = served.await;
}

fn admit(shared: &Arc<SharedServer>, mut request: Request<Incoming>) -> Response<String> {
    let Some(NodeServices { hub, .. }) = shared.services.get() else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "this node has not started yet");
    };
    let accept = match handshake::check(&request, &hub.token) {
        Ok(accept) => accept,
        Err(refused) => return refuse(refused.status, refused.why),
    };
    let Ok(place) = Arc::clone(&shared.places).try_acquire_owned() else {
        return refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "256 consumers are connected, which is the maximum",
        );
    };
    let process =
        ConsumerProcess { start: handshake::start_of(&request), connected_at: Instant::now() };
    let upgrade = hyper::upgrade::on(&mut request);
    let server = Arc::clone(shared);
    shared.tasks.spawn(async move {
        let Some(NodeServices { hub, calls, workers }) = server.services.get() else { return };
        if let Ok(upgraded) = upgrade.await {
            let socket = connection::socket(TokioIo::new(upgraded));
            ConsumerConnection::new(hub, calls, workers, process).run(socket, &server.stop).await;
        }
        drop(place);
    });
    switch_to_websocket(&accept)
}

fn refuse(status: StatusCode, why: &'static str) -> Response<String> {
    traffic::refused(match status {
        StatusCode::UNAUTHORIZED => "token",
        StatusCode::SERVICE_UNAVAILABLE => "not_now",
        _ => "request",
    });
    let mut response = Response::new(serde_json::json!({ "error": why }).to_string());
    *response.status_mut() = status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    let close = header::HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}
