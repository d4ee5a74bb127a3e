//! Tests of the guild counts of a shard.

use super::*;

pub(super) fn size(guild: u64, members: impl Into<Option<u32>>) -> GuildSize {
    GuildSize { guild: GuildId(guild), members: members.into() }
}

/// The first report of a session, with three guilds. One of them is unavailable.
pub(super) fn report(shard: ShardId, epoch: Epoch, counted: (u64, u64)) -> GuildCountReport {
    let counted = Checkpoint { session: SessionNumber(counted.0), sequence: Sequence(counted.1) };
    let here = vec![size(300, 20), size(1 << 60, None), size(200, 25_000_000)];
    GuildCountReport { shard, epoch, counted, whole: true, here, gone: vec![GuildId(100)] }
}

impl Log {
    fn counted_guilds(&self) -> Vec<(u64, Option<u32>)> {
        let counts = self.state.guild_counts().get(&SHARD);
        let guilds = counts.map(|counts| counts.guilds().to_vec()).unwrap_or_default();
        guilds.iter().map(|size| (size.guild.0, size.members)).collect()
    }

    fn count(&mut self, report: &GuildCountReport) -> Outcome {
        self.apply(Command::CountGuilds(vec![report.clone()]))
    }
}

/// A shard in session 2 whose three guilds are counted up to sequence 10, and the report that said so.
fn counted() -> (Log, GuildCountReport) {
    let mut log = Log::formed(4);
    log.start_session(SHARD, 2);
    let whole = report(SHARD, log.epoch(SHARD), (2, 10));
    assert_eq!(log.count(&whole), Outcome::Applied);
    (log, whole)
}

/// A report of what has changed up to `sequence`.
fn change(
    whole: &GuildCountReport,
    sequence: u64,
    here: &[GuildSize],
    gone: &[u64],
) -> GuildCountReport {
    let counted = Checkpoint { sequence: Sequence(sequence), ..whole.counted };
    let gone = gone.iter().copied().map(GuildId).collect();
    GuildCountReport { counted, whole: false, here: here.to_vec(), gone, ..whole.clone() }
}

#[test]
fn guild_counts_follow_what_the_owner_counts() {
    let (mut log, whole) = counted();
    assert_eq!(log.counted_guilds(), [(200, Some(25_000_000)), (300, Some(20)), (1 << 60, None)]);

    let changed = change(&whole, 11, &[size(300, 21), size(7, 3), size(1 << 60, 9)], &[200]);
    assert_eq!(log.count(&changed), Outcome::Applied);

    assert_eq!(log.counted_guilds(), [(7, Some(3)), (300, Some(21)), (1 << 60, Some(9))]);
    assert_eq!(log.state.guild_counts()[&SHARD].counted(), changed.counted);
}

#[test]
fn a_late_or_repeated_guild_count_report_changes_nothing() {
    let (mut log, whole) = counted();
    log.count(&change(&whole, 11, &[size(300, 21)], &[200]));
    let before = log.counted_guilds();

    assert_eq!(log.count(&whole), Outcome::Stale);
    assert_eq!(log.count(&change(&whole, 10, &[size(300, 1)], &[])), Outcome::Stale);
    log.count(&change(&whole, 11, &[size(300, 21)], &[200]));

    assert_eq!(log.counted_guilds(), before);
}

#[test]
fn parts_with_the_same_mark_add_up_and_a_repeated_first_one_undoes_no_other() {
    let mut log = Log::formed(4);
    log.start_session(SHARD, 2);
    let first = report(SHARD, log.epoch(SHARD), (2, 0));
    log.count(&first);

    log.count(&change(&first, 0, &[size(8, 8)], &[]));
    assert_eq!(log.count(&first), Outcome::Stale);
    log.count(&change(&first, 5, &[size(9, 9)], &[]));

    assert_eq!(log.counted_guilds().len(), 5);
}

#[test]
fn a_former_owner_and_a_former_session_count_nothing() {
    let (mut log, whole) = counted();
    let former = GuildCountReport { epoch: Epoch::default(), ..change(&whole, 11, &[], &[300]) };
    assert_eq!(log.count(&former), Outcome::Stale);

    log.start_session(SHARD, 3);
    assert_eq!(log.count(&change(&whole, 11, &[], &[300])), Outcome::Stale);
    assert_eq!(log.counted_guilds().len(), 3, "what was known is known until READY comes");

    let next = report(SHARD, log.epoch(SHARD), (3, 1));
    assert_eq!(log.count(&GuildCountReport { here: vec![size(1, 1)], ..next }), Outcome::Applied);
    assert_eq!(log.counted_guilds(), [(1, Some(1))]);
}

#[test]
fn a_report_of_a_shard_without_a_session_leaves_nothing_behind() {
    let mut log = Log::formed(4);
    let early = report(SHARD, log.epoch(SHARD), (1, 1));

    assert_eq!(log.count(&early), Outcome::Stale);

    assert!(log.state.guild_counts().is_empty());
}

#[test]
fn another_total_clears_all_guild_counts() {
    let (mut log, _) = counted();

    log.ok(Command::Reshard { from: cluster_config(4).total, cluster_config: cluster_config(8) });

    assert!(log.state.guild_counts().is_empty());
}
