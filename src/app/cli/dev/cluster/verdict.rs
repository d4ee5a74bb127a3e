//! Checks whether events were lost, by comparing what the simulator sent with the committed checkpoints.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::app::cli::dev::poll::Checkpoints;
use crate::app::cli::dev::verdict::{DeliveryVerdict, broken};
use apolo_base::model::ShardId;
use apolo_simulator::{SessionTruth, Truth};

/// Compares the events with the checkpoints.
///
/// Events after a session's last checkpoint are lost, unless the shard's next session got them too. The simulator
/// continues a session that apolo has given up, until the session times out.
pub(super) fn judge(truth: &Truth, checkpoints: &Checkpoints) -> DeliveryVerdict {
    let mut verdict = DeliveryVerdict {
        token_reset: truth.token_reset,
        broken: broken(truth),
        ..DeliveryVerdict::default()
    };
    for (session, checkpoint) in pairs(truth, checkpoints).into_values().flatten() {
        let (last, handled) = match session.succeeded_at {
            Some(last) if !session.went_on() => (last, checkpoint.max(session.opening)),
            _ => (session.last, checkpoint),
        };
        verdict.sent += last;
        verdict.missing += last.saturating_sub(handled);
    }
    verdict
}

/// The number of events that can still be handled. Only those of each shard's latest session can, because earlier
/// sessions are never resumed.
pub(super) fn outstanding(truth: &Truth, checkpoints: &Checkpoints) -> u64 {
    let latest = pairs(truth, checkpoints).into_values().filter_map(|pairs| pairs.first().copied());
    latest.map(|(session, checkpoint)| session.last.saturating_sub(checkpoint)).sum()
}

/// All sessions with their last checkpoints, grouped by shard, the latest first.
///
/// The simulator gives sessions a name, and the cluster gives them a number. They are matched in order, starting with
/// the latest, because an older cluster has had sessions before this simulator.
fn pairs<'a>(
    truth: &'a Truth,
    checkpoints: &Checkpoints,
) -> BTreeMap<ShardId, Vec<(&'a SessionTruth, u64)>> {
    let mut pairs: BTreeMap<ShardId, Vec<(&SessionTruth, u64)>> = BTreeMap::new();
    for session in truth.own_sessions() {
        pairs.entry(ShardId(session.shard)).or_default().push((session, 0));
    }
    for (shard, sessions) in &mut pairs {
        sessions.sort_by_key(|(session, _)| Reverse(session.began_ms));
        let committed = checkpoints.iter().rev().filter(|((of, _), _)| of == shard);
        for ((_, checkpoint), (_, sequence)) in sessions.iter_mut().zip(committed) {
            *checkpoint = *sequence;
        }
    }
    pairs
}

/// The number of shards with a connection.
pub(super) fn connected(truth: &Truth) -> usize {
    let with = truth.sessions.iter().filter(|session| session.connected && session.end.is_none());
    let mut shards: Vec<u32> = with.map(|session| session.shard).collect();
    shards.sort_unstable();
    shards.dedup();
    shards.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::SessionNumber;

    fn session(began_ms: u64, last: u64) -> SessionTruth {
        SessionTruth { shard: 3, began_ms, last, connected: true, ..SessionTruth::default() }
    }

    fn judged(sessions: Vec<SessionTruth>, committed: &[(u64, u64)]) -> (u64, u64) {
        let committed = committed.iter();
        let checkpoints = committed
            .map(|(number, sequence)| ((ShardId(3), SessionNumber(*number)), *sequence))
            .collect();
        let verdict = judge(&Truth { sessions, ..Truth::default() }, &checkpoints);
        (verdict.sent, verdict.missing)
    }

    #[test]
    fn events_after_the_last_checkpoint_count_as_lost() {
        assert_eq!(judged(vec![session(0, 9)], &[(1, 9)]), (9, 0));
        assert_eq!(judged(vec![session(0, 9)], &[(1, 7)]), (9, 2));
        assert_eq!(judged(vec![session(0, 9)], &[]), (9, 9));
    }

    #[test]
    fn events_that_the_next_session_also_got_do_not_count_as_lost() {
        let given_up = SessionTruth { opening: 4, succeeded_at: Some(7), ..session(0, 90) };
        let sessions = || vec![given_up.clone(), session(5, 20)];

        assert_eq!(judged(sessions(), &[(1, 20)]), (27, 3));
        assert_eq!(judged(sessions(), &[(1, 6), (2, 20)]), (27, 1));
    }

    #[test]
    fn a_session_that_fetches_guilds_beside_the_shards_own_loses_nothing() {
        let own = SessionTruth { opening: 4, succeeded_at: Some(7), sent: 90, ..session(0, 90) };

        assert_eq!(judged(vec![own, session(5, 20)], &[(1, 88)]), (90, 2));
    }

    #[test]
    fn the_latest_session_has_the_latest_checkpoint() {
        let before = SessionTruth { ended_ms: Some(4), ..session(0, 9) };
        assert_eq!(judged(vec![session(5, 20), before], &[(1, 9), (2, 19)]), (29, 1));
        assert_eq!(judged(vec![session(0, 9)], &[(1, 800), (2, 8)]), (9, 1));
    }

    #[test]
    fn a_session_that_has_a_successor_is_not_waited_for() {
        let given_up = SessionTruth { ended_ms: Some(4), ..session(0, 9) };
        let truth = Truth { sessions: vec![given_up, session(5, 20)], ..Truth::default() };
        let committed = |sequence| Checkpoints::from([((ShardId(3), SessionNumber(1)), sequence)]);

        assert_eq!(outstanding(&truth, &committed(18)), 2);
        assert_eq!(outstanding(&truth, &committed(20)), 0);
        assert_eq!(judge(&truth, &committed(20)).missing, 9);
    }

    #[test]
    fn a_shard_counts_once_however_many_sessions_it_has_had() {
        let truth = Truth { sessions: vec![session(0, 1), session(5, 1)], ..Truth::default() };

        assert_eq!(connected(&truth), 1);
    }
}
