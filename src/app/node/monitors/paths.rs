//! Watches this node's network paths, exchanges reports with the voters, and tells the planner, the log and the metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::{join, join_all, join4};
use tokio::{sync::watch, time::Instant};

use apolo_base::log::{info, warn};
use apolo_base::model::{NodeId, Profile, Sequence, ShardId};
use apolo_consensus::placement::GatewayReach;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::NodePresence;
use apolo_consensus::transport::Transport;
use apolo_discord::gateway::{ConnectionAlarm, ConnectionPhase};
use apolo_ports::api::{PathProblem, PathProblemKind};
use apolo_ports::paths::{
    EXCHANGE_EVERY, LinkWatch, PathReport, Paths, Probe, Reach, UrgentLosses,
};
use apolo_shards::agent::ShardRegistry;

/// How often the node looks at its shards and links. This adds little to the seconds that a verdict takes.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The last sequence of each shard, and its number of acknowledged heartbeats.
type Received = BTreeMap<ShardId, (Sequence, u64)>;

/// The kind, node and peer of each problem that was logged.
type Told = BTreeSet<(PathProblemKind, String, String)>;

#[derive(Debug)]
pub(in crate::app::node) struct PathMonitor {
    pub(crate) paths: Paths,
    pub(crate) raft: RaftHandle,
    pub(crate) transport: Transport,
    pub(crate) registry: ShardRegistry,
    pub(crate) profile: Profile,
    pub(crate) planner: watch::Sender<GatewayReach>,
}

impl PathMonitor {
    /// Runs until it is dropped.
    pub(in crate::app::node) async fn run(self, gateway: Probe, api: Probe) {
        let gateway = self.paths.gateway.run(|| gateway.is_answered());
        let api = self.paths.api.run(|| api.is_answered());
        join4(gateway, api, self.look(), self.exchange()).await;
    }

    async fn exchange(&self) -> ! {
        loop {
            let voters = self.raft.members().borrow().voters.clone();
            let exchanges = join_all(voters.into_iter().map(|voter| self.paths.exchange(voter)));
            tokio::select! {
                biased;
                () = self.paths.gateway.urgent_loss() => {}
                _ = join(exchanges, self.raft.beat().tick(EXCHANGE_EVERY)) => {}
            }
        }
    }

    async fn look(&self) -> ! {
        let mut links = LinkWatch::new(self.profile);
        let mut received = Received::new();
        let mut told = Told::new();
        let mut losses = UrgentLosses::default();
        loop {
            tokio::select! {
                biased;
                () = self.raft.beat().tick(LOOK_EVERY) => {}
                () = self.paths.gateway.urgent_loss() => {}
                () = self.paths.urgent_report() => {}
            }
            // 1. Look at this node's own paths.
            let round_trips = self.round_trips();
            received = self.watch_shards(&received, !round_trips.is_empty());
            self.paths.set_own_links(links.observe(round_trips, Instant::now()));
            // 2. If any node has lost Discord, find out whether this one is better off.
            let reports = self.paths.reports();
            if reports.values().any(PathReport::has_lost_discord) {
                self.paths.gateway.check();
                self.paths.api.check();
            }
            let is_outage = reports.values().all(|report| report.gateway == Reach::Lost);
            self.paths.gateway.set_outage(is_outage);
            // Shards notice the end of an outage only at the gateway.
            self.paths
                .api
                .set_outage(is_outage && reports.values().all(|report| report.api == Reach::Lost));
            // 3. Tell the planner and the operator.
            let reach = self.gateway_reach(&reports, &mut losses);
            // Only an urgent loss wakes the leader's loop.
            self.planner.send_if_modified(|known| {
                *known = reach;
                !known.urgent.is_empty()
            });
            let problems = self.paths.problems(&self.raft.states().borrow());
            told = tell(&told, &problems);
        }
    }

    fn gateway_reach(
        &self,
        reports: &BTreeMap<NodeId, PathReport>,
        losses: &mut UrgentLosses,
    ) -> GatewayReach {
        let with = |reach| -> BTreeSet<_> {
            reports
                .iter()
                .filter(|(_, report)| report.gateway == reach)
                .map(|(id, _)| *id)
                .collect()
        };
        let lost = with(Reach::Lost);
        let confirmed = with(Reach::Confirmed);
        let (urgent, witnesses) = losses.observe(&self.paths.gateway_details(), Instant::now());
        if !urgent.is_empty() && !witnesses.contains(&self.raft.id()) {
            self.paths.gateway.doubt();
        }
        let witnesses = &witnesses & &confirmed;
        if witnesses.is_empty() {
            return GatewayReach { lost, confirmed, urgent: BTreeSet::new() };
        }
        GatewayReach { lost, confirmed: witnesses, urgent }
    }

    /// The round trip to each other running node, or `None` without a connection.
    fn round_trips(&self) -> Vec<(NodeId, Option<Duration>)> {
        let connected: BTreeMap<_, _> = self.transport.paths().into_iter().collect();
        let states = self.raft.states();
        let state = states.borrow();
        let others = state
            .nodes()
            .iter()
            .filter(|(id, node)| **id != self.raft.id() && node.presence == NodePresence::Present);
        others.map(|(id, _)| (*id, connected.get(id).map(|peer| peer.round_trip))).collect()
    }

    /// Dropped packets look like a quiet bot, so silence is a reason to probe. A single node could not act on the
    /// result, and probes only to explain why a shard fails to connect.
    fn watch_shards(&self, before: &Received, has_peers: bool) -> Received {
        let mut now = Received::new();
        let mut is_wanted = false;
        let mut alarm = None;
        let mut is_connected = false;
        for (id, shard) in self.registry.running() {
            let phase = shard.status.borrow().phase;
            is_connected |= matches!(phase, ConnectionPhase::Connected | ConnectionPhase::Behind);
            is_wanted |= has_peers || matches!(phase, ConnectionPhase::BackingOff { .. });
            if has_peers {
                alarm = alarm.max(shard.received.alarm());
            }
            now.insert(id, (shard.received.sequence(), shard.received.heartbeats()));
        }
        let has_traffic =
            now.iter().any(|(id, now)| before.get(id).is_some_and(|earlier| now > earlier));
        self.paths.gateway.set_urgent(!has_traffic && alarm == Some(ConnectionAlarm::Broken));
        if !is_connected {
            self.paths.gateway.note_disconnected();
        }
        if has_traffic {
            self.paths.gateway.note_traffic();
        } else if alarm.is_some() {
            self.paths.gateway.doubt();
        } else if is_wanted {
            self.paths.gateway.check();
        }
        now
    }
}

/// Logs the problems that have begun or ended, and sets their metric.
fn tell(before: &Told, problems: &[PathProblem]) -> Told {
    let mut now = Told::new();
    for problem in problems {
        let peer = problem.peer.as_deref().unwrap_or("discord").to_owned();
        let key = (problem.kind, problem.node.clone(), peer);
        if !before.contains(&key) {
            warn!("{problem}");
        }
        now.insert(key);
    }
    for key @ (kind, from, to) in before.symmetric_difference(&now) {
        let kind = kind.as_str();
        let lasts = now.contains(key);
        metrics::gauge!("apolo_path_problem", "kind" => kind, "from" => from.clone(), "to" => to.clone())
            .set(f64::from(lasts));
        if !lasts {
            info!(kind, %from, %to, "a network problem is no longer reported");
        }
    }
    now
}
