//! Counts the bot's restarts over all its copies, and notices that it crashes at each start. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use apolo_base::model::LogIndex;
use apolo_consensus::state::State;
use apolo_consensus::state::copies::{Copies, EndKind, StartReason};
use apolo_ports::api::CrashLoop;

/// So many crashes in a row are no accident. A copy moves after as many.
const STREAK_MIN: u32 = 3;

/// A streak ends after this time without a crash. It is twice the longest pause before a restart.
const STREAK_GAP_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct CrashHistory {
    seen: Arc<Copies>,
    applied: LogIndex,
    pub(super) restarts: RestartCounts,
    /// The ends since the first state, except those with exit status 0.
    pub(super) witnessed: u32,
    streaks: BTreeMap<u32, CrashStreak>,
}

/// The crashes and failovers of each bot shard. Nodes pass them on, so they last for as long as any node runs.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct RestartCounts {
    /// No later entry of the log is counted.
    until: LogIndex,
    pub(super) counts: BTreeMap<u32, u32>,
}

#[derive(Debug)]
struct CrashStreak {
    count: u32,
    first: Instant,
    last: Instant,
    nodes: BTreeSet<String>,
    /// Whether the command was not found at the last of them.
    lacks_command: bool,
}

impl CrashHistory {
    /// Takes the next state.
    pub(super) fn observe(&mut self, state: &State, now: Instant) {
        let is_first = std::mem::replace(&mut self.applied, state.applied()) == LogIndex::default();
        self.streaks.retain(|_, streak| now - streak.last < STREAK_GAP_MAX);
        let before = std::mem::replace(&mut self.seen, Arc::clone(state.copies()));
        for (id, copy) in &state.copies().placed {
            let was = before.placed.get(id);
            let shard = copy.bot_shard.map_or(0, |bot_shard| bot_shard.index);
            let ends = copy
                .report
                .restarts
                .saturating_sub(was.map_or(0, |earlier| earlier.report.restarts));
            let restarts = ends + u32::from(was.is_none() && copy.reason == StartReason::Loss);
            if restarts > 0 {
                *self.restarts.counts.entry(shard).or_default() += restarts;
                self.restarts.until = self.applied;
            }
            let end_kind = copy.report.end_kind();
            if !is_first && end_kind != Some(EndKind::Success) {
                self.witnessed += ends;
            }
            // A node that has just started also sees ends after which the bot has worked.
            let crashes = ends.min(copy.report.ends_since_ready);
            if crashes > 0 {
                let new = CrashStreak {
                    count: 0,
                    first: now,
                    last: now,
                    nodes: BTreeSet::new(),
                    lacks_command: false,
                };
                let streak = self.streaks.entry(shard).or_insert(new);
                streak.count += crashes;
                streak.last = now;
                streak.lacks_command = end_kind == Some(EndKind::CommandNotFound);
                streak.nodes.extend(state.nodes().get(&copy.node).map(|node| node.name.clone()));
            }
        }
    }

    /// Takes another node's counts, unless they have restarts that this node is still going to see.
    pub(super) fn take(&mut self, other: RestartCounts) {
        if other.until <= self.applied {
            self.restarts.until = self.restarts.until.max(other.until);
            for (shard, count) in other.counts {
                let own = self.restarts.counts.entry(shard).or_default();
                *own = count.max(*own);
            }
        }
    }

    /// The bot shards that keep crashing, until they are ready.
    pub(super) fn crash_loop(&self, now: Instant) -> Option<CrashLoop> {
        let ready = self.seen.placed.values().filter(|copy| copy.report.is_ready);
        let ready: BTreeSet<_> =
            ready.map(|copy| copy.bot_shard.map_or(0, |bot_shard| bot_shard.index)).collect();
        let lasting = self.streaks.iter().filter(|(shard, streak)| {
            streak.count >= STREAK_MIN
                && now - streak.last < STREAK_GAP_MAX
                && !ready.contains(*shard)
        });
        let (shards, streaks): (Vec<u32>, Vec<&CrashStreak>) = lasting.unzip();
        let seconds = (now - streaks.iter().map(|streak| streak.first).min()?).as_secs().max(1);
        let is_whole_bot = shards.len() >= self.seen.wanted().count();
        let nodes: BTreeSet<_> = streaks.iter().flat_map(|streak| &streak.nodes).collect();
        Some(CrashLoop {
            bot_shards: if is_whole_bot { Vec::new() } else { shards },
            nodes: nodes.into_iter().cloned().collect(),
            crashes: streaks.iter().map(|streak| streak.count).sum(),
            seconds,
            lacks_command: streaks.iter().all(|streak| streak.lacks_command),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::state::copies::{CopyCommand, CopyReport, fixtures::Hosts};
    use apolo_ports::api::Diagnosis;

    /// Two crashes on each of two nodes, a second apart.
    fn crashed(start: Instant) -> (Hosts, CrashHistory) {
        let mut hosts = Hosts::new(0, false);
        let mut history = CrashHistory::default();
        for node in 1..=2 {
            let id = hosts.start_on(node)[0];
            let report = CopyReport { restarts: 2, ends_since_ready: 2, ..CopyReport::default() };
            hosts.change(CopyCommand::Report(id, report));
            assert_eq!(history.crash_loop(start), None);
            history.observe(&hosts.0, start + Duration::from_secs(node));
            hosts.change(CopyCommand::Ended(id));
        }
        (hosts, history)
    }

    #[test]
    fn crashes_add_up_over_copies_and_are_a_trouble_until_the_bot_is_ready() {
        let start = Instant::now();
        let (mut hosts, mut history) = crashed(start);
        let now = start + Duration::from_secs(5);
        let text = "the bot crashes at each start, on node-1 and node-2; 4 crashes in 4 s";
        assert_eq!(Diagnosis::BotCrashes(&history.crash_loop(now).unwrap()).trouble().text, text);
        assert_eq!(history.crash_loop(now + STREAK_GAP_MAX), None);

        let id = hosts.start_on(3)[0];
        hosts.change(CopyCommand::Report(id, CopyReport { is_ready: true, ..Default::default() }));
        history.observe(&hosts.0, now);

        assert_eq!((history.crash_loop(now), history.restarts.counts[&0]), (None, 4));
    }

    #[test]
    fn a_command_that_is_not_found_needs_a_restart_and_no_fix_of_the_code() {
        let mut hosts = Hosts::new(0, false);
        let mut history = CrashHistory::default();
        let now = Instant::now();
        let id = hosts.start_on(1)[0];
        let last_end = Some("exit status: 127".to_owned());
        let report = CopyReport { restarts: 3, ends_since_ready: 3, last_end, is_ready: false };
        hosts.change(CopyCommand::Report(id, report));

        history.observe(&hosts.0, now);

        let crashes = history.crash_loop(now).unwrap();
        let step = Diagnosis::BotCrashes(&crashes).trouble().step(Some(&crashes)).unwrap();
        assert!(step.contains("old PATH") && !step.contains("Fix the code"), "{step}");
    }

    #[test]
    fn neither_a_crash_before_the_nodes_start_nor_exit_status_0_is_witnessed() {
        let mut hosts = Hosts::new(0, false);
        let mut history = CrashHistory::default();
        let id = hosts.start_on(1)[0];

        let witnessed = [(1, 1), (2, 0), (3, 1)].map(|(restarts, status)| {
            let last_end = Some(format!("exit status: {status}"));
            hosts.change(CopyCommand::Report(
                id,
                CopyReport { restarts, last_end, ..Default::default() },
            ));
            history.observe(&hosts.0, Instant::now());
            history.witnessed
        });

        assert_eq!(witnessed, [0, 0, 1]);
    }

    #[test]
    fn a_new_node_takes_the_counts_only_after_it_has_caught_up() {
        let counts = RestartCounts { until: LogIndex(9), counts: BTreeMap::from([(0, 4)]) };
        let taken = [8, 9].map(|applied| {
            let mut new = CrashHistory { applied: LogIndex(applied), ..CrashHistory::default() };
            new.take(counts.clone());
            new.restarts.counts.get(&0).copied()
        });

        assert_eq!(taken, [None, Some(4)]);
    }
}
