//! Runs the node's part of the REST rate limit. Every node has one, because any node may lead.

use std::sync::{Arc, OnceLock};

use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{NodeError, start::member::ClusterMember};
use apolo_base::config::{Config, RestLimit};
use apolo_base::vital::vital;
use apolo_discord::gateway::Interactions;
use apolo_ports::api::RestView;
use apolo_ports::paths::Paths;
use apolo_ports::proxy::{
    BotShardCounters, PortKind, RestPort, SupervisedConnections, discord_sender,
};
use apolo_ports::rest_limit::{RestCluster, RestLimiter};
use apolo_shards::held::HeldCommands;

/// The limiter with its task. It works from the start, because bots may send requests before the node is a member.
#[derive(Debug)]
pub(super) struct RestService {
    pub(super) own: OwnRest,
    /// Where the ports note the answers to interactions.
    pub(super) interactions: Interactions,
    pub(super) counters: BotShardCounters,
    /// Where they note that a bot waits for Discord.
    pub(super) supervised: SupervisedConnections,
    /// Set under `--hold-commands`.
    pub(super) held: Option<HeldCommands>,
    /// Set once the node is a member of its cluster.
    pub(super) paths: Arc<OnceLock<Paths>>,
    _task: AbortOnDropHandle<()>,
}

/// The limiter with its setting, for the API.
#[derive(Clone, Debug)]
pub(super) struct OwnRest {
    limiter: RestLimiter,
    setting: RestLimit,
}

impl RestService {
    pub(super) fn start(config: &Config) -> Self {
        let limiter = RestLimiter::new(config.rest_limit.fixed());
        let own = OwnRest { limiter: limiter.clone(), setting: config.rest_limit };
        let task = tokio::spawn(vital("the REST rate limiter", async move { limiter.run().await }));
        Self {
            own,
            paths: Arc::default(),
            held: None,
            interactions: Interactions::default(),
            counters: BotShardCounters::default(),
            supervised: SupervisedConnections::default(),
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Lets the ports that are opened from now on answer held commands, if the settings ask for that.
    pub(super) fn holding_commands(mut self, config: &Config) -> Result<Self, NodeError> {
        let Some(within) = config.hold_commands else { return Ok(self) };
        let token = config.require_token()?.clone();
        let port = self.port(PortKind::RestOnly);
        let discord = discord_sender(&config.discord_api, token, port)?;
        let clock = self.interactions.clock().clone();
        self.held = Some(HeldCommands::new(within, config.hold_notes.clone(), clock, discord));
        Ok(self)
    }

    /// How a port of this kind forwards requests.
    pub(super) fn port(&self, kind: PortKind) -> RestPort {
        RestPort {
            kind,
            interactions: self.interactions.clone(),
            counters: self.counters.clone(),
            supervised: self.supervised.clone(),
            limiter: self.own.limiter.clone(),
            held: self.held.clone(),
            needs_permits: self.own.setting != RestLimit::Off,
            paths: Arc::clone(&self.paths),
        }
    }

    /// Shares the limit with the cluster, until `stop`. It belongs on the node's own threads: among a flood of
    /// requests, its heartbeats would be late, and the node would take the leader for lost.
    pub(super) fn share(
        &self,
        member: &ClusterMember,
        stop: &CancellationToken,
    ) -> impl Future<Output = Option<()>> + use<> {
        let limiter = self.own.limiter.clone();
        let mut states = member.raft.cluster_states();
        let cluster = RestCluster {
            me: member.me,
            transport: member.transport.clone(),
            leadership: member.raft.leadership(),
            timing: *member.lease.timing(),
        };
        let sharing = async move {
            let known = states.wait_for(|state| state.cluster_config().is_some()).await;
            if let Some(config) = known.ok().and_then(|state| state.cluster_config()) {
                limiter.set_application(config.application);
            }
            drop(states);
            limiter.share(cluster).await;
        };
        let sharing = vital("the task that gets REST permits", sharing);
        stop.clone().run_until_cancelled_owned(sharing)
    }
}

impl OwnRest {
    /// The view of the node with this name.
    pub(super) fn view(&self, name: &str) -> RestView {
        RestView { setting: self.setting.to_string(), ..self.limiter.view(name) }
    }
}
