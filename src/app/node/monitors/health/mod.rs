//! Finds out what the bot's users get, and which node is the cause if that is too little.
//!
//! Once a second, voters ask all nodes, and the others ask the voters (`rounds`, `wire`). A node passes on what it has
//! heard, so one broken link hides nothing. No leader and no disk take part. `commands`, `bot_shards` and `troubles` judge
//! the result, `misses` explains missed commands, `crashes` counts the bot's restarts, and `delays` measures this process.
//! This informs people, and fails no probe. It moves nothing, but the deadline of a bot's start uses two of the signs.

mod absence;
mod bot_shards;
mod commands;
mod crashes;
mod delays;
mod folders;
mod losses;
mod misses;
mod rounds;
mod shards;
mod troubles;
mod usual;
mod wire;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use metrics::gauge;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::groups::OwnGroups;
use crate::app::node::{
    KILLED_IN_DEPLOY, admin::findings, copy_signs::CopySigns, own_deploys::OwnDeploys,
    rest::RestService, start::member::ClusterMember,
};
use apolo_base::model::{BotShard, NodeId, SkippedEvent, Unpoisoned as _, whole_millis};
use apolo_consensus::placement::HostNews;
use apolo_consensus::raft::Beat;
use apolo_consensus::state::State;
use apolo_consensus::store::Pulse;
use apolo_discord::gateway::Interactions;
use apolo_ports::api::{
    BotShardFigures, BotShardRow, CommandsView, CopiesView, CopyStatus, CrashLoop, Diagnosis,
    StatusView, Trouble, TroubleKind,
};
use apolo_ports::consumer::{Consumers, GROUP_DEFAULT};
use apolo_ports::proxy::{BotShardCounters, BotShardCounts, SupervisedConnections};
use apolo_shards::agent::ShardRegistry;
use delays::{CALM_TICK, Delays};
use troubles::{BOT_SILENT_FROM_MS, ObservedNode, SILENT_FROM, SilentCopies};
use wire::{EndedAbsence, NodeSigns};

pub(in crate::app::node) use wire::{HealthCursor, HealthReport, WebhookSign};

/// How often the bot's name is read, while it is unknown and afterwards.
const NAME_EVERY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// What this node knows about the cluster's health. Clones share it.
#[derive(Clone, Debug)]
pub(in crate::app::node) struct HealthMonitor {
    me: NodeId,
    pulse: Pulse,
    boot: u64,
    renews_sessions: bool,
    interactions: Interactions,
    counters: BotShardCounters,
    groups: OwnGroups,
    connections: SupervisedConnections,
    copies: CopySigns,
    registry: ShardRegistry,
    known: Arc<Mutex<KnownHealth>>,
}

#[derive(Debug, Default)]
struct KnownHealth {
    absence: absence::BotAbsence,
    doubted: absence::DoubtedClaims,
    crashes: crashes::CrashHistory,
    delays: Delays,
    failing_shards: shards::FailingShards,
    /// The last signs of the other nodes, and when they were measured.
    heard: BTreeMap<NodeId, (Instant, NodeSigns)>,
    bot_name: Option<String>,
    bot_start: Option<Duration>,
    commands: Option<CommandsView>,
    /// By the number of the bot shard.
    figures: BTreeMap<u32, BotShardFigures>,
    silent_copies: SilentCopies,
    crash_loop: Option<CrashLoop>,
    troubles: Vec<Trouble>,
    /// Since when the bot has had no process, or too few shards.
    unserved_since: Option<Instant>,
    webhook: Option<WebhookSign>,
    /// The events that this node has just dropped, because the bot has crashed on them.
    skipped: Vec<SkippedEvent>,
}

impl HealthMonitor {
    pub(in crate::app::node) fn new(
        member: &ClusterMember,
        rest: &RestService,
        groups: OwnGroups,
        connections: SupervisedConnections,
        copies: CopySigns,
        registry: ShardRegistry,
        renews_sessions: bool,
    ) -> Self {
        let me = member.me;
        let pulse = member.raft.pulse();
        let boot = member.boot.0;
        Self {
            me,
            pulse,
            boot,
            renews_sessions,
            interactions: rest.interactions.clone(),
            counters: rest.counters.clone(),
            groups,
            connections,
            copies,
            registry,
            known: Arc::default(),
        }
    }

    /// Adds the findings of the last round to a view.
    pub(in crate::app::node) fn add_to(&self, view: StatusView, state: &State) -> StatusView {
        let known = self.known();
        let bot_name = known.bot_name.clone();
        let mut troubles = known.troubles.clone();
        // The last round may be a second older than the rest of the view.
        let is_connected = known.doubted.has_process(&absence::claim_statuses(state));
        troubles.retain(|trouble| !is_connected || trouble.kind() != TroubleKind::NoBot);
        let dropped_lines = apolo_base::telemetry::dropped_log_lines();
        if dropped_lines > 0 {
            troubles.push(Diagnosis::Log { dropped_lines }.trouble());
        }
        let unserved_ms =
            Some(known.unserved_since.map_or(0, |since| whole_millis(since.elapsed())));
        StatusView { bot_name, commands: known.commands, troubles, unserved_ms, ..view }
    }

    /// Adds what the nodes have measured.
    pub(in crate::app::node) fn add_to_copies(&self, copies: &mut CopiesView, state: &State) {
        let own = self.copies.usages();
        let known = self.known();
        let deploys = self.own_deploys();
        for row in &mut copies.rows {
            let age = deploys.since_crash(row.bot_shard.unwrap_or_default(), Instant::now());
            row.crashed_ms_ago = age.map(whole_millis);
        }
        copies.crash_loop.clone_from(&known.crash_loop);
        copies.last_away_ms = known.absence.last_known().map(|(_, span)| whole_millis(span));
        copies.back_for_ms = known.absence.last_known().map(|(at, _)| whole_millis(at.elapsed()));
        for row in &mut copies.rows {
            let count = known.crashes.restarts.counts.get(&row.bot_shard.unwrap_or_default());
            row.silent = row.status == CopyStatus::Ready
                && known.silent_copies.has(&row.node, row.bot_shard);
            row.bot_restarts = count.map_or(row.restarts, |count| row.restarts.max(*count));
        }
        let fresh = known.heard.iter().filter(|(_, (at, _))| at.elapsed() < SILENT_FROM);
        let killed = fresh.clone().filter(|(_, (_, signs))| signs.killed_in_deploy);
        let mut killed: Vec<_> = killed.map(|(id, _)| id).collect();
        if self.copies.was_killed_in_deploy() {
            killed.push(&self.me);
        }
        for node in killed.into_iter().filter_map(|id| state.nodes().get(id)) {
            copies
                .warnings
                .push(format!("in the last deploy on {}, {KILLED_IN_DEPLOY}", node.name));
        }
        let ends = fresh.clone().map(|(id, (_, signs))| (id, signs.bot_ended_late));
        for (id, is_late) in ends.chain([(&self.me, self.copies.has_ended_late())]) {
            if is_late && let Some(node) = state.nodes().get(id) {
                copies.warnings.push(format!(
                    "at its last stop on {}, the bot did not end in time and was ended by force, so it may not have saved: let it exit at its signal, or raise --stop-timeout",
                    node.name
                ));
            }
        }
        for (id, usages) in
            fresh.map(|(id, (_, signs))| (id, &signs.copies)).chain([(&self.me, &own)])
        {
            let name = state.nodes().get(id).map(|node| &node.name);
            for row in copies.rows.iter_mut().filter(|row| Some(&row.node) == name) {
                row.usage = usages
                    .iter()
                    .rfind(|usage| usage.0 == row.bot_shard)
                    .map(|usage| usage.1.clone());
                let warning = row.usage.as_ref().and_then(|usage| usage.warning.as_ref());
                copies.warnings.extend(warning.map(|warning| format!("{} {warning}", row.name())));
            }
        }
        let folder_of = |id| match known.heard.get(&id) {
            Some((at, signs)) if at.elapsed() < SILENT_FROM => signs.folder,
            None if id == self.me => self.copies.folder(),
            _ => None,
        };
        let hosts =
            state.staying_hosts().filter_map(|(id, host)| Some((&*host.name, folder_of(id)?)));
        folders::add_to(copies, &hosts.collect(), findings::sources_differ(state));
    }

    /// Adds the figures of the last round.
    pub(in crate::app::node) fn add_to_bot_shards(&self, rows: &mut [BotShardRow]) {
        let known = self.known();
        for row in rows {
            row.figures = known.figures.get(&row.bot_shard).copied();
        }
    }

    /// What this node has written to the bot shards whose entry node it is.
    pub(in crate::app::node) fn own_counts(&self) -> Vec<(BotShard, BotShardCounts)> {
        self.counters.counts()
    }

    /// The deploys of this node's copies.
    pub(in crate::app::node) fn own_deploys(&self) -> OwnDeploys {
        self.copies.deploys()
    }

    /// The answer to another node.
    pub(in crate::app::node) fn report(&self, after: HealthCursor) -> HealthReport {
        let now = Instant::now();
        let revision = if after.boot == self.boot { after.revision } else { 0 };
        let (interactions, revision) = self.interactions.table().rows_after(revision, now);
        let own = (self.me, 0, self.own_signs(now));
        let known = self.known();
        let others = known
            .heard
            .iter()
            .map(|(id, (at, signs))| (*id, whole_millis(now - *at), signs.clone()));
        HealthReport {
            cursor: HealthCursor { boot: self.boot, revision },
            interactions,
            nodes: others.chain([own]).collect(),
            bot_name: known.bot_name.clone(),
            restarts: Some(known.crashes.restarts.clone())
                .filter(|restarts| !restarts.counts.is_empty()),
            absence: known.absence.last.map(|(ended, lasted)| EndedAbsence {
                lasted_ms: whole_millis(lasted),
                back_for_ms: whole_millis(now - ended),
            }),
        }
    }

    /// Passes on how long the bot's last start took, and returns what all nodes say about its starts.
    pub(in crate::app::node) fn exchange(&self, bot_start: Option<Duration>) -> HostNews {
        let now = Instant::now();
        let own = self.connections.awaits_discord(now).then_some(self.me);
        let mut have_repeats = BTreeSet::new();
        if self.connections.has_repeats(now) {
            have_repeats.insert(self.me);
        }
        let replacing = self.replacing(now);
        let mut known = self.known();
        known.bot_start = bot_start;
        let fresh = || known.heard.iter().filter(|(_, (at, _))| now - *at < SILENT_FROM);
        let waiting = fresh().filter(|(_, (_, signs))| signs.bot_awaits_discord);
        let starts = fresh().filter_map(|(_, (_, signs))| signs.bot_start_ms);
        have_repeats
            .extend(fresh().filter(|(_, (_, signs))| signs.bot_has_repeats).map(|(id, _)| *id));
        HostNews {
            replacing,
            have_repeats,
            await_discord: waiting.map(|(id, _)| *id).chain(own).collect(),
            last_start: starts.max().map(Duration::from_millis),
        }
    }

    /// The bot shards whose process any node replaces on request.
    fn replacing(&self, now: Instant) -> BTreeSet<Option<u32>> {
        let mut replacing = BTreeSet::from_iter(self.own_deploys().replacing(now));
        for (heard_at, signs) in self.known().heard.values() {
            if now - *heard_at < SILENT_FROM {
                replacing.extend(&signs.replacing);
            }
        }
        replacing
    }

    /// Passes on the state of this node's webhook, and returns the names of the other nodes that have one.
    pub(in crate::app::node) fn exchange_webhooks(
        &self,
        own: WebhookSign,
        state: &State,
    ) -> Vec<String> {
        let mut known = self.known();
        known.webhook = Some(own);
        let others = known.heard.iter().filter(|(_, (_, signs))| signs.webhook.is_some());
        others.filter_map(|(id, _)| Some(state.nodes().get(id)?.name.clone())).collect()
    }

    /// How often the bot has crashed on any node since this one has started.
    pub(in crate::app::node) fn crashes(&self) -> u32 {
        self.known().crashes.witnessed
    }

    /// The events that any node has just dropped, because the bot has crashed on them.
    pub(in crate::app::node) fn skipped_events(&self) -> Vec<SkippedEvent> {
        let known = self.known();
        let fresh = known.heard.values().filter(|(at, _)| at.elapsed() < SILENT_FROM);
        fresh.flat_map(|(_, signs)| &signs.skipped).chain(&known.skipped).cloned().collect()
    }

    /// Of how many other nodes this one has heard.
    pub(in crate::app::node) fn node_count(&self) -> usize {
        self.known().heard.len()
    }

    /// Measures this process, and reads the bot's name. This belongs on the threads that carry the events.
    async fn measure(self, beat: Beat) {
        tokio::select! {
            biased;
            () = self.measure_delays(beat) => {}
            () = self.follow_name() => {}
        }
    }

    async fn measure_delays(&self, beat: Beat) {
        loop {
            let due = self.known().delays.tick(Instant::now(), beat.next(CALM_TICK));
            sleep_until(due).await;
        }
    }

    async fn follow_name(&self) {
        loop {
            let name = bot_name(&self.registry).await;
            let pause = if name.is_some() { NAME_EVERY.1 } else { NAME_EVERY.0 };
            if name.is_some() {
                self.known().bot_name = name;
            }
            sleep(pause).await;
        }
    }

    /// Takes the answer to a request that was sent at `asked`. Ages count from then, so that news never gets younger by
    /// going round.
    fn take(&self, report: HealthReport, asked: Instant) {
        self.interactions.table().take_rows(&report.interactions, asked);
        let mut known = self.known();
        known.bot_name = known.bot_name.take().or(report.bot_name);
        known.crashes.take(report.restarts.unwrap_or_default());
        if let Some(EndedAbsence { lasted_ms, back_for_ms }) = report.absence
            && let Some(ended) = asked.checked_sub(Duration::from_millis(back_for_ms))
        {
            known.absence.hear(ended, Duration::from_millis(lasted_ms));
        }
        for (node, age_ms, signs) in report.nodes {
            let Some(at) = asked.checked_sub(Duration::from_millis(age_ms)) else { continue };
            if node != self.me && known.heard.get(&node).is_none_or(|(last, _)| *last < at) {
                known.heard.insert(node, (at, signs));
            }
        }
    }

    fn own_signs(&self, now: Instant) -> NodeSigns {
        let groups = self.groups.0.iter().flat_map(Consumers::groups);
        let groups: Vec<_> =
            groups.filter(|group| group.required || group.name == GROUP_DEFAULT).collect();
        let losses = losses::recent(self.registry.losses(), now);
        let known = self.known();
        NodeSigns {
            losses,
            renews_sessions: self.renews_sessions,
            paused_ms: known.delays.paused_ms(now),
            starved_percent: known.delays.starved_percent(),
            has_bot: self.groups.0.is_none() || groups.iter().any(|group| group.consumers > 0),
            awaits_bot: groups.iter().any(|group| group.absent_ms.is_some()),
            bot_silent_ms: self.connections.longest_silence(now).map(whole_millis),
            bot_ignores_pings: self.connections.has_ignored_pings(),
            silent_bot_shards: self
                .connections
                .silent_bot_shards(Duration::from_millis(BOT_SILENT_FROM_MS), now),
            counts: self.own_counts(),
            bot_awaits_discord: self.connections.awaits_discord(now),
            bot_has_repeats: self.connections.has_repeats(now),
            withholds_ready: self.connections.withholds_ready(now),
            has_displaced_bot: self.connections.has_displaced(),
            has_slow_client: self.connections.has_overflowed(now),
            withheld_commands: self.connections.withheld_commands(now),
            bot_bypasses_api: self.connections.has_api_bypass(),
            bot_uses_api: self.connections.has_api_user(),
            bot_start_ms: known.bot_start.map(whole_millis),
            copies: self.copies.usages(),
            replacing: self.own_deploys().replacing(now),
            bot_ended_late: self.copies.has_ended_late(),
            killed_in_deploy: self.copies.was_killed_in_deploy(),
            shard_failure: known.failing_shards.reason.clone(),
            webhook: known.webhook.clone(),
            skipped: known.skipped.clone(),
            folder: self.copies.folder(),
            ..NodeSigns::of_the_disk(&self.pulse)
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownHealth> {
        self.known.lock().unpoisoned()
    }
}

/// The troubles of a node that is still starting. It knows only its own disk.
pub(in crate::app::node) fn troubles_at_start(name: &str, pulse: &Pulse) -> Vec<Trouble> {
    let signs = NodeSigns::of_the_disk(pulse);
    ObservedNode { name: name.to_owned(), signs, ..ObservedNode::default() }.troubles()
}

/// The bot's name in the READY of one of this node's shards.
pub(in crate::app::node) async fn bot_name(registry: &ShardRegistry) -> Option<String> {
    let guilds = registry.shards().into_iter().find_map(|shard| registry.guilds(shard.shard))?;
    let ready: Value = serde_json::from_str(&guilds.ready().await?).ok()?;
    ready["user"]["username"].as_str().map(str::to_owned)
}

/// Sets the gauges of the cluster's health. Their series come and go, so they must not outlast the scrape.
pub(in crate::app::node) fn publish(view: &StatusView) {
    for trouble in &view.troubles {
        let peer = trouble.node.clone().unwrap_or_default();
        gauge!("apolo_trouble", "kind" => trouble.kind.clone(), "peer" => peer).set(1.0);
    }
    let Some(commands) = view.commands else { return };
    let outcomes = [
        ("in_time", commands.in_time),
        ("undelivered", commands.undelivered),
        ("unanswered", commands.unanswered),
        ("late", commands.late),
        ("failed", commands.failed),
    ];
    for (outcome, count) in outcomes {
        gauge!("apolo_commands", "outcome" => outcome).set(count);
    }
    if commands.received > 0 {
        let share = f64::from(commands.in_time) / f64::from(commands.received);
        gauge!("apolo_commands_in_time_ratio").set(share);
    }
    for (part, times) in commands.parts() {
        let Some(times) = times else { continue };
        for (percentile, ms) in [("50", times.median_ms), ("95", times.p95_ms)] {
            gauge!("apolo_command_seconds", "part" => part, "percentile" => percentile)
                .set(f64::from(ms) / 1_000.0);
        }
    }
}
