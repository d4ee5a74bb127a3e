//! What a node reports about its shards. This file decides what is due, and is pure.
//!
//! `reporting` publishes it for the report sender. Guild counts are committed before the checkpoints that include them:
//! `live_guild_counts` counts, `uncommitted_guild_counts` keeps the changes, and `guild_count_proposer` commits them.
//! `final_reports` releases the shards that have stopped for a handoff. Both propose through `proposing`.

pub(super) mod final_reports;
pub(super) mod guild_count_proposer;
pub(super) mod live_guild_counts;
mod proposing;
mod reporting;
pub(super) mod uncommitted_guild_counts;

use std::time::Duration;

use super::deliver::progress::Progress;
use apolo_base::model::{Checkpoint, Sequence, ShardHealth, ShardId, ShardStatus, UnixMillis};
use apolo_consensus::state::{Shard, ShardReport};
use live_guild_counts::ShardGuildTotals;

/// A shard as its owner sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ObservedShard {
    pub(super) shard: ShardId,
    pub(super) progress: Progress,
    /// How far the checkpoint may be committed. The guild counts up to there are committed already.
    pub(super) covered: Sequence,
    pub(super) status: ShardStatus,
    pub(super) totals: ShardGuildTotals,
}

/// The report that is due, if there is anything new. A new status or new totals are reported at once, otherwise the
/// health is repeated every `interval`.
pub(super) fn due(
    seen: &ObservedShard,
    committed: &Shard,
    now: UnixMillis,
    interval: Duration,
) -> Option<ShardReport> {
    let epoch = committed.epoch()?;
    let checkpoint = Checkpoint { session: seen.progress.session, sequence: seen.covered };
    let of_session =
        committed.session().is_some_and(|session| session.number == checkpoint.session);
    let checkpoint = (of_session && checkpoint > committed.checkpoint()).then_some(checkpoint);
    let before = committed.health();
    let changed = before.status != seen.status
        || before.guild_count != seen.totals.guilds
        || before.member_count != seen.totals.members;
    let old = before.last_check.is_none_or(|last| now.since(last) >= interval);
    let became_ready = seen.status == ShardStatus::Ready && before.status != ShardStatus::Ready;
    let health = (changed || old).then_some(ShardHealth {
        status: seen.status,
        guild_count: seen.totals.guilds,
        member_count: seen.totals.members,
        ready_at: if became_ready { Some(now) } else { before.ready_at },
        last_check: Some(now),
    });
    let report = ShardReport { shard: seen.shard, epoch, checkpoint, health };
    (report.checkpoint.is_some() || report.health.is_some()).then_some(report)
}

/// The last report on a shard whose node stops.
///
/// If the checkpoint covers everything that was delivered, `last_check` is empty. This tells the next owner that no event
/// has to be marked as redelivered. Otherwise the shard is reported as disconnected. Other nodes that stop wait for either.
pub(super) fn stopped(
    shard: ShardId,
    progress: &Progress,
    committed: &Shard,
) -> Option<ShardReport> {
    let delivered = Checkpoint { session: progress.session, sequence: progress.maybe_delivered() };
    let settled = committed.session().is_some() && committed.checkpoint() >= delivered;
    let health = if settled {
        ShardHealth { last_check: None, ..committed.health() }
    } else {
        ShardHealth { status: ShardStatus::Disconnected, ..committed.health() }
    };
    let report = ShardReport::new(shard, committed.epoch()?);
    (committed.health() != health).then_some(ShardReport { health: Some(health), ..report })
}

/// The final report on a stopped shard. It contains everything, even if the cluster knows it already. The guild counts
/// must be committed first.
pub(super) fn final_report(
    seen: &ObservedShard,
    committed: &Shard,
    now: UnixMillis,
) -> ShardReport {
    let epoch = committed.epoch().unwrap_or_default();
    let ObservedShard { progress, totals, .. } = seen;
    let health = ShardHealth {
        status: ShardStatus::Spawning,
        guild_count: totals.guilds,
        member_count: totals.members,
        ready_at: committed.health().ready_at,
        // Empty if nothing after this checkpoint was delivered, as in `stopped`.
        last_check: (progress.maybe_delivered() > progress.kept()).then_some(now),
    };
    let report = ShardReport::new(seen.shard, epoch).at(progress.session, progress.kept());
    ShardReport { health: Some(health), ..report }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{
        ApplicationId, BootEpoch, ClusterId, LogIndex, NodeId, Session, SessionId, SessionNumber,
        ShardTotal,
    };
    use apolo_consensus::placement;
    use apolo_consensus::state::{ClusterConfig, Command, State};

    const SHARD: ShardId = ShardId(0);
    const INTERVAL: Duration = Duration::from_secs(30);
    const NOW: UnixMillis = UnixMillis(1_000_000);

    /// A shard in session 1 whose health was reported at [`NOW`].
    fn state() -> State {
        let node = NodeId(1);
        let total = ShardTotal::ONE;
        let cluster_config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
        let mut state = State::default();
        state.apply(LogIndex(1), Command::Form { cluster: ClusterId(Uuid::from_u128(1)) });
        let boot = BootEpoch(1);
        state.apply(LogIndex(2), Command::StartNode { node, name: "a".into(), boot });
        state.apply(LogIndex(3), Command::FixClusterConfig(cluster_config));
        let moves = placement::assign(&state);
        state.apply(LogIndex(4), Command::Assign(moves));
        let epoch = state.shards()[&SHARD].epoch().unwrap();
        let id = SessionId("s".into());
        let session = Session { number: SessionNumber(1), id, resume_url: String::new() };
        state.apply(LogIndex(5), Command::StartSession { shard: SHARD, epoch, session });
        let report = due(&seen(0), &state.shards()[&SHARD], NOW, INTERVAL).unwrap();
        state.apply(LogIndex(6), Command::Report(vec![report]));
        state
    }

    fn seen(handled: u64) -> ObservedShard {
        let progress = Progress {
            session: SessionNumber(1),
            handled: Sequence(handled),
            ..Progress::default()
        };
        let totals = ShardGuildTotals { guilds: 2, members: 30 };
        let covered = progress.handled;
        ObservedShard { shard: SHARD, progress, covered, status: ShardStatus::Ready, totals }
    }

    fn due_now(seen: &ObservedShard) -> Option<ShardReport> {
        due(seen, &state().shards()[&SHARD], NOW, INTERVAL)
    }

    #[test]
    fn nothing_new_is_not_reported() {
        assert_eq!(due_now(&seen(0)), None);
    }

    #[test]
    fn progress_is_reported_without_repeating_the_health() {
        let report = due_now(&seen(7)).unwrap();

        assert_eq!(report.checkpoint.map(|checkpoint| checkpoint.sequence), Some(Sequence(7)));
        assert_eq!(report.health, None);
    }

    #[test]
    fn a_checkpoint_is_reported_as_far_as_the_guilds_are_counted() {
        let report = due_now(&ObservedShard { covered: Sequence(5), ..seen(7) }).unwrap();

        assert_eq!(report.checkpoint.map(|checkpoint| checkpoint.sequence), Some(Sequence(5)));
    }

    #[test]
    fn a_new_status_is_reported_at_once_and_an_old_one_at_the_interval() {
        let lost = ObservedShard { status: ShardStatus::Disconnected, ..seen(0) };
        assert_eq!(
            due_now(&lost).unwrap().health.map(|health| health.status),
            Some(ShardStatus::Disconnected)
        );

        let later = NOW.plus(INTERVAL);
        let report = due(&seen(0), &state().shards()[&SHARD], later, INTERVAL).unwrap();
        assert_eq!(report.health.and_then(|health| health.last_check), Some(later));
        assert_eq!(report.health.and_then(|health| health.ready_at), Some(NOW));
    }

    #[test]
    fn a_shard_stopped_in_order_only_where_all_that_was_delivered_is_committed() {
        let mut state = state();
        let epoch = state.shards()[&SHARD].epoch().unwrap();
        let report = ShardReport::new(SHARD, epoch).at(SessionNumber(1), Sequence(7));
        state.apply(LogIndex(7), Command::Report(vec![report]));
        let committed = &state.shards()[&SHARD];
        let progress = |delivered| Progress { delivered: Sequence(delivered), ..seen(7).progress };
        let last_check = |report: Option<ShardReport>| report.unwrap().health.unwrap().last_check;

        assert_eq!(last_check(stopped(SHARD, &progress(7), committed)), None);
        assert_eq!(last_check(stopped(SHARD, &progress(8), committed)), Some(NOW));
        let word = |delivered| {
            let seen = ObservedShard { progress: progress(delivered), ..seen(7) };
            last_check(Some(final_report(&seen, committed, NOW)))
        };
        assert_eq!([word(7), word(8)], [None, Some(NOW)]);
        let progress = Progress { inherited: Sequence(8), ..progress(7) };
        assert_eq!(last_check(stopped(SHARD, &progress, committed)), Some(NOW));
        let seen = ObservedShard { progress, ..seen(7) };
        assert_eq!(last_check(Some(final_report(&seen, committed, NOW))), Some(NOW));
    }

    #[test]
    fn a_session_that_is_not_committed_yet_has_no_checkpoint() {
        let mut seen = seen(9);
        seen.progress.session = SessionNumber(2);

        assert_eq!(due_now(&seen), None);
    }

    #[test]
    fn an_owner_that_stops_before_its_first_event_passes_on_whether_the_last_one_has_crashed() {
        let mut state = state();
        let crashed = state.shards()[&SHARD].clone();
        let orderly = stopped(SHARD, &seen(0).progress, &crashed).unwrap();
        state.apply(LogIndex(7), Command::Report(vec![orderly]));

        let may_repeat = [&crashed, &state.shards()[&SHARD]].map(|shard| {
            let progress = Progress::at_start(shard, ShardGuildTotals::default());
            let report = final_report(&ObservedShard { progress, ..seen(0) }, shard, NOW);
            report.health.unwrap().last_check.is_some()
        });

        assert_eq!(may_repeat, [true, false]);
    }
}
