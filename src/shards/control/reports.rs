//! Collects the reports of all shards' owners, and commits them in one entry for the whole cluster.

use std::{collections::BTreeMap, time::Duration};

use tokio::{task::JoinHandle, time::Instant};

use apolo_base::model::{Checkpoint, NodeId, Sequence, ShardId};
use apolo_consensus::raft::Proposer;
use apolo_consensus::state::{Command, ShardReport, State, encode_command};

/// The most reports in one entry. Each has at most 48 bytes, so an entry stays below 128 KiB.
const ENTRY_MAX: usize = 2_048;

/// The bandwidth that reports may use on the links to all members together. A larger cluster commits its reports less
/// often, and each entry then contains more.
const BYTES_PER_SECOND: u64 = 10_000_000;

/// The least time before the next entry, while shards only move on by a few events. Each entry costs every node two
/// syncs and 8 KiB on its disk. If the leader crashes, its shards repeat the events of up to this much more time.
const QUIET_PAUSE: Duration = Duration::from_millis(700);

/// A checkpoint that has moved further than this is committed at once.
const QUIET_EVENTS_MAX: u64 = 64;

/// The reports that are not committed yet: the latest of each shard.
#[derive(Debug, Default)]
pub(super) struct PendingReports {
    waiting: BTreeMap<ShardId, ShardReport>,
    /// The last shard in the previous entry. The next entry begins after it, so that every shard has its turn.
    last: Option<ShardId>,
    /// When the next entry may be proposed.
    next: Option<Instant>,
    /// The same for an entry whose reports [may all wait](may_wait).
    next_quiet: Option<Instant>,
    /// The present proposal. There is one at a time, so if commits are slow, the next entry contains more.
    committing: Option<JoinHandle<()>>,
}

impl PendingReports {
    pub(super) fn add(&mut self, reports: Vec<ShardReport>) {
        for report in reports {
            self.waiting.insert(report.shard, report);
        }
    }

    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }

    /// Takes the reports of `node`'s shards that are not committed yet.
    pub(super) fn of(&mut self, state: &State, node: NodeId) -> Vec<ShardReport> {
        let owned = state.all_owned_by(node).map(|(shard, _)| shard);
        owned.filter_map(|shard| self.waiting.remove(&shard)).take(ENTRY_MAX).collect()
    }

    /// Proposes the waiting reports that contain something new, unless an entry is still being committed.
    pub(super) fn commit(&mut self, proposer: &Proposer, state: &State) {
        if self.committing.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let now = Instant::now();
        if self.due_at(state, now).is_none_or(|due| now < due) {
            return;
        }
        let entry = self.next_entry(state);
        if entry.is_empty() {
            return;
        }
        let command = Command::Report(entry);
        let members = proposer.raft().members().borrow().all().count();
        self.next = Some(now + report_pause(encode_command(&command).len(), members));
        self.next_quiet = self.next.max(Some(now + QUIET_PAUSE));
        let proposer = proposer.clone();
        self.committing = Some(tokio::spawn(async move {
            // If this fails, the owners report the same again.
            let _ = proposer.propose(command).await;
        }));
    }

    /// From when on the waiting reports may be proposed, if there are any.
    pub(super) fn due_at(&self, state: &State, now: Instant) -> Option<Instant> {
        let is_quiet = state.resharding().side.is_none()
            && self.waiting.values().all(|report| may_wait(state, report));
        let next = if is_quiet { self.next_quiet } else { self.next };
        (!self.waiting.is_empty()).then(|| next.unwrap_or(now))
    }

    /// The waiting reports that contain something new. If they do not fit into one entry, the shards take turns.
    fn next_entry(&mut self, state: &State) -> Vec<ShardReport> {
        self.waiting.retain(|_, report| is_news(state, report));
        let last = self.last;
        let behind = self.waiting.iter().filter(|(shard, _)| Some(**shard) > last);
        let before = self.waiting.iter().filter(|(shard, _)| Some(**shard) <= last);
        let turn = behind.chain(before).map(|(_, report)| *report);
        let entry: Vec<_> = turn.take(ENTRY_MAX).collect();
        for report in &entry {
            self.waiting.remove(&report.shard);
        }
        self.last = entry.last().map(|report| report.shard);
        entry
    }
}

/// The pause after an entry of reports with this many bytes that is sent to this many members.
#[must_use]
pub fn report_pause(bytes: usize, members: usize) -> Duration {
    let micros = (bytes as u64).saturating_mul(members as u64) * 1_000_000 / BYTES_PER_SECOND;
    Duration::from_micros(micros)
}

/// Whether the report only moves a checkpoint by a few events.
fn may_wait(state: &State, report: &ShardReport) -> bool {
    let Some(shard) = state.shard(report.shard) else { return true };
    let Checkpoint { session, sequence } = shard.checkpoint();
    let near =
        Checkpoint { session, sequence: Sequence(sequence.0.saturating_add(QUIET_EVENTS_MAX)) };
    report.health.is_none_or(|health| health == shard.health()) && report.checkpoint <= Some(near)
}

/// Whether the report would change the state. One that was sent again while its entry was being committed does not.
fn is_news(state: &State, report: &ShardReport) -> bool {
    let Some(shard) = state.shard(report.shard) else { return false };
    let further = report.checkpoint.is_some_and(|checkpoint| checkpoint > shard.checkpoint());
    let health = report.health.is_some_and(|health| health != shard.health());
    shard.epoch() == Some(report.epoch) && (further || health)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{
        ApplicationId, BootEpoch, ClusterId, LogIndex, Session, SessionId, SessionNumber,
        ShardHealth, ShardTotal,
    };
    use apolo_consensus::placement;
    use apolo_consensus::state::ClusterConfig;

    /// A state with one node that owns this many shards, each in its first session.
    fn state(shards: u32) -> State {
        let node = NodeId(1);
        let boot = BootEpoch(1);
        let total = ShardTotal::new(shards).unwrap();
        let cluster_config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
        let mut state = State::default();
        let mut index = 0;
        let mut apply = |state: &mut State, command| {
            index += 1;
            state.apply(LogIndex(index), command)
        };
        apply(&mut state, Command::Form { cluster: ClusterId(Uuid::from_u128(1)) });
        apply(&mut state, Command::StartNode { node, name: "a".into(), boot });
        apply(&mut state, Command::FixClusterConfig(cluster_config));
        while state.shards().values().any(|shard| shard.epoch().is_none()) {
            let moves = placement::assign(&state);
            apply(&mut state, Command::Assign(moves));
        }
        for shard in total.shards() {
            let epoch = state.shards()[&shard].epoch().unwrap();
            let id = SessionId("s".into());
            let resume_url = String::new();
            let session = Session { number: SessionNumber(1), id, resume_url };
            apply(&mut state, Command::StartSession { shard, epoch, session });
        }
        state
    }

    /// A report for every shard that its events are handled up to `sequence`.
    fn all_at(state: &State, sequence: u64) -> Vec<ShardReport> {
        let report = |(shard, record): (&ShardId, &apolo_consensus::state::Shard)| {
            ShardReport::new(*shard, record.epoch().unwrap())
                .at(SessionNumber(1), Sequence(sequence))
        };
        state.shards().iter().map(report).collect()
    }

    #[test]
    fn where_there_are_more_reports_than_an_entry_holds_each_shard_has_its_turn() {
        let state = state(5_000);
        let mut reports = PendingReports::default();
        let mut seen = std::collections::BTreeSet::new();
        for turn in 1..=3 {
            reports.add(all_at(&state, turn));
            let entry = reports.next_entry(&state);
            assert!(entry.len() <= ENTRY_MAX);
            seen.extend(entry.iter().map(|report| report.shard));
        }

        assert_eq!(seen.len(), 5_000);
    }

    #[test]
    fn a_report_that_changes_nothing_is_not_committed() {
        let mut state = state(4);
        let mut reports = PendingReports::default();
        let all = all_at(&state, 7);
        let applied = state.applied();
        state.apply(LogIndex(applied.0 + 1), Command::Report(all.clone()));

        reports.add(all);

        assert_eq!(reports.next_entry(&state), []);
    }

    #[test]
    fn entries_are_as_far_apart_as_their_bytes_on_all_links_take() {
        assert_eq!(report_pause(24_600, 1_000), Duration::from_millis(2_460));
        assert_eq!(report_pause(600, 3), Duration::from_micros(180));
    }

    #[test]
    fn only_small_steps_of_checkpoints_wait_for_the_quiet_pause() {
        let state = state(2);
        let now = Instant::now();
        let next_quiet = Some(now + QUIET_PAUSE);
        let due_at = |waiting: &[ShardReport]| {
            let mut reports = PendingReports { next_quiet, ..PendingReports::default() };
            reports.add(waiting.to_vec());
            reports.due_at(&state, now)
        };
        let near = all_at(&state, QUIET_EVENTS_MAX);
        let far = all_at(&state, QUIET_EVENTS_MAX + 1);
        let health = Some(ShardHealth { guild_count: 1, ..state.shards()[&ShardId(1)].health() });

        assert_eq!(due_at(&[]), None);
        assert_eq!(due_at(&near), next_quiet);
        assert_eq!(due_at(&[near[0], far[1]]), Some(now));
        assert_eq!(due_at(&[near[0], ShardReport { health, ..near[1] }]), Some(now));
    }
}
