//! Finds the checkpoint of a session while handlers finish in any order.

use std::collections::VecDeque;

use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::Sequence;

/// Computes the checkpoint: the highest sequence up to which every handler has finished.
///
/// Handlers of different guilds run concurrently, so the highest finished sequence may have unfinished ones below it.
/// The checkpoint is always a sequence that Discord has sent, because Discord may refuse a RESUME with any other.
/// Missing numbers don't hold it up.
#[derive(Debug)]
pub(crate) struct Tracker {
    handled: Sequence,
    /// The events after `handled`, in order.
    begun: VecDeque<BegunEvent>,
    /// Grows with each rewind and each new session. A handler that was started under an earlier generation does not
    /// count for the current progress.
    generation: u64,
}

#[derive(Debug)]
struct BegunEvent {
    sequence: Sequence,
    is_finished: bool,
}

impl Tracker {
    /// Starts with everything up to `handled` finished.
    pub(crate) const fn new(handled: Sequence) -> Self {
        Self { handled, begun: VecDeque::new(), generation: 0 }
    }

    /// Forgets the open events, and goes on after `handled`.
    pub(crate) fn restart(&mut self, handled: Sequence) {
        *self = Self { generation: self.generation, ..Self::new(handled) };
    }

    /// From now on, the handlers of all events so far do not count.
    pub(crate) const fn end_generation(&mut self) {
        self.generation += 1;
    }

    pub(crate) const fn generation(&self) -> u64 {
        self.generation
    }

    /// The checkpoint.
    pub(crate) const fn handled(&self) -> Sequence {
        self.handled
    }

    /// The number of events that are not covered by the checkpoint yet.
    pub(crate) fn open(&self) -> usize {
        self.begun.len()
    }

    /// Notes that an event has arrived. The checkpoint does not wait for one that arrives after it has passed.
    pub(crate) fn begin(&mut self, sequence: Sequence) {
        if self.begun.back().is_none_or(|last| last.sequence < sequence) {
            if sequence > self.handled {
                self.begun.push_back(BegunEvent { sequence, is_finished: false });
            }
        } else if let Err(at) = self.find(sequence)
            && sequence > self.handled
        {
            self.begun.insert(at, BegunEvent { sequence, is_finished: false });
        }
    }

    /// Notes that an event's handler has finished.
    pub(crate) fn finish(&mut self, sequence: Sequence) {
        if let Ok(at) = self.find(sequence) {
            self.begun[at].is_finished = true;
            if is_planted(PlantedFault::EarlyCheckpoint) {
                self.begun.drain(..at);
            }
        }
        while let Some(BegunEvent { sequence, is_finished: true }) = self.begun.front() {
            self.handled = *sequence;
            self.begun.pop_front();
        }
    }

    /// Notes that no event up to this one needs a handler.
    pub(crate) fn finish_up_to(&mut self, last: Sequence) {
        while let Some(BegunEvent { sequence, .. }) =
            self.begun.pop_front_if(|event| event.sequence <= last)
        {
            self.handled = sequence;
        }
    }

    fn find(&self, sequence: Sequence) -> Result<usize, usize> {
        self.begun.binary_search_by_key(&sequence, |begun| begun.sequence)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_checkpoint_waits_for_the_slowest_handler() {
        let mut tracker = Tracker::new(Sequence(10));
        for sequence in 11..=14 {
            tracker.begin(Sequence(sequence));
        }

        for (sequence, handled) in [(13, 10), (11, 11), (14, 11), (12, 14)] {
            tracker.finish(Sequence(sequence));
            assert_eq!(tracker.handled(), Sequence(handled), "after {sequence}");
        }
        assert_eq!(tracker.open(), 0);
    }

    #[test]
    fn a_hole_that_cannot_be_filled_does_not_hold_the_checkpoint_for_ever() {
        let mut tracker = Tracker::new(Sequence(1));
        tracker.begin(Sequence(2));
        tracker.begin(Sequence(6));

        tracker.finish(Sequence(6));
        assert_eq!(tracker.handled(), Sequence(1));
        tracker.finish(Sequence(2));
        assert_eq!(tracker.handled(), Sequence(6));
    }

    #[test]
    fn a_hole_of_any_width_takes_no_room_and_the_checkpoint_is_a_sequence_that_came() {
        let mut tracker = Tracker::new(Sequence(0));
        tracker.begin(Sequence(2));
        tracker.begin(Sequence(u64::MAX));
        assert_eq!(tracker.open(), 2);

        tracker.finish(Sequence(2));
        assert_eq!(tracker.handled(), Sequence(2));
        tracker.finish(Sequence(u64::MAX));
        assert_eq!(tracker.handled(), Sequence(u64::MAX));
    }

    #[test]
    fn a_late_event_holds_the_checkpoint_back_unless_the_checkpoint_has_passed_it() {
        let mut tracker = Tracker::new(Sequence(0));
        tracker.begin(Sequence(1));
        tracker.begin(Sequence(4));
        tracker.begin(Sequence(3));
        tracker.finish(Sequence(4));
        tracker.finish(Sequence(1));
        assert_eq!(tracker.handled(), Sequence(1));

        tracker.finish(Sequence(3));
        tracker.begin(Sequence(2));
        tracker.finish(Sequence(2));

        assert_eq!((tracker.handled(), tracker.open()), (Sequence(4), 0));
    }

    #[test]
    fn a_finish_from_before_a_rewind_changes_nothing() {
        let mut tracker = Tracker::new(Sequence(5));
        tracker.begin(Sequence(6));

        tracker.finish(Sequence(3));
        tracker.finish(Sequence(9));

        assert_eq!(tracker.handled(), Sequence(5));
    }

    #[test]
    fn a_restart_forgets_the_open_events_and_revives_no_generation() {
        let mut tracker = Tracker::new(Sequence(5));
        let first = tracker.generation();
        tracker.begin(Sequence(6));

        tracker.end_generation();
        tracker.restart(Sequence(3));

        assert_eq!((tracker.handled(), tracker.open()), (Sequence(3), 0));
        assert_ne!(tracker.generation(), first);
    }

    proptest! {
        #[test]
        fn nothing_at_or_below_the_checkpoint_is_unfinished(order in Just((1_u64..40).collect::<Vec<_>>()).prop_shuffle()) {
            let mut tracker = Tracker::new(Sequence(0));
            (1..40).for_each(|sequence| tracker.begin(Sequence(sequence)));
            let mut done = BTreeSet::new();
            for sequence in order {
                tracker.finish(Sequence(sequence));
                done.insert(sequence);
                let expected = (1..40).take_while(|sequence| done.contains(sequence)).last();
                prop_assert_eq!(tracker.handled().0, expected.unwrap_or(0));
            }
        }
    }
}
