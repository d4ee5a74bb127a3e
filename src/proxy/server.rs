//! The port of the Discord-compatible endpoint.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fmt,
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
    compression::Compression,
    connection::Connection,
    line,
    opening::Sources,
    rest::{Rest, gateway_url, refuse},
    share_claims::ShareClaims,
    traffic,
    voice::VoiceCalls,
};
use crate::agent::ShardRegistry;
use crate::gateway::RefusedUrl;
use crate::groups::{Group, Groups};
use crate::listener::{Busy, ConnectionPlaces, accept_each, accept_upgrade, switch_to_websocket};
use crate::model::{GuildId, NodeId, ShardShare, ShardTotal, Token};
use crate::state::State;

/// The maximum number of connections for HTTP requests. A new connection then replaces the oldest idle one.
const CONNECTIONS_MAX: usize = 1_024;

/// The maximum number of gateway connections. They are for the bot's processes, and for new processes that take over. A
/// new connection then replaces the oldest one without an IDENTIFY.
const GATEWAYS_MAX: usize = 64;

/// How long a client may take to send the headers of a request.
const HEADER_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a connection waits until the node is a member of its cluster. Bot and node often start together.
const MEMBER_WITHIN: Duration = Duration::from_secs(10);

/// The parts of the node that the endpoint uses once the node is a member of a cluster.
pub(crate) struct Hub {
    pub(crate) groups: Groups,
    pub(crate) group: Group,
    pub(crate) registry: ShardRegistry,
    pub(crate) states: watch::Receiver<Arc<State>>,
    /// The state when the node's last process ended.
    restored: Arc<State>,
    pub(crate) me: NodeId,
    /// The bot's token. Bots use the same one here as at Discord.
    pub(crate) token: Token,
    pub(super) claims: Arc<ShareClaims>,
    pub(super) calls: VoiceCalls,
    pub(super) tasks: TaskTracker,
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").finish_non_exhaustive()
    }
}

impl Hub {
    /// Connects the endpoint to the node's events and guilds.
    pub(crate) fn new(
        (groups, group): (Groups, Group),
        registry: ShardRegistry,
        (states, restored): (watch::Receiver<Arc<State>>, Arc<State>),
        me: NodeId,
        token: Token,
    ) -> Self {
        let (claims, calls, tasks) = (Arc::default(), VoiceCalls::default(), TaskTracker::new());
        Self { groups, group, registry, states, restored, me, token, claims, calls, tasks }
    }

    /// The source of guilds for a process with this share of the shards.
    pub(super) fn sources(&self, share: ShardShare) -> Sources<'_> {
        let Self { me, registry, states, claims, .. } = self;
        Sources { me: *me, registry, states, claims, share }
    }

    /// The guilds in this share that the bot has left since the node's last process ended.
    pub(super) fn guilds_left(&self, share: ShardShare) -> BTreeSet<GuildId> {
        let state = Arc::clone(&self.states.borrow());
        let mut left = BTreeSet::new();
        for (shard, before) in self.restored.guild_counts().iter().filter(|(it, _)| share.has(**it))
        {
            let Some(now) = state.guild_counts().get(shard) else { continue };
            let is_left =
                |id: &GuildId| now.guilds().binary_search_by_key(id, |it| it.guild).is_err();
            left.extend(before.guilds().iter().map(|size| size.guild).filter(is_left));
        }
        left
    }

    /// The intents of the cluster.
    pub(super) fn intents(&self) -> u64 {
        self.states.borrow().cluster_config().map_or(u64::MAX, |config| config.intents)
    }

    /// The bot's number of shards, once the cluster has decided it.
    pub(super) async fn known_total(&self) -> ShardTotal {
        loop {
            if let Some(total) = self.total() {
                return total;
            }
            // An error would mean that the node has ended, but the node outlives its endpoint.
            let _ = self.states.clone().changed().await;
        }
    }

    pub(super) fn total(&self) -> Option<ShardTotal> {
        self.states.borrow().cluster_config().map(|config| config.total)
    }
}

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
