//! The loop that asks the other nodes, judges their answers, and reports changes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    HealthCursor, HealthMonitor,
    absence::{bot_silence, claim_statuses, last_failover},
    bot_shards::BotShardHistories,
    commands::CommandHistory,
    misses::{Holding, MissedCommands},
    troubles::{ABSENT_FROM, ObservedCluster, ObservedNode, SILENT_FROM},
};
use crate::app::node::admin;
use crate::app::node::{
    admin::{findings, peer_status::PeerStatus, view::NodeView},
    start::member::ClusterMember,
    threads::Threads,
};
use apolo_base::config::Config;
use apolo_base::log::{info, warn};
use apolo_base::model::{HealthStatus, NodeId, UnixMillis};
use apolo_base::vital::vital;
use apolo_consensus::lease::OwnLease;
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::state::{NodePresence, State};
use apolo_consensus::transport::Transport;
use apolo_ports::api::{BotShardFigures, CommandsView, CrashLoop, Diagnosis, Trouble, TroubleKind};
use apolo_ports::timeline::{Fact, Timeline};
use apolo_shards::backlog::Backlogs;

/// How often the nodes are asked, and how long they have to answer.
const ROUND: Duration = Duration::from_secs(1);

/// A trouble that returns within this time is not logged again.
const OVER_AFTER: Duration = Duration::from_secs(30);

/// A node with a copy of this one's data directory connects every few seconds.
const TWIN_SEEN_WITHIN: Duration = Duration::from_secs(15);

struct HealthRounds {
    transport: Transport,
    expected_nodes: usize,
    wanted_voters: usize,
    monitor: HealthMonitor,
    peers: PeerStatus,
    raft: RaftHandle,
    lease: OwnLease,
    backlogs: Option<Backlogs>,
    timeline: Timeline,
    cursors: BTreeMap<NodeId, HealthCursor>,
    /// Since when this node has been listening for each node. Silence counts from then at the earliest.
    listening: BTreeMap<NodeId, Instant>,
    history: CommandHistory,
    bot_shards: BotShardHistories,
    leaderless_since: Option<Instant>,
    botless_since: Option<Instant>,
    failed_at: BTreeMap<NodeId, Instant>,
    /// The kind and the node of each logged trouble, and when it was last seen.
    logged: BTreeMap<(String, Option<String>), Instant>,
}

impl HealthMonitor {
    /// Keeps the findings up to date, until `stop`.
    pub(in crate::app::node) fn start(
        &self,
        member: &ClusterMember,
        view: &NodeView,
        config: &Config,
        timeline: Timeline,
        threads: &Threads,
        stop: &CancellationToken,
    ) {
        let rounds = HealthRounds {
            transport: member.transport.clone(),
            expected_nodes: config.expect,
            wanted_voters: config.voters,
            monitor: self.clone(),
            peers: PeerStatus::new(member.me, member.transport.clone()),
            lease: member.lease.clone(),
            backlogs: view.gateway.backlogs.clone(),
            raft: member.raft.clone(),
            timeline,
            cursors: BTreeMap::new(),
            listening: BTreeMap::new(),
            history: CommandHistory::default(),
            bot_shards: BotShardHistories::default(),
            leaderless_since: None,
            botless_since: None,
            failed_at: BTreeMap::new(),
            logged: BTreeMap::new(),
        };
        // On the node's own threads, so that a busy bot can't make other nodes look silent.
        let asking = vital("the task that asks for the nodes' health", rounds.run());
        threads.spawn(stop.clone().run_until_cancelled_owned(asking));
        let counting = self.clone().count_crashes(member.raft.cluster_states());
        let counting = vital("the task that counts the bot's crashes", counting);
        threads.spawn(stop.clone().run_until_cancelled_owned(counting));
        let measuring = vital(
            "the task that measures delays",
            self.clone().measure(member.raft.beat().clone()),
        );
        tokio::spawn(stop.clone().run_until_cancelled_owned(measuring));
    }

    /// Looks at every state, because a copy can come, crash and go between two rounds.
    async fn count_crashes(self, mut states: watch::Receiver<Arc<State>>) {
        states.mark_changed();
        while states.changed().await.is_ok() {
            let state = Arc::clone(&states.borrow_and_update());
            self.known().crashes.observe(&state, Instant::now());
            self.own_deploys().observe(&state, Instant::now());
        }
    }
}

impl HealthRounds {
    async fn run(mut self) {
        let mut last = Instant::now();
        loop {
            // 1. Ask the others.
            let began = Instant::now();
            let state = self.state();
            let ends = self.raft.beat().next(ROUND);
            self.ask(&state, began).await;
            // 2. Judge. After a pause of its own, this node knows nothing about the others for one round.
            let now = Instant::now();
            let was_paused = now - std::mem::replace(&mut last, now) > 3 * ROUND;
            if was_paused {
                self.listening.clear();
            }
            self.monitor.own_deploys().forget_old_crashes(&self.monitor.replacing(now), now);
            let commands = self.judge_commands(now);
            self.judge_bot_shards(commands.is_some(), now);
            let cluster = self.observe(commands, now);
            self.monitor.known().silent_copies = cluster.silent_copies();
            let mut troubles = cluster.troubles();
            let state = self.state();
            troubles.extend(findings::troubles(&state, &mut self.failed_at, now));
            let crash_loop = self.monitor.known().crashes.crash_loop(now);
            let crash_loop = if state.bot_stop().is_stopped() { None } else { crash_loop };
            troubles.extend(
                crash_loop.as_ref().map(|crash_loop| Diagnosis::BotCrashes(crash_loop).trouble()),
            );
            let lacks_shards =
                state.health().is_none_or(|health| health.status == HealthStatus::Critical);
            let is_unserved = lacks_shards || self.botless_since.is_some();
            lasting(&mut self.monitor.known().unserved_since, is_unserved, now);
            // 3. Tell.
            self.log(&troubles, crash_loop.as_ref(), now);
            self.show(commands, crash_loop, troubles);
            sleep_until(ends).await;
        }
    }

    async fn ask(&mut self, state: &State, now: Instant) {
        let me = self.raft.id();
        let voters = self.raft.members().borrow().voters.clone();
        let mut asked: Vec<_> = state.nodes().keys().copied().collect();
        asked.retain(|node| *node != me && (voters.contains(&me) || voters.contains(node)));
        let requests = asked.iter().map(|node| {
            self.peers.health(*node, self.cursors.get(node).copied().unwrap_or_default(), ROUND)
        });
        let reports = join_all(requests).await;
        for (node, report) in asked.into_iter().zip(reports) {
            let Some(report) = report else { continue };
            self.cursors.insert(node, report.cursor);
            self.monitor.take(report, now);
        }
        self.cursors.retain(|node, _| state.nodes().contains_key(node));
        self.listening.retain(|node, _| state.nodes().contains_key(node));
        self.monitor.known().heard.retain(|node, _| state.nodes().contains_key(node));
    }

    fn judge_commands(&mut self, now: Instant) -> Option<CommandsView> {
        let expired = self.monitor.interactions.table().expire(now);
        let recent = self.monitor.interactions.table().settled(now);
        let uses_gateway = self.uses_gateway();
        if self.monitor.connections.has_api_user()
            || self.monitor.known().heard.values().any(|(_, signs)| signs.bot_uses_api)
        {
            self.history.expect_answers();
        }
        self.history.judge(&recent, &expired, uses_gateway, now)
    }

    /// Unless the cluster `sees_answers`, the bot may send them past apolo, so no command counts as missed.
    fn judge_bot_shards(&mut self, sees_answers: bool, now: Instant) {
        let monitor = &self.monitor;
        monitor.counters.settle(|id| monitor.interactions.table().stages(id), now);
        let total = self.state().claims().total();
        let own = monitor.own_counts();
        let mut known = monitor.known();
        let fresh = known.heard.iter().filter(|(_, (at, _))| now - *at < SILENT_FROM);
        let nodes = fresh.map(|(id, (_, signs))| (*id, &signs.counts)).chain([(monitor.me, &own)]);
        let counts = nodes.flat_map(|(id, counts)| {
            counts.iter().map(move |(bot_shard, counts)| ((id, *bot_shard), *counts))
        });
        let mut judged = self.bot_shards.judge(counts, total, now);
        if !sees_answers {
            for figures in judged.values_mut() {
                let events_per_minute = figures.events_per_minute;
                *figures = BotShardFigures { events_per_minute, ..BotShardFigures::default() };
            }
        }
        known.figures = judged;
    }

    fn observe(&mut self, commands: Option<CommandsView>, now: Instant) -> ObservedCluster {
        let state = self.state();
        let nodes = self.observe_nodes(&state, now);
        let reach = self.raft.reach();
        let has_lease = self.lease.holds();
        self.observe_absence(&state, &nodes, now);
        let leadership = *self.raft.leadership().borrow();
        let has_leader = match leadership {
            Leadership::Leading { .. } => true,
            // Raft names the last leader until there is another.
            Leadership::Following { leader } => leader.is_some_and(|leader| {
                state
                    .nodes()
                    .get(&leader)
                    .is_none_or(|node| !reach.missing.contains_key(&node.name))
            }),
        };
        let awaits_bot = self.uses_gateway() || nodes.iter().any(|node| node.signs.awaits_bot);
        let is_missed = self.botless_since.is_some_and(|since| now - since >= ABSENT_FROM);
        let claims = claim_statuses(&state);
        self.monitor.known().doubted.observe(&claims, is_missed, now);
        let has_bot = nodes.iter().any(|node| node.signs.has_bot)
            || self.monitor.known().doubted.has_process(&claims);
        // Without a lease, the node can't know that the bot is gone everywhere.
        let is_botless = !has_bot && (awaits_bot && has_lease || self.botless_since.is_some());
        ObservedCluster {
            nodes,
            voters: reach.voters,
            unreached: reach.missing.into_keys().collect(),
            has_lease,
            leaderless_for: lasting(&mut self.leaderless_since, !has_leader, now),
            botless_for: lasting(&mut self.botless_since, is_botless, now),
            starts_bot: state.staying_hosts().next().is_some(),
            is_stopped: state.bot_stop().is_stopped(),
            awaited_home: admin::homes::awaited_node(&state),
            start_obstacle: admin::homes::obstacle(&state),
            expected_nodes: self.expected_nodes,
            wanted_voters: self.wanted_voters,
            twin: self.transport.twin(TWIN_SEEN_WITHIN),
            fall: commands.and_then(|commands| self.explain_misses(commands, &state, now)),
        }
    }

    fn observe_absence(&self, state: &State, nodes: &[ObservedNode], now: Instant) {
        let crashes = self.monitor.crashes();
        let mut known = self.monitor.known();
        known.absence.observe_crashes(crashes);
        known.absence.observe_failover(last_failover(state));
        let ended = known.absence.observe(bot_silence(state, nodes), now);
        drop(known);
        if let Some(lasted) = ended
            && lasted >= ABSENT_FROM
        {
            self.timeline.push([Fact::of_the_bots_return(lasted)], UnixMillis::now());
        }
    }

    fn explain_misses(
        &self,
        commands: CommandsView,
        state: &State,
        now: Instant,
    ) -> Option<String> {
        let holding = if self.backlogs.as_ref().is_some_and(|backlogs| backlogs.held().is_some()) {
            Holding::On
        } else if state.staying_hosts().next().is_some() {
            Holding::Off
        } else {
            Holding::Impossible
        };
        let known = self.monitor.known();
        let absence = known.absence.recent(now);
        let unanswered_in_a_row = self.history.unanswered_in_a_row;
        let bot_shards = &known.figures;
        MissedCommands { commands, unanswered_in_a_row, bot_shards, absence, holding }.warning()
    }

    fn observe_nodes(&mut self, state: &State, now: Instant) -> Vec<ObservedNode> {
        let running = self.monitor.registry.running().into_iter().filter(|(id, _)| !id.is_side());
        let statuses = running.map(|(id, shard)| (id, shard.status.borrow().clone()));
        self.monitor.known().failing_shards.observe(statuses, now);
        if let Some(backlogs) = &self.backlogs {
            self.monitor.known().skipped = backlogs.just_skipped(now);
        }
        let mut heard = self.monitor.known().heard.clone();
        heard.insert(self.raft.id(), (now, self.monitor.own_signs(now)));
        let voters = self.raft.members().borrow().voters.clone();
        let observed = state.nodes().iter().map(|(id, node)| {
            let since = *self.listening.entry(*id).or_insert(now);
            let last = heard.get(id);
            let fresh = last.filter(|(at, _)| now - *at < SILENT_FROM);
            ObservedNode {
                name: node.name.clone(),
                is_voter: voters.contains(id),
                is_lost: node.presence == NodePresence::Lost,
                silent_for: now - last.map_or(since, |(at, _)| since.max(*at)),
                signs: fresh.map(|(_, signs)| signs.clone()).unwrap_or_default(),
            }
        });
        let mut nodes: Vec<_> = observed.collect();
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        nodes
    }

    /// Logs the causes among the troubles of this node and of the whole. Other nodes log their own, and the leader logs losses.
    fn log(&mut self, troubles: &[Trouble], crashes: Option<&CrashLoop>, now: Instant) {
        let own = self.state().nodes().get(&self.raft.id()).map(|node| node.name.clone());
        for trouble @ Trouble { kind, node, text, .. } in troubles {
            let is_own = node.is_none() || *node == own && trouble.kind() != TroubleKind::Lost;
            let key = (kind.clone(), node.clone());
            if let Some(seen) = self.logged.get_mut(&key) {
                *seen = now;
            } else if is_own && !trouble.follows_from(troubles, &[]) {
                self.logged.insert(key, now);
                warn!(kind, step = trouble.step(crashes), "{text}");
            }
        }
        self.logged.retain(|(kind, _), seen| {
            let is_over = now - *seen >= OVER_AFTER;
            if is_over {
                info!(kind, "a trouble has been over for {} s", OVER_AFTER.as_secs());
            }
            !is_over
        });
    }

    fn show(
        &self,
        commands: Option<CommandsView>,
        crash_loop: Option<CrashLoop>,
        troubles: Vec<Trouble>,
    ) {
        let has_bot = |troubles: &[Trouble]| {
            troubles.iter().all(|trouble| trouble.kind() != TroubleKind::NoBot)
        };
        let mut known = self.monitor.known();
        if has_bot(&known.troubles) != has_bot(&troubles) {
            self.timeline.push([Fact::of_the_bot(has_bot(&troubles))], UnixMillis::now());
        }
        known.commands = commands;
        known.crash_loop = crash_loop;
        known.troubles = troubles;
    }

    fn uses_gateway(&self) -> bool {
        self.backlogs.as_ref().is_some_and(Backlogs::is_serving)
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.raft.cluster_states().borrow())
    }
}

/// For how long something has been so without a break.
fn lasting(since: &mut Option<Instant>, is_so: bool, now: Instant) -> Duration {
    *since = is_so.then(|| since.unwrap_or(now));
    since.map_or(Duration::ZERO, |since| now - since)
}
