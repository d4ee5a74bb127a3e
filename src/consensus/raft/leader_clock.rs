//! The logical time of the key-value data, as measured by the leader.

use std::sync::Mutex;

use tokio::time::Instant;

use apolo_base::model::Unpoisoned as _;

/// The state's logical time when this node began to lead, and the instant at which that was. An `Instant` stands still
/// while the machine is suspended, so a suspend can only make a key live longer.
#[derive(Debug, Default)]
pub(super) struct LeaderClock(Mutex<Option<TermStart>>);

#[derive(Clone, Copy, Debug)]
struct TermStart {
    term: u64,
    base_ms: u64,
    since: Instant,
}

impl LeaderClock {
    /// The logical time in `term`, in milliseconds. The first call in a term starts from the time in the state, which
    /// includes everything from earlier terms.
    pub(super) fn now_ms(&self, term: u64, now: Instant, of_state: impl FnOnce() -> u64) -> u64 {
        let mut known = self.0.lock().unpoisoned();
        let start = match *known {
            Some(start) if start.term == term => start,
            _ => *known.insert(TermStart { term, base_ms: of_state(), since: now }),
        };
        let elapsed = now.saturating_duration_since(start.since).as_millis();
        start.base_ms.saturating_add(u64::try_from(elapsed).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn time_goes_on_within_a_term_and_begins_at_the_states_in_the_next() {
        let leader_clock = LeaderClock::default();
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);

        assert_eq!(leader_clock.now_ms(3, at(0), || 70), 70);
        assert_eq!(leader_clock.now_ms(3, at(30), || unreachable!("it is known")), 100);
        // The cluster had another leader or none in between, so this node's own measurement no longer counts.
        assert_eq!(leader_clock.now_ms(5, at(500), || 80), 80);
        assert_eq!(leader_clock.now_ms(5, at(501), || unreachable!("it is known")), 81);
    }
}
