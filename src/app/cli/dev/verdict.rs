//! Checks whether events were lost, by comparing what the simulator sent with what the bot got.

use std::collections::BTreeSet;

use super::recorder::{RecordedCounts, Sequences};
use apolo_base::model::ShardId;
use apolo_simulator::{SessionEnd, SessionTruth, Truth};

/// The result of a run.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct DeliveryVerdict {
    /// The number of events that the simulator sent.
    pub(super) sent: u64,
    /// How many of them no handler got.
    pub(super) missing: u64,
    /// The rules of Discord that apolo broke, and how often.
    pub(super) broken: Vec<(String, u64)>,
    /// Whether more identifies were used than a day allows.
    pub(super) token_reset: bool,
}

impl DeliveryVerdict {
    /// Whether no event was lost and no rule was broken.
    pub(super) fn is_good(&self) -> bool {
        self.missing == 0 && self.broken.is_empty() && !self.token_reset
    }
}

/// Compares the events. If the bot never got a session's READY, all events of the session count as lost. The exception
/// is a session that only fetched the guilds while another one continued.
pub(super) fn judge(truth: &Truth, counts: &RecordedCounts) -> DeliveryVerdict {
    let mut verdict =
        DeliveryVerdict { token_reset: truth.token_reset, ..DeliveryVerdict::default() };
    for session in truth.own_sessions() {
        verdict.sent += session.last;
        verdict.missing += missing(session, counts);
    }
    verdict.broken = broken(truth);
    verdict
}

fn missing(session: &SessionTruth, counts: &RecordedCounts) -> u64 {
    let nothing = Sequences::default();
    let number = counts.sessions.get(&session.id).copied().unwrap_or_default();
    let got = counts.got.get(&(ShardId(session.shard), number)).unwrap_or(&nothing);
    got.missing(&session.dispatched())
}

/// The record without the sessions that began after the run had `settled`, and that the node's stop has cut short.
pub(super) fn without_late_starts(
    mut truth: Truth,
    settled: &Truth,
    counts: &RecordedCounts,
) -> Truth {
    let earlier: BTreeSet<_> = settled.sessions.iter().map(|session| &session.id).collect();
    truth.sessions.retain(|session| earlier.contains(&session.id) || missing(session, counts) == 0);
    truth
}

/// The record without the sessions that a resharding has replaced, or that have not taken over yet. They have the same
/// events as those of the `total` live shards.
pub(super) fn of_live_shards(mut truth: Truth, total: u32) -> Truth {
    truth.sessions.retain(|session| {
        session.total == total && session.end != Some(SessionEnd::ClosedByClient)
    });
    truth
}

/// The rules that were broken, and how often.
pub(super) fn broken(truth: &Truth) -> Vec<(String, u64)> {
    truth.broken.iter().map(|(rule, broken)| (format!("{rule:?}"), broken.count)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::SessionNumber;

    fn truth(last: u64) -> Truth {
        let session = SessionTruth { id: "a".into(), shard: 3, last, ..SessionTruth::default() };
        Truth { sessions: vec![session], ..Truth::default() }
    }

    fn judged(last: u64, got: std::ops::RangeInclusive<u64>) -> DeliveryVerdict {
        let mut counts = RecordedCounts::default();
        let sequences = counts.got.entry((ShardId(3), SessionNumber(1))).or_default();
        got.for_each(|sequence| sequences.insert(sequence));
        counts.sessions.insert("a".to_owned(), SessionNumber(1));
        judge(&truth(last), &counts)
    }

    #[test]
    fn an_event_that_no_handler_got_is_missing() {
        assert_eq!((judged(9, 1..=9).missing, judged(9, 1..=9).is_good()), (0, true));
        assert_eq!((judged(9, 1..=7).missing, judged(9, 1..=7).is_good()), (2, false));
    }

    #[test]
    fn a_session_that_fetched_guilds_beside_the_shards_own_is_not_missing() {
        let mut truth = truth(0);
        let survey = SessionTruth { id: "b".into(), shard: 3, last: 5, ..SessionTruth::default() };
        truth.sessions.push(SessionTruth { began_ms: 7, ended_ms: Some(9), ..survey });
        let mut counts = RecordedCounts::default();
        counts.sessions.insert("a".to_owned(), SessionNumber(1));

        assert_eq!(judge(&truth, &counts).missing, 0);
        truth.sessions[0].ended_ms = Some(6);
        assert_eq!(judge(&truth, &counts).missing, 5, "it took the place of the other");
    }

    #[test]
    fn a_session_that_the_bot_never_saw_is_missing_as_a_whole() {
        let verdict = judge(&truth(5), &RecordedCounts::default());

        assert_eq!((verdict.sent, verdict.missing), (5, 5));
    }

    #[test]
    fn a_session_that_begins_while_the_node_stops_is_not_missing() {
        let counts = RecordedCounts::default();
        let lost = |settled| judge(&without_late_starts(truth(5), &settled, &counts), &counts);

        assert_eq!([Truth::default(), truth(1)].map(|settled| lost(settled).missing), [0, 5]);
    }
}
