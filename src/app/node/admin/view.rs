//! The data that a running node shows over HTTP.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    backup,
    bot_shards::OwnGateway,
    changes, copies, deploys, findings,
    gauges::{self, ExtraGauges},
    jobs::{self, JobsApi},
    kv,
    logs::{self, BotOutput},
    peer_status::{OwnStatus, PeerStatus},
    reshard,
    rows::{add, as_known_here, halt, row},
    startup_status::NodeCore,
    tokens,
};
use crate::app::node::admin::reshard::ReshardAdmin;
use crate::app::node::{
    consumers::ShownPort,
    monitors::{
        clocks::NodeClocks,
        health::{self, HealthMonitor},
        target,
    },
    rest::OwnRest,
    start::member::without_leader,
    stop::leave,
};
use apolo_base::model::{
    GuildId, NodeId, Sequence, ShardId, UnixMillis, shard_for_guild, whole_millis,
};
use apolo_base::telemetry::Metrics;
use apolo_consensus::lease::OwnLease;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{
    self, Command, Drain, NodePresence, Outcome, Shard, State,
    kv::{RestoreStep, Restored},
};
use apolo_consensus::transport::Credentials;
use apolo_ports::api::{
    self, BackupStream, ChangeRequest, ChangeResult, GuildProblem, JobsAnswer, JobsRequest,
    KvAnswer, KvRequest, KvUsage, LogsRequest, LogsView, NodeRow, Operations, RaftRole,
    ReplacementRequest, ReplacementView, RequestError, ReshardEnd, ReshardPlan, ReshardRequest,
    ShardRow, Source, StatusView, TokenAnswer, TokenAsk, Unhalted,
};
use apolo_ports::paths::Paths;
use apolo_ports::rest_limit;
use apolo_services::kv::{Kv, TOTAL_BYTES_MAX};
use apolo_shards::agent::{ShardNow, ShardRegistry};
use apolo_shards::control::AdminServer;
use apolo_shards::lookup::{GuildLookup, LookupError};

/// A running node, as the source of the API's data.
pub(in crate::app::node) struct NodeView {
    pub(crate) me: NodeId,
    pub(crate) name: String,
    pub(crate) raft: RaftHandle,
    pub(crate) admin: AdminServer,
    /// Signalled when this node should leave the cluster.
    pub(crate) leave: Arc<Notify>,
    pub(crate) lease: OwnLease,
    pub(crate) kv: Kv,
    pub(crate) jobs: JobsApi,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) registry: ShardRegistry,
    pub(crate) lookup: GuildLookup,
    pub(crate) peer_status: PeerStatus,
    pub(crate) paths: Paths,
    pub(crate) metrics: Option<Metrics>,
    pub(crate) started: Instant,
    pub(crate) health: HealthMonitor,
    pub(crate) core: NodeCore,
    pub(crate) clocks: NodeClocks,
    /// Whether the node takes the intents from its bot.
    pub(crate) learns_intents: bool,
    pub(crate) draining: CancellationToken,
    /// The soft target for the number of shards on a node.
    pub(crate) shards_per_pod: Option<u32>,
    pub(crate) bot_port: Option<ShownPort>,
    pub(crate) gateway: OwnGateway,
    pub(crate) rest: OwnRest,
    pub(crate) resharder: ReshardAdmin,
    pub(crate) output: BotOutput,
}

impl fmt::Debug for NodeView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeView").field("me", &self.me).finish_non_exhaustive()
    }
}

impl NodeView {
    fn nodes(&self, state: &State) -> Vec<NodeRow> {
        let mut shards: BTreeMap<NodeId, usize> = BTreeMap::new();
        for assigned in state.shards().values().filter_map(Shard::assignment) {
            *shards.entry(assigned.node).or_default() += 1;
        }
        let members = self.raft.members().borrow().clone();
        let leader = self.core.leader();
        let row = |(id, node): (&NodeId, &state::NodeRecord)| NodeRow {
            id: id.to_string(),
            name: node.name.clone(),
            role: if leader == Some(*id) {
                RaftRole::Leader
            } else if members.voters.contains(id) {
                RaftRole::Voter
            } else if members.learners.contains(id) {
                RaftRole::Learner
            } else {
                RaftRole::None
            },
            lost: node.presence == NodePresence::Lost,
            drains: node.drain != Drain::No,
            stays_drained: node.stays_drained(),
            shards: shards.get(id).copied().unwrap_or_default(),
            boot: node.boot.0,
            said: None,
        };
        state.nodes().iter().map(row).collect()
    }

    /// Members that have never completed a start, so that the state does not contain them. They keep the cluster from
    /// using a new data format, and can be removed by their id.
    fn never_started(&self, state: &State) -> Vec<String> {
        let members = self.raft.members().borrow().clone();
        let unknown = members.all().filter(|id| !state.nodes().contains_key(id));
        unknown.map(|id| id.to_string()).collect()
    }

    /// Why the node has no lease or no leader.
    fn lacks(&self) -> Option<String> {
        let knows_leader = self.core.leader().is_some();
        if knows_leader && self.lease.holds() {
            return None;
        }
        if knows_leader && self.raft.reaches_quorum() {
            return Some("it reaches a quorum, but no renewal takes effect in time; look for a slow disk, link or node".to_owned());
        }
        Some(without_leader(&self.raft).to_string())
    }

    fn view_of(&self, state: &State) -> StatusView {
        let mut gateway = self.gateway.view(state, &self.name);
        if let Some(copies) = gateway.as_mut().and_then(|gateway| gateway.copies.as_mut()) {
            self.health.add_to_copies(copies, state);
        }
        if let Some(gateway) = &mut gateway {
            self.health.add_to_bot_shards(&mut gateway.bot_shards);
        }
        let is_served = gateway.as_ref().is_some_and(|gateway| gateway.serving);
        findings::with_own_release(StatusView {
            node: api::NodeStatus {
                id: self.me.to_string(),
                name: self.name.clone(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                commit: crate::app::commit::own_commit(),
                uptime_ms: whole_millis(self.started.elapsed()),
            },
            health: state.health().map(|health| as_known_here(health, self.lease.holds())),
            format: state.format(),
            application: state.cluster_config().map(|config| config.application.0.to_string()),
            never_started: self.never_started(state),
            // The state names no leader during a transfer.
            term: state.lead().map_or_else(|| self.raft.applied_term(), |lead| lead.term),
            leader: self.core.leader_name(),
            lease: self.lease.holds(),
            lacks: self.lacks(),
            started: true,
            wrong_clocks: self.clocks.wrong(Some(state)),
            waiting: None,
            nodes: self.nodes(state),
            draining: self.draining.is_cancelled(),
            halted: state.ledger().halted().map(|halted| halt(halted, self.learns_intents)),
            identifies: state.ledger().limits(),
            target: self.shards_per_pod.map(|soft_target| target::target(state, soft_target)),
            kept: KvUsage { bytes: state.kv().bytes(), limit: TOTAL_BYTES_MAX },
            consumers: self.bot_port.as_ref().map(|port| port.view(is_served)),
            gateway,
            rest: Some(self.rest.view(&self.name)),
            jobs: Some(jobs::counts(state)).filter(|jobs| !jobs.queues.is_empty()),
            resharding: reshard::view(state, self.resharder.obstacle.borrow().clone()),
            shards: self.rows(state),
            ..self.health.add_to(self.core.pulse(), state).with_paths(self.paths.problems(state))
        })
    }

    /// The view, including the current answers of the other nodes.
    pub(super) async fn survey(&self) -> StatusView {
        let answers = self.peer_status.ask(&self.raft.states()).await;
        let state = self.state();
        let mut view = self.view_of(&state);
        let uptime_ms = whole_millis(self.started.elapsed());
        add(&mut view, &state, self.me, uptime_ms, &answers, &self.raft.allowed_formats());
        view
    }

    /// What other nodes are told about this one.
    pub(super) fn own_status(&self) -> OwnStatus {
        let state = self.state();
        let now = Instant::now();
        let row = |seen: ShardNow| {
            let shard = state.shards().get(&seen.shard)?;
            Some(row(&state, seen.shard, shard, Some(&seen), self.learns_intents, now))
        };
        let rows = self.registry.shards().into_iter().filter_map(row).collect();
        OwnStatus {
            uptime_ms: whole_millis(self.started.elapsed()),
            applied: state.applied(),
            rows,
            rest: Some(self.rest.view(&self.name)),
        }
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.raft.states().borrow())
    }

    fn rows(&self, state: &State) -> Vec<ShardRow> {
        let here: BTreeMap<ShardId, ShardNow> =
            self.registry.shards().into_iter().map(|now| (now.shard, now)).collect();
        let now = Instant::now();
        state
            .shards()
            .iter()
            .map(|(id, shard)| row(state, *id, shard, here.get(id), self.learns_intents, now))
            .collect()
    }
}

impl Source for NodeView {
    fn view(&self) -> StatusView {
        self.view_of(&self.state())
    }

    fn metrics(&self) -> String {
        let more = ExtraGauges {
            lease_left: self.lease.left(),
            applied: self.state().applied().0,
            certificate_until: self.credentials.validity().1,
            now: UnixMillis::now(),
        };
        let view = self.view();
        gauges::publish(&view, more);
        view.rest.iter().for_each(rest_limit::publish);
        let state = self.state();
        gauges::publish_paths(&state, self.me, &self.peer_status.paths());
        self.jobs.publish(&state);
        if let Some(port) = &self.bot_port {
            port.publish(view.gateway.as_ref().is_some_and(|gateway| gateway.serving));
        }
        let Some(metrics) = &self.metrics else { return String::new() };
        let mut text = metrics.render();
        text.push_str(&Metrics::render_once(|| health::publish(&view)));
        if let Some(shown) = view.gateway.as_ref().and_then(|gateway| gateway.copies.as_ref()) {
            text.push_str(&Metrics::render_once(|| copies::publish(shown)));
        }
        if let Some(gateway) = view.gateway.filter(|gateway| gateway.total.is_some()) {
            text.push_str(&Metrics::render_once(|| gauges::publish_gateway(gateway)));
        }
        let counts = self.health.own_counts();
        text.push_str(&Metrics::render_once(|| {
            gauges::publish_counts(&counts, state.claims().total())
        }));
        text
    }
}

impl Operations for NodeView {
    fn change(&self, change: ChangeRequest) -> BoxFuture<'_, Result<ChangeResult, String>> {
        if let ChangeRequest::Respawn { shard } | ChangeRequest::NewSession { shard } = change {
            let is_new = matches!(change, ChangeRequest::NewSession { .. });
            let state = self.state();
            let registry = &self.registry;
            return changes::respawn(state, self.me, registry, &self.peer_status, shard, is_new)
                .boxed();
        }
        if let ChangeRequest::Deploy(options) = change {
            return deploys::deploy(self, options).boxed();
        }
        if let ChangeRequest::Start { timeout_ms } = change {
            return deploys::start(self, timeout_ms).boxed();
        }
        if change != ChangeRequest::Leave {
            return changes::change(&self.raft, &self.admin, change).boxed();
        }
        async move {
            let may = leave::check(&self.state(), &self.admin, self.me, &self.name).await;
            if may.is_ok() {
                self.leave.notify_one();
            }
            may
        }
        .boxed()
    }

    fn replacement(
        &self,
        bot_shard: u32,
        request: ReplacementRequest,
    ) -> BoxFuture<'_, Result<ReplacementView, String>> {
        deploys::replacement(self, bot_shard, request).boxed()
    }

    fn tokens(&self, ask: TokenAsk) -> BoxFuture<'_, Result<TokenAnswer, String>> {
        tokens::tokens(&self.raft, &self.credentials, ask).boxed()
    }

    fn kv(&self, request: KvRequest) -> BoxFuture<'_, Result<KvAnswer, RequestError>> {
        kv::kv(&self.kv, request).map(|answer| kv::naming_disk(answer, &self.raft)).boxed()
    }

    fn jobs(&self, request: JobsRequest) -> BoxFuture<'_, Result<JobsAnswer, RequestError>> {
        self.jobs.answer(request).map(|answer| kv::naming_disk(answer, &self.raft)).boxed()
    }

    fn guild(&self, guild: GuildId) -> BoxFuture<'_, Result<String, GuildProblem>> {
        show_guild(self.state(), &self.registry, &self.lookup, guild).boxed()
    }

    fn name_files(&self, view: &mut StatusView) {
        view.gateway.iter_mut().for_each(|gateway| findings::name_files(&self.state(), gateway));
    }

    fn logs(&self, request: LogsRequest) -> BoxFuture<'_, Result<LogsView, String>> {
        logs::collect(self, self.state(), request).map(Ok).boxed()
    }

    fn backup(&self) -> BoxFuture<'_, Result<BackupStream, RequestError>> {
        backup::backup(&self.kv).boxed()
    }

    fn restore(&self, step: RestoreStep) -> BoxFuture<'_, Result<Option<Restored>, RequestError>> {
        backup::restore(&self.raft, step).boxed()
    }

    fn reshard(&self, request: ReshardRequest) -> BoxFuture<'_, Result<ReshardPlan, RequestError>> {
        self.resharder.request(request).boxed()
    }

    fn end_resharding(&self, end: ReshardEnd) -> BoxFuture<'_, Result<ChangeResult, RequestError>> {
        self.resharder.end(end).boxed()
    }

    fn unhalt(&self) -> BoxFuture<'_, Result<Unhalted, String>> {
        async move {
            let lifted =
                self.state().ledger().halted().map(|halted| halt(halted, self.learns_intents));
            match self.raft.propose(Command::Unhalt).await {
                Ok(Outcome::Applied) => Ok(Unhalted { lifted }),
                Ok(outcome) => Err(format!("unexpected result {outcome:?}")),
                Err(error) => Err(changes::no_outcome(&error)),
            }
        }
        .boxed()
    }
}

/// Long enough for a failover, and shorter than the patience of `apolo guild`.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// Returns a guild as it is now.
pub(in crate::app::node) async fn show_guild(
    state: Arc<State>,
    registry: &ShardRegistry,
    lookup: &GuildLookup,
    guild: GuildId,
) -> Result<String, GuildProblem> {
    let Some(cluster_config) = state.cluster_config() else {
        let why = "the number of shards is not known yet";
        return Err(GuildProblem::Unavailable(why.to_owned()));
    };
    let shard = shard_for_guild(guild, cluster_config.total);
    // An operator also sees a guild copy that is outdated, or whose node has no lease.
    if let Some(guilds) = registry.guilds(shard)
        && let Some(found) = guilds.guild(guild, Sequence(u64::MAX)).await
    {
        return Ok(found);
    }
    lookup.stored_guild(guild, ANSWER_WITHIN).await.map_err(|error| match error {
        LookupError::UnknownGuild => GuildProblem::Unknown(shard),
        other => GuildProblem::Unavailable(other.to_string()),
    })
}
