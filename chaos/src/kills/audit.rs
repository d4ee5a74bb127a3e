//! Compares what the bot has recorded with what the simulator knows. Pure.

use std::collections::{BTreeMap, BTreeSet};

use apolo::simulator::Truth;

use super::Record;

/// The records of one process, and when it started on the simulator's clock.
#[derive(Clone, Debug, Default)]
pub struct Life {
    /// In the order in which the handlers finished.
    pub records: Vec<Record>,
    /// In milliseconds since the simulator's start.
    pub began_ms: u64,
}

/// What happened to the events.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Audit {
    /// The number of events that the simulator sent.
    pub sent: u64,
    /// The number of handlers that finished.
    pub handled: u64,
    /// The number of events that no handler finished.
    pub lost: u64,
    /// How many of the lost events the bot was told about (`SessionLost`).
    pub told: u64,
    /// The number of events that were handled again.
    pub twice: u64,
    /// How many of them were not marked as redelivered.
    pub unmarked: u64,
    /// How many of them were not after the sequence number with which the process resumed.
    pub below_checkpoint: u64,
    /// The number of sessions that the simulator knows, but no process.
    pub unknown_sessions: u64,
}

/// Identifies an event: shard, session and sequence number.
type Place = (u32, u64, u64);

/// Compares the records with the simulator's.
#[must_use]
pub(crate) fn audit(lives: &[Life], truth: &Truth) -> Audit {
    let mut audit = Audit::default();
    let mut seen: BTreeSet<Place> = BTreeSet::new();
    let mut numbers: BTreeSet<(u32, u64)> = BTreeSet::new();
    let mut plain: BTreeSet<Place> = BTreeSet::new();
    let mut ids: BTreeMap<(u32, u64), &str> = BTreeMap::new();
    let mut lost_after: BTreeMap<(u32, u64), u64> = BTreeMap::new();
    for (nth, life) in lives.iter().enumerate() {
        let ends_ms = lives.get(nth + 1).map_or(u64::MAX, |next| next.began_ms);
        let resumed = resumed_behind(truth, life.began_ms, ends_ms);
        for record in &life.records {
            match record {
                Record::Session { shard, session, id } => {
                    ids.insert((*shard, *session), id);
                }
                Record::Lost { shard, session, after } => {
                    lost_after.insert((*shard, *session), *after);
                }
                Record::Event { shard, session, sequence, redelivered } => {
                    let place = (*shard, *session, *sequence);
                    audit.handled += 1;
                    numbers.insert((*shard, *session));
                    // Nodes write at the same time. One of two deliveries may therefore be unmarked, whichever record
                    // is read first.
                    audit.unmarked += u64::from(!redelivered && !plain.insert(place));
                    if seen.insert(place) {
                        continue;
                    }
                    audit.twice += 1;
                    let behind = ids.get(&(*shard, *session)).and_then(|id| resumed.get(id));
                    let below = behind.is_some_and(|behind| sequence <= behind);
                    audit.below_checkpoint += u64::from(below);
                }
            }
        }
    }
    for session in &truth.sessions {
        audit.sent += session.last;
        let of_session =
            ids.iter().find(|((shard, _), id)| *shard == session.shard && **id == session.id);
        // If the process was killed before READY was handled, and Discord did not send it again, the session's id was
        // never recorded.
        let unnamed = || {
            let mut own =
                numbers.iter().filter(|key| key.0 == session.shard && !ids.contains_key(key));
            own.next()
        };
        let Some((shard, number)) = of_session.map(|(place, _)| place).or_else(unnamed) else {
            audit.unknown_sessions += 1;
            audit.lost += session.last;
            continue;
        };
        let there = seen.range((*shard, *number, 1)..=(*shard, *number, session.last)).count();
        let skipped: BTreeSet<u64> = session.skipped.iter().cloned().flatten().collect();
        let missing = |sequence: &u64| {
            !skipped.contains(sequence) && !seen.contains(&(*shard, *number, *sequence))
        };
        let holes = skipped
            .iter()
            .filter(|sequence| !seen.contains(&(*shard, *number, **sequence)))
            .count();
        audit.lost += session.last - (there + holes) as u64;
        if let Some(after) = lost_after.get(&(*shard, *number)) {
            let behind = after + 1..=session.last;
            audit.told += behind.filter(missing).count() as u64;
        }
    }
    audit
}

/// The lowest sequence number with which each session was resumed in this time.
fn resumed_behind(truth: &Truth, from_ms: u64, to_ms: u64) -> BTreeMap<&str, u64> {
    let mut resumed = BTreeMap::new();
    for resume in &truth.resumes {
        if (from_ms..to_ms).contains(&resume.at_ms) && resume.outcome.is_ok() {
            let lowest = resumed.entry(resume.session.as_str()).or_insert(u64::MAX);
            *lowest = resume.from.min(*lowest);
        }
    }
    resumed
}

#[cfg(test)]
mod tests {
    use apolo::simulator::{ResumeTruth, SessionTruth};

    use super::*;

    fn event(sequence: u64, redelivered: bool) -> Record {
        Record::Event { shard: 0, session: 1, sequence, redelivered }
    }

    /// Two processes with the same shard. The first one gets events 1 to 3, and the second one resumes after 2.
    fn lives(second: Vec<Record>) -> [Life; 2] {
        let began = Record::Session { shard: 0, session: 1, id: "a".into() };
        let first = vec![began, event(1, false), event(2, false), event(3, false)];
        [Life { records: first, began_ms: 0 }, Life { records: second, began_ms: 100 }]
    }

    fn truth(last: u64) -> Truth {
        let session = SessionTruth { id: "a".into(), last, ..SessionTruth::default() };
        let resume = ResumeTruth {
            at_ms: 110,
            connection: 2,
            session: "a".into(),
            shard: Some(0),
            from: 2,
            outcome: Ok(3),
        };
        Truth { sessions: vec![session], resumes: vec![resume], ..Truth::default() }
    }

    #[test]
    fn a_repeated_event_after_the_checkpoint_passes_if_it_is_marked_as_redelivered() {
        let audit = audit(&lives(vec![event(3, true), event(4, true), event(5, false)]), &truth(5));

        let fine = Audit { sent: 5, handled: 6, twice: 1, ..Audit::default() };
        assert_eq!(audit, fine);
    }

    #[test]
    fn a_missing_event_is_lost() {
        assert_eq!(audit(&lives(vec![event(3, true), event(5, false)]), &truth(5)).lost, 1);
    }

    #[test]
    fn a_number_that_discord_leaves_out_is_no_loss() {
        let mut truth = truth(5);
        truth.sessions[0].skipped = vec![1..=1, 4..=4];

        assert_eq!(audit(&lives(vec![event(3, true), event(5, false)]), &truth).lost, 0);
    }

    #[test]
    fn a_session_whose_ready_was_never_handled_is_known_by_its_shard() {
        let mut truth = truth(3);
        truth.sessions[0].skipped.push(1..=1);
        let life = Life { records: vec![event(2, false), event(3, false)], began_ms: 0 };

        let audit = audit(&[life], &truth);

        assert_eq!((audit.lost, audit.unknown_sessions), (0, 0));
    }

    #[test]
    fn a_second_delivery_that_does_not_say_so_is_found() {
        assert_eq!(audit(&lives(vec![event(3, false), event(4, false)]), &truth(4)).unmarked, 1);
    }

    #[test]
    fn a_second_delivery_from_before_the_checkpoint_is_found() {
        let audit = audit(&lives(vec![event(2, true), event(3, true), event(4, true)]), &truth(4));

        assert_eq!((audit.twice, audit.below_checkpoint), (2, 1));
    }

    #[test]
    fn a_loss_outside_of_the_range_that_the_bot_was_told_of_stays_untold() {
        let told = Record::Lost { shard: 0, session: 1, after: 6 };

        let audit = audit(&lives(vec![event(7, false), told]), &truth(8));

        assert_eq!((audit.lost, audit.told), (4, 1));
    }

    #[test]
    fn a_loss_that_the_bot_was_told_of_is_counted_apart() {
        let told = Record::Lost { shard: 0, session: 1, after: 3 };

        let audit = audit(&lives(vec![told]), &truth(8));

        assert_eq!((audit.lost, audit.told), (5, 5));
    }
}
