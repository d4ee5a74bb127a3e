//! Decides when the writer folds guilds and rewrites files, and for which copy. Pure.
//!
//! Nothing waits for this work, and a guild that is folded later needs one fold for more changes. So it gets a small
//! part of the time, and a burst of events has the processor first.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::queue::GuildCopyId;

/// After this much cleanup, new events are written first, because checkpoints wait for them.
const TURN: Duration = Duration::from_millis(5);

/// The pause after a turn is this many times as long as the turn. A tenth of a core folds some thousand changes a
/// second, and a node with 200,000 guilds has 500.
const PAUSE_FACTOR: u32 = 9;

/// If the cleanup has been unfinished for this long, it makes no pauses. Otherwise the files could grow without a limit.
const UNFINISHED_MAX: Duration = Duration::from_secs(5);

/// Goes through all copies again and again, in turns.
#[derive(Debug)]
pub(super) struct CleanupSchedule {
    /// The copies that are left in this pass.
    waiting: VecDeque<GuildCopyId>,
    /// Whether a copy of this pass has more to do.
    has_more: bool,
    unfinished_since: Option<Instant>,
    turn_began: Instant,
    paused_until: Instant,
}

impl CleanupSchedule {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            waiting: VecDeque::new(),
            has_more: false,
            unfinished_since: None,
            turn_began: now,
            paused_until: now,
        }
    }

    /// The time until the next turn, if one is needed.
    pub(super) fn due_in(&self, now: Instant) -> Option<Duration> {
        let overdue = self.unfinished_since? + UNFINISHED_MAX;
        Some(self.paused_until.min(overdue).saturating_duration_since(now))
    }

    /// Asks for a turn. Returns its first copy, unless the turn has to wait.
    pub(super) fn first(&mut self, now: Instant, all: &[GuildCopyId]) -> Option<GuildCopyId> {
        self.unfinished_since.get_or_insert(now);
        if self.due_in(now) != Some(Duration::ZERO) {
            return None;
        }
        if self.waiting.is_empty() {
            self.waiting.extend(all);
            self.has_more = false;
        }
        self.turn_began = now;
        self.next(now, false)
    }

    /// Notes whether the last copy has more to do. Returns the next one, unless the turn is over.
    pub(super) fn next(&mut self, now: Instant, has_more: bool) -> Option<GuildCopyId> {
        let took = now - self.turn_began;
        self.has_more |= has_more;
        self.paused_until = now + took * PAUSE_FACTOR;
        if self.waiting.is_empty() && !self.has_more {
            self.unfinished_since = None;
        }
        self.waiting.pop_front_if(|_| took < TURN)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::queue::WorkQueue, *};

    fn two_copies() -> ([GuildCopyId; 2], CleanupSchedule, Instant) {
        let queue = WorkQueue::default();
        let now = Instant::now();
        ([queue.new_copy(), queue.new_copy()], CleanupSchedule::new(now), now)
    }

    #[test]
    fn after_a_long_turn_and_its_pause_comes_the_next_copy() {
        let (copies, mut schedule, began) = two_copies();

        assert_eq!(schedule.first(began, &copies), Some(copies[0]));
        assert_eq!(schedule.next(began + TURN, true), None);

        assert_eq!(schedule.first(began + 9 * TURN, &copies), None);
        assert_eq!(schedule.first(began + 10 * TURN, &copies), Some(copies[1]));
    }

    #[test]
    fn another_pass_is_due_only_if_a_copy_has_more_to_do() {
        for has_more in [false, true] {
            let (copies, mut schedule, now) = two_copies();

            schedule.first(now, &copies);
            schedule.next(now, has_more);
            schedule.next(now, false);

            assert_eq!(schedule.due_in(now).is_some(), has_more);
        }
    }

    #[test]
    fn a_cleanup_that_does_not_keep_up_makes_no_pauses() {
        let (copies, mut schedule, began) = two_copies();
        let late = began + UNFINISHED_MAX;

        schedule.first(began, &copies);
        schedule.next(late, true);

        assert_eq!(schedule.first(late, &copies), Some(copies[1]));
    }
}
