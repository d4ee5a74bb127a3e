//! Guild counts of a shard that are not committed yet. Pure.

use std::collections::{BTreeMap, VecDeque};

use super::live_guild_counts::GuildCountChange;
use apolo_base::model::{Checkpoint, Epoch, GuildId, Sequence, SessionNumber, ShardId};
use apolo_consensus::state::{GuildCountReport, GuildCounts, GuildSize, Shard};

/// The most guilds in one log entry. Each takes up to 16 bytes, so an entry stays below 128 KiB.
const ENTRY_GUILDS_MAX: usize = 7_000;

/// The size of a report without its guilds, expressed in guilds.
const REPORT_WEIGHS: usize = 4;

/// The most guilds in one report.
const PART_MAX: usize = ENTRY_GUILDS_MAX - REPORT_WEIGHS;

/// How many changes are listed one by one. More wait only while commits stall, and share the last place.
const SEQUENCES_MAX: usize = 8_192;

/// The changes of one session that are not committed yet.
///
/// The checkpoint must not pass them, because a RESUME after them would never bring them again.
#[derive(Debug, Default)]
pub(crate) struct UncommittedGuildCounts {
    session: SessionNumber,
    /// The sequence of READY, until it is committed.
    whole: Option<Sequence>,
    /// The last change of each guild.
    changes: BTreeMap<GuildId, PendingCount>,
    /// The sequences of all changes, in order: the first and the last one in each place.
    sequences: VecDeque<(Sequence, Sequence)>,
}

#[derive(Clone, Copy, Debug)]
struct PendingCount {
    at: Sequence,
    /// `None` for a guild that the bot has left.
    size: Option<GuildSize>,
}

impl UncommittedGuildCounts {
    /// Notes how an event of `session` changed the counts.
    pub(crate) fn note(&mut self, session: SessionNumber, at: Sequence, counted: GuildCountChange) {
        if session != self.session {
            *self = Self { session, ..Self::default() };
        }
        match self.sequences.get_mut(SEQUENCES_MAX - 1) {
            Some((_, last)) => *last = at,
            None => self.sequences.push_back((at, at)),
        }
        match counted {
            GuildCountChange::All(guilds) => {
                self.whole = Some(at);
                let changes = guilds.into_iter().map(|size| (size.guild, Some(size)));
                self.changes =
                    changes.map(|(guild, size)| (guild, PendingCount { at, size })).collect();
            }
            GuildCountChange::Here(size) => {
                self.changes.insert(size.guild, PendingCount { at, size: Some(size) });
            }
            GuildCountChange::Gone(guild) => {
                self.changes.insert(guild, PendingCount { at, size: None });
            }
        }
    }

    /// Removes the changes that are committed, or that can't be committed any more because their session is gone.
    pub(in crate::agent) fn forget_the_settled(
        &mut self,
        shard: &Shard,
        committed_counts: Option<&GuildCounts>,
    ) {
        let last = shard.checkpoint().session;
        if last > self.session || (last == self.session && shard.session().is_none()) {
            *self = Self { session: self.session, ..Self::default() };
        }
        let Some(counted) = self.known(committed_counts) else { return };
        while self.sequences.front().is_some_and(|(_, last)| *last <= counted.sequence) {
            self.sequences.pop_front();
        }
        if let Some((first, _)) = self.sequences.front_mut() {
            *first = counted.sequence.next().max(*first);
        }
        self.changes.retain(|_, change| change.at > counted.sequence);
        self.whole.take_if(|at| *at <= counted.sequence);
    }

    /// How far the checkpoint may be committed now, if events up to `handled` have been handled.
    pub(in crate::agent) fn covered(&self, session: SessionNumber, handled: Sequence) -> Sequence {
        match self.sequences.front() {
            Some((first, _)) if session == self.session => {
                handled.min(Sequence(first.0.saturating_sub(1)))
            }
            _ => handled,
        }
    }

    /// Returns reports of all changes. They must be committed in this order. `committed_counts` are the counts that the
    /// cluster knows.
    pub(in crate::agent) fn reports(
        &self,
        shard: ShardId,
        epoch: Epoch,
        committed_counts: Option<&GuildCounts>,
    ) -> Vec<GuildCountReport> {
        let Some((_, last)) = self.sequences.back() else { return Vec::new() };
        let known = self.known(committed_counts);
        let session = self.session;
        let before = known.unwrap_or_else(|| Checkpoint { session, sequence: Sequence::default() });
        let changes: Vec<_> = self.changes.iter().collect();
        // There is at least one part, because a READY without guilds must be reported too.
        let parts = changes.len().div_ceil(PART_MAX).max(1);
        // A new owner could count the replayed events after the first part twice. After a READY this does no harm,
        // because all guilds are counted again. Otherwise it takes thousands of joins and leaves without a commit.
        let mut reports: Vec<_> = (0..parts)
            .map(|n| {
                let part = changes.iter().skip(n * PART_MAX).take(PART_MAX);
                GuildCountReport {
                    shard,
                    epoch,
                    // The counts only take effect with the last part.
                    counted: before,
                    // If the first part is sent again, it must not undo what the session has reported since.
                    whole: n == 0 && self.whole.is_some() && known.is_none(),
                    here: part.clone().filter_map(|(_, change)| change.size).collect(),
                    gone: part
                        .filter(|(_, change)| change.size.is_none())
                        .map(|(guild, _)| **guild)
                        .collect(),
                }
            })
            .collect();
        if let Some(end) = reports.last_mut() {
            end.counted = Checkpoint { session, sequence: *last };
        }
        reports
    }

    /// How far the cluster has counted in this session.
    fn known(&self, committed_counts: Option<&GuildCounts>) -> Option<Checkpoint> {
        committed_counts.map(GuildCounts::counted).filter(|counted| counted.session == self.session)
    }
}

/// Splits the reports into log entries of limited size, in the same order.
pub(in crate::agent) fn entries(reports: Vec<GuildCountReport>) -> Vec<Vec<GuildCountReport>> {
    let mut entries: Vec<Vec<GuildCountReport>> = Vec::new();
    let mut weight = 0;
    for report in reports {
        let more = report.here.len() + report.gone.len() + REPORT_WEIGHS;
        match entries.last_mut() {
            Some(entry) if weight + more <= ENTRY_GUILDS_MAX => {
                weight += more;
                entry.push(report);
            }
            _ => {
                weight = more;
                entries.push(vec![report]);
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use apolo_base::model::{ApplicationId, BootEpoch, ClusterId, LogIndex, NodeId};
    use apolo_base::model::{Session, SessionId, ShardTotal};
    use apolo_consensus::state::{ClusterConfig, Command, Outcome, ShardMove, State};

    const SHARD: ShardId = ShardId(0);

    /// A cluster with one shard, which is in session 1.
    struct Known {
        state: State,
        index: u64,
    }

    impl Known {
        fn new() -> Self {
            let mut known = Self { state: State::default(), index: 0 };
            let node = NodeId(1);
            let boot = BootEpoch(1);
            let cluster_config =
                ClusterConfig { application: ApplicationId(1), total: ShardTotal::ONE, intents: 0 };
            known.apply(Command::Form { cluster: ClusterId(uuid::Uuid::from_u128(1)) });
            known.apply(Command::StartNode { node, name: String::new(), boot });
            known.apply(Command::FixClusterConfig(cluster_config));
            known.apply(Command::Assign(vec![ShardMove { shard: SHARD, from: None, to: node }]));
            known.start_session(1);
            known
        }

        fn apply(&mut self, command: Command) -> Outcome {
            self.index += 1;
            self.state.apply(LogIndex(self.index), command)
        }

        fn shard(&self) -> &Shard {
            &self.state.shards()[&SHARD]
        }

        fn start_session(&mut self, number: u64) {
            let id = SessionId("s".into());
            let resume_url = String::new();
            let session = Session { number: SessionNumber(number), id, resume_url };
            let epoch = self.shard().epoch().unwrap();
            self.apply(Command::StartSession { shard: SHARD, epoch, session });
        }

        fn committed_counts(&self) -> Option<&GuildCounts> {
            self.state.guild_counts().get(&SHARD)
        }

        fn guilds(&self) -> Vec<GuildSize> {
            self.committed_counts()
                .map(|committed_counts| committed_counts.guilds().to_vec())
                .unwrap_or_default()
        }

        fn entries(&self, uncommitted: &UncommittedGuildCounts) -> Vec<Vec<GuildCountReport>> {
            entries(uncommitted.reports(
                SHARD,
                self.shard().epoch().unwrap(),
                self.committed_counts(),
            ))
        }

        /// Commits all changes in `uncommitted`.
        fn take(&mut self, uncommitted: &mut UncommittedGuildCounts) {
            for entry in self.entries(uncommitted) {
                assert_eq!(self.apply(Command::CountGuilds(entry)), Outcome::Applied);
            }
            uncommitted.forget_the_settled(self.shard(), self.committed_counts());
        }
    }

    fn size(guild: u64, members: u32) -> GuildSize {
        GuildSize { guild: GuildId(guild), members: Some(members) }
    }

    fn note(uncommitted: &mut UncommittedGuildCounts, at: u64, counted: GuildCountChange) {
        uncommitted.note(SessionNumber(1), Sequence(at), counted);
    }

    fn covered(uncommitted: &UncommittedGuildCounts, handled: u64) -> u64 {
        uncommitted.covered(SessionNumber(1), Sequence(handled)).0
    }

    #[test]
    fn a_checkpoint_waits_for_the_first_change_that_is_not_committed() {
        let mut known = Known::new();
        let mut uncommitted = UncommittedGuildCounts::default();
        note(&mut uncommitted, 1, GuildCountChange::All(vec![size(1, 10), size(2, 20)]));
        assert_eq!(covered(&uncommitted, 40), 0);
        known.take(&mut uncommitted);
        assert_eq!(covered(&uncommitted, 40), 40);

        note(&mut uncommitted, 50, GuildCountChange::Here(size(1, 11)));
        let before = known.entries(&uncommitted);
        note(&mut uncommitted, 60, GuildCountChange::Here(size(1, 12)));
        known.apply(Command::CountGuilds(before[0].clone()));
        uncommitted.forget_the_settled(known.shard(), known.committed_counts());

        assert_eq!(known.guilds(), [size(1, 11), size(2, 20)]);
        assert_eq!((covered(&uncommitted, 49), covered(&uncommitted, 70)), (49, 59));
        known.take(&mut uncommitted);
        assert_eq!(covered(&uncommitted, 70), 70);
    }

    #[test]
    fn a_session_without_guilds_has_them_gone() {
        let mut known = Known::new();
        let mut uncommitted = UncommittedGuildCounts::default();
        note(&mut uncommitted, 1, GuildCountChange::All(vec![size(1, 10)]));
        known.take(&mut uncommitted);
        known.start_session(2);

        uncommitted.note(SessionNumber(2), Sequence(1), GuildCountChange::All(vec![]));
        known.take(&mut uncommitted);

        assert_eq!(known.guilds(), []);
        assert!(uncommitted.sequences.is_empty());
    }

    #[test]
    fn a_session_that_is_gone_keeps_nothing_waiting() {
        let mut known = Known::new();
        let mut uncommitted = UncommittedGuildCounts::default();
        note(&mut uncommitted, 1, GuildCountChange::All(vec![size(1, 10)]));
        let epoch = known.shard().epoch().unwrap();
        known.apply(Command::LoseSession { shard: SHARD, epoch, session: SessionNumber(1) });

        uncommitted.forget_the_settled(known.shard(), known.committed_counts());

        assert!(uncommitted.reports(SHARD, epoch, None).is_empty());
    }

    #[test]
    fn a_session_that_the_state_at_hand_does_not_show_yet_is_not_forgotten() {
        let known = Known::new();
        let mut uncommitted = UncommittedGuildCounts::default();
        uncommitted.note(SessionNumber(2), Sequence(1), GuildCountChange::All(vec![size(1, 10)]));

        uncommitted.forget_the_settled(known.shard(), known.committed_counts());

        assert_eq!(uncommitted.sequences, [(Sequence(1), Sequence(1))]);
    }

    #[test]
    fn a_large_shard_comes_in_parts_none_of_which_counts_before_the_last() {
        let mut known = Known::new();
        let mut uncommitted = UncommittedGuildCounts::default();
        let guilds: Vec<_> = (0..16_000).map(|guild| size(guild, 5)).collect();
        note(&mut uncommitted, 1, GuildCountChange::All(guilds.clone()));

        let entries = known.entries(&uncommitted);
        assert_eq!(entries.len(), 3);
        known.apply(Command::CountGuilds(entries[0].clone()));
        uncommitted.forget_the_settled(known.shard(), known.committed_counts());
        assert_eq!(covered(&uncommitted, 9), 0);
        // A guild of the first part changes, so everything is proposed again.
        note(&mut uncommitted, 2, GuildCountChange::Here(size(3, 6)));
        assert_eq!(known.apply(Command::CountGuilds(entries[0].clone())), Outcome::Stale);
        known.take(&mut uncommitted);

        assert_eq!(covered(&uncommitted, 9), 9);
        assert_eq!(known.guilds().len(), guilds.len());
        assert_eq!(known.guilds()[3], size(3, 6));
    }

    #[test]
    fn no_entry_is_too_long() {
        let mut uncommitted = UncommittedGuildCounts::default();
        let longest = (u64::MAX - 40_000)..u64::MAX;
        note(
            &mut uncommitted,
            1,
            GuildCountChange::All(longest.map(|id| size(id, u32::MAX)).collect()),
        );
        let mut small = UncommittedGuildCounts::default();
        note(&mut small, u64::MAX, GuildCountChange::Here(size(1, 1)));
        let epoch = Epoch { generation: u32::MAX, index: LogIndex(u64::MAX) };
        let mut reports = uncommitted.reports(ShardId(u32::MAX), epoch, None);
        reports.extend((0..16_384).flat_map(|_| small.reports(ShardId(u32::MAX), epoch, None)));

        for entry in entries(reports) {
            let bytes = apolo_consensus::state::encode_command(&Command::CountGuilds(entry)).len();
            assert!(bytes <= 128 * 1024, "{bytes}");
        }
    }

    proptest! {
        /// Even if reports are proposed twice or only in part, the committed counts are right in the end.
        #[test]
        fn the_cluster_ends_up_with_what_was_counted(
            steps in vec((0_u8..5, 1_u64..6, 1_u32..9), 1..60)
        ) {
            let mut known = Known::new();
            let mut uncommitted = UncommittedGuildCounts::default();
            let mut truth = BTreeMap::from([(GuildId(1), size(1, 1)), (GuildId(2), size(2, 2))]);
            note(&mut uncommitted, 1, GuildCountChange::All(truth.values().copied().collect()));
            let mut proposed = Vec::new();
            for (at, (step, guild, members)) in (2..).zip(steps) {
                match step {
                    0 => {
                        truth.insert(GuildId(guild), size(guild, members));
                        note(&mut uncommitted, at, GuildCountChange::Here(size(guild, members)));
                    }
                    1 => {
                        truth.remove(&GuildId(guild));
                        note(&mut uncommitted, at, GuildCountChange::Gone(GuildId(guild)));
                    }
                    2 => proposed.extend(known.entries(&uncommitted)),
                    3 if !proposed.is_empty() => {
                        let late = proposed[usize::try_from(guild).unwrap() % proposed.len()].clone();
                        known.apply(Command::CountGuilds(late));
                    }
                    _ => uncommitted.forget_the_settled(known.shard(), known.committed_counts()),
                }
            }
            uncommitted.forget_the_settled(known.shard(), known.committed_counts());
            known.take(&mut uncommitted);
            prop_assert_eq!(known.guilds(), truth.into_values().collect::<Vec<_>>());
            prop_assert!(uncommitted.sequences.is_empty());
        }
    }

    #[test]
    fn a_long_stall_takes_bounded_memory_and_lets_no_checkpoint_pass_a_change() {
        let mut known = Known::new();
        let mut uncommitted = UncommittedGuildCounts::default();
        note(&mut uncommitted, 1, GuildCountChange::All(vec![size(1, 10)]));
        (2..=10_000).for_each(|at| note(&mut uncommitted, at, GuildCountChange::Here(size(1, 11))));
        let before = known.entries(&uncommitted);
        (10_001..20_000)
            .for_each(|at| note(&mut uncommitted, at, GuildCountChange::Here(size(at, 1))));
        assert_eq!(uncommitted.sequences.len(), SEQUENCES_MAX);

        known.apply(Command::CountGuilds(before[0].clone()));
        uncommitted.forget_the_settled(known.shard(), known.committed_counts());

        assert_eq!(covered(&uncommitted, 30_000), 10_000);
        known.take(&mut uncommitted);
        assert_eq!((covered(&uncommitted, 30_000), known.guilds().len()), (30_000, 10_000));
    }
}
