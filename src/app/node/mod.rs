//! A node: puts all other folders together, and starts and stops them in order.
//!
//! - `start` has the steps of [`Node::start`], and `stop` those of [`Node::shutdown`].
//! - `admin` answers the API, and `monitors` watch the running node.
//! - `endpoint` and `consumers` open the ports for bots, and `rest` limits their requests. `threads` are the node's
//!   own runtime. `default_ports` decides which ports may move, and `own_bot` serves a bot's supervisor.
//! - `copies` places the copies of the bot's command, and tells this node which to run.
//! - `own_deploys` carries requests to the supervisors of these copies, and `deploy_crashes` says when a deploy has to stop.
//! - `history` saves the timeline and the bot's output.
//! - `intents` lets the cluster's intents follow the bot.
//! - `host` is the machine below a node. `simulated` lets the deterministic simulation replace it.
//! - `recover` works offline, on the directory of a node that does not run.

mod admin;
mod consumers;
mod copies;
mod copy_signs;
mod default_ports;
mod deploy_crashes;
mod endpoint;
mod error;
mod history;
#[doc(hidden)]
pub mod host;
mod intents;
mod logins;
mod monitors;
mod own_bot;
mod own_deploys;
mod recover;
mod rest;
mod ship_stop;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod simulated;
mod start;
mod stop;
#[cfg(test)]
mod tests;
mod threads;
mod web;

#[cfg(any(test, fuzzing))]
pub(crate) use admin::peer_status::fuzz;

pub(crate) use admin::logs::{BotOutput, ProcessOutput};
#[cfg(feature = "cli")]
pub(crate) use admin::shipping::SHIP_NAMESPACE;
pub(crate) use apolo_ports::api::DeployOptions;
pub(crate) use apolo_ports::listener::free_port;
pub(crate) use apolo_ports::proxy::{BotStart, ClaimBar, StartId, StoppedEvents};
pub use apolo_shards::identify::limiter::identify_time;
pub(crate) use copies::CopyHost;
pub(crate) use deploy_crashes::RepeatedCrashes;
#[cfg(feature = "cli")]
pub(crate) use deploy_crashes::{DeployCrashes, OLD_CRASHES_WITHIN};
pub(crate) use endpoint::gateway_address;
pub use error::NodeError;
pub(crate) use logins::{DiscordLogins, LoginCount};
pub(crate) use monitors::notify::{Receipt, send_test};
pub(crate) use own_bot::{KILLED_IN_DEPLOY, OwnBotLink};
pub(crate) use own_deploys::Replacement;
#[cfg(feature = "cli")]
pub(crate) use recover::recover_with_warning;
pub use recover::{RecoverFailure, RecoveryReport, recover};
#[cfg(feature = "cli")]
pub(crate) use ship_stop::ShipStop;
pub use start::cluster_config::ClusterConfigError;
pub use start::identity::has_proof;
pub(crate) use start::preview::refusal;
pub(crate) use stop::last_call::LastCall;
pub use stop::signals::shutdown_requested;
pub(crate) use stop::signals::{SAME_SIGNAL_WITHIN, follow_stop_signals};
pub(crate) use web::WebForward;

pub use apolo_consensus::store::{Quarantine, has_left};

use std::{net::SocketAddr, sync::Arc};

use tokio::{
    net::TcpListener,
    sync::{Notify, watch},
    task::JoinHandle,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::app::kubernetes::Pod;
use apolo_base::config::Config;
use apolo_base::log::error;
use apolo_base::model::{NodeId, SystemHealth};
use apolo_base::telemetry::Metrics;
use apolo_consensus::cluster::{Candidates, Resolution};
use apolo_consensus::state::State;
use apolo_discord::gateway::{DiscordRest, RestError};
use apolo_ports::consumer::Consumers;
use apolo_ports::http;
use apolo_services::ipc::{Handlers, Ipc};
use apolo_services::jobs::{Jobs, Workers};
use apolo_services::kv::Kv;
use apolo_shards::agent::{ShardRegistry, TokenStanding};
use apolo_shards::bot::DynBot;
use apolo_shards::control::AdminServer;
use apolo_shards::lookup::GuildLookup;
use apolo_shards::standby::GuildCopyHandover;

use endpoint::Endpoints;
use host::RealHost;
use start::assemble::Services;
use start::member::ClusterMember;
use threads::Threads;

/// What a node needs to start.
#[derive(Debug)]
pub struct Options {
    /// The configuration.
    pub config: Config,
    /// The bot that handles events.
    pub bot: Arc<dyn DynBot>,
    /// Handlers for messages from other shards. You can register more while the node runs.
    pub handlers: Handlers,
    /// Handlers for jobs.
    pub workers: Workers,
    /// The consumers, if `bot` passes events on to them.
    pub consumers: Option<Consumers>,
    /// The metrics that `/metrics` shows.
    pub metrics: Option<Metrics>,
    /// The port for consumers, if it is already open.
    pub bot_listener: Option<TcpListener>,
    /// An open port that forwards the REST requests of a bot in Rust. It is used only without `consumers`.
    pub rest_listener: Option<TcpListener>,
    /// The HTTP port, if it is already open. Otherwise, the node opens the one in `config`.
    pub listener: Option<TcpListener>,
    /// Whether to apply a changed number of shards or changed intents to the whole cluster (`--new-sessions`), which
    /// ends every session. Otherwise, the node refuses to start, and says what the change costs.
    pub reshard: bool,
}

impl Options {
    /// Options for this configuration and bot.
    #[must_use]
    pub fn new(config: Config, bot: Arc<dyn DynBot>) -> Self {
        Self {
            config,
            bot,
            handlers: Handlers::default(),
            workers: Workers::default(),
            consumers: None,
            bot_listener: None,
            rest_listener: None,
            metrics: None,
            listener: None,
            reshard: false,
        }
    }
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    member: ClusterMember,
    services: Services,
    http: http::HttpServer,
    http_addr: SocketAddr,
    endpoints: Endpoints,
    #[cfg(feature = "simulation")]
    api: std::sync::Weak<admin::startup_status::StartupStatus>,
    /// Cancelled when the node stops, so that the API can show it.
    draining: CancellationToken,
    admin: AdminServer,
    /// Signalled when an operator wants this node to leave the cluster.
    leave: Arc<Notify>,
    /// This node's pod, if it may run on Kubernetes.
    pod: Option<Pod>,
    stop: Stops,
    /// `None` if the node keeps no copies of guilds.
    handover: Option<GuildCopyHandover>,
    agent: JoinHandle<()>,
    control: JoinHandle<()>,
    discord: JoinHandle<Option<ClusterConfigError>>,
    upkeep: JoinHandle<()>,
    history: Option<AbortOnDropHandle<()>>,
    permits: JoinHandle<()>,
    token: TokenStanding,
    discord_rest: Arc<DiscordRest>,
    /// Must be the last field, because it ends everything that still runs on these threads.
    _threads: Threads,
}

/// Stops the tasks in two steps.
#[derive(Clone, Debug, Default)]
struct Stops {
    agent: CancellationToken,
    /// Stops the leader's loop and the background tasks, after the agent has stopped.
    rest: CancellationToken,
}

impl Node {
    /// Starts a node. Returns once it is a member of a cluster and its shards are starting. There is no time limit.
    /// HTTP is served from the beginning.
    ///
    /// # Errors
    ///
    /// [`NodeError`].
    pub async fn start(options: Options) -> Result<Self, NodeError> {
        Box::pin(start::start(options, Arc::new(RealHost))).await
    }

    /// The node's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.member.me
    }

    /// The address for HTTP.
    #[must_use]
    pub const fn http_addr(&self) -> SocketAddr {
        self.http_addr
    }

    /// The address for consumers, if they may connect.
    #[must_use]
    pub fn bot_addr(&self) -> Option<SocketAddr> {
        self.endpoints.bot_port.as_ref().map(|port| port.address.now())
    }

    /// The address of the cluster's gateway at this node, if it is open.
    #[must_use]
    pub fn gateway_addr(&self) -> Option<SocketAddr> {
        self.endpoints.gateway.as_ref().map(|endpoint| endpoint.address)
    }

    /// The address for the other nodes.
    #[must_use]
    pub fn quic_addr(&self) -> SocketAddr {
        self.member.transport.address()
    }

    /// The shards that run here.
    #[must_use]
    pub fn registry(&self) -> ShardRegistry {
        self.services.registry.clone()
    }

    /// Sends requests and broadcasts to shards and nodes.
    #[must_use]
    pub const fn ipc(&self) -> &Ipc {
        &self.services.ipc
    }

    /// Finds any guild of the bot, its members and their permissions.
    #[must_use]
    pub const fn lookup(&self) -> &GuildLookup {
        &self.services.queries.lookup
    }

    /// The key-value store: values, counters, leaderboards and locks that the whole bot shares.
    #[must_use]
    pub const fn kv(&self) -> &Kv {
        &self.services.kv
    }

    /// The job queue.
    #[must_use]
    pub const fn jobs(&self) -> &Jobs {
        &self.services.jobs
    }

    /// The cluster's replicated state, as this node knows it.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.member.raft.states().borrow())
    }

    /// The replicated state without key-value data and jobs, as it changes.
    pub(crate) fn states(&self) -> watch::Receiver<Arc<State>> {
        self.member.raft.cluster_states()
    }

    /// The health of all shards, once their number is known.
    #[must_use]
    pub fn system_health(&self) -> Option<SystemHealth> {
        self.state().health()
    }

    /// Runs until `stop` is cancelled, or until the node has left the cluster. Then it hands its shards off and stops,
    /// within 30 s. If Kubernetes has scaled its pod away, it first leaves the cluster, which takes up to 20 s more.
    ///
    /// # Errors
    ///
    /// [`NodeError::Failed`] if the disk or Raft failed. [`NodeError::Discord`] if Discord refuses the bot's token.
    pub async fn run(mut self, stop: CancellationToken) -> Result<(), NodeError> {
        loop {
            let event = self.next_event(&stop).await;
            match event {
                NodeEvent::Stop => return Box::pin(self.stop_or_leave()).await,
                NodeEvent::WrongToken => {
                    Box::pin(self.shutdown()).await;
                    return Err(RestError::Unauthorized.into());
                }
                NodeEvent::Leave => {
                    if self.leave(&stop).await {
                        return self.depart().await;
                    }
                }
                NodeEvent::Failed(failure) => {
                    // Nothing may be delivered that can't be made durable.
                    self.member.lease.end();
                    error!(error = %failure, "the node can't continue");
                    self.agent.abort();
                    if let NodeError::OldCopy(reason) = failure {
                        return Err(self.set_aside(reason).await);
                    }
                    return Err(failure);
                }
            }
        }
    }

    async fn next_event(&mut self, stop: &CancellationToken) -> NodeEvent {
        let failure = tokio::select! {
            () = stop.cancelled() => return NodeEvent::Stop,
            () = self.leave.notified() => return NodeEvent::Leave,
            () = self.token.refused() => return NodeEvent::WrongToken,
            ended = self.member.ended() => ended,
            _ = &mut self.agent => NodeError::Ended("the agent"),
            _ = &mut self.control => NodeError::Ended("the leader's loop"),
            Ok(Some(error)) = &mut self.discord => NodeError::Facts(error),
        };
        // The loops end when the store fails, and may be noticed first.
        let cause = self.member.store.borrow().clone();
        NodeEvent::Failed(match (failure, cause) {
            (NodeError::Ended(_), Some(cause)) => NodeError::Failed(cause.into()),
            (failure, _) => failure,
        })
    }
}

/// An event that ends a node's normal operation.
enum NodeEvent {
    Stop,
    WrongToken,
    Leave,
    Failed(NodeError),
}

/// Where other nodes may be, according to the configuration.
fn candidates(config: &Config) -> Result<Candidates, NodeError> {
    let peers = config.peers.iter().map(|peer| peer.parse());
    let discover = config.discover.as_ref().map(|name| name.parse()).transpose()?;
    Ok(Candidates::new(peers.collect::<Result<_, _>>()?, discover))
}

/// Looks up the addresses of other nodes that the configuration names.
///
/// # Errors
///
/// [`NodeError`] if a peer's address is invalid.
pub async fn resolve(config: &Config) -> Result<Resolution, NodeError> {
    Ok(candidates(config)?.resolve().await)
}

/// The quarantined data in a data directory, oldest first.
///
/// # Errors
///
/// The error of the file system.
pub fn quarantines(directory: &std::path::Path) -> std::io::Result<Vec<Quarantine>> {
    apolo_consensus::store::quarantines(directory)
}
