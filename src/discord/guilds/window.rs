//! How long an incomplete copy keeps the changes of its guilds.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use apolo_base::model::Sequence;

/// A guild from another session or node may lack the changes of the last few seconds, because Discord's answer to an
/// IDENTIFY may be slightly older than the events of the shard's own session.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// How long the changes of missing guilds are kept. By then, another node's copy has arrived, or there is none.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// Least time between two marks, so that there are only a few.
const MARKED_EVERY: Duration = Duration::from_millis(500);

/// Records at which time the session was at which sequence.
#[derive(Debug)]
pub(super) struct Window(VecDeque<(Instant, Sequence)>);

impl Window {
    /// From now on, all changes after `position` are kept.
    pub(super) fn new(now: Instant, position: Sequence) -> Self {
        Self(VecDeque::from([(now, position)]))
    }

    /// Notes that the session has reached `position`.
    pub(super) fn mark(&mut self, now: Instant, position: Sequence) {
        if self.0.back().is_none_or(|(last, _)| now.duration_since(*last) >= MARKED_EVERY) {
            self.0.push_back((now, position));
        }
        while self.0.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= KEPT_FOR) {
            self.0.pop_front();
        }
    }

    /// All changes after this event are kept.
    pub(super) fn since(&self) -> Sequence {
        self.0.front().map(|(_, position)| *position).unwrap_or_default()
    }

    /// The last event that is older than [`SETTLED_AFTER`]. If no kept change is that old, the event before them.
    pub(super) fn settled(&self, now: Instant) -> Sequence {
        let settled = |(at, _): &&(Instant, Sequence)| now.duration_since(*at) >= SETTLED_AFTER;
        self.0.iter().rev().find(settled).map_or_else(|| self.since(), |(_, position)| *position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_count_as_settled_after_a_while_and_are_forgotten_later() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut window = Window::new(start, Sequence(7));

        for second in 1..=10 {
            window.mark(at(second), Sequence(7 + second));
        }
        assert_eq!(window.settled(at(2)), Sequence(7), "nothing is older");
        assert_eq!(window.settled(at(10)), Sequence(12));
        assert_eq!(window.since(), Sequence(7));

        for second in 11..=100 {
            window.mark(at(second), Sequence(7 + second));
        }
        assert_eq!(window.since(), Sequence(47));
    }
}
