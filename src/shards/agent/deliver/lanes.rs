//! Events of one guild are handled in order, those of different guilds concurrently.

use std::collections::{HashMap, VecDeque};

use apolo_base::model::GuildId;

/// Events in the same lane are handled one after the other. Each guild has a lane, and all events without a guild share
/// one.
pub(crate) type Lane = Option<GuildId>;

/// Something that waits in a lane.
pub(crate) trait LaneEntry {
    /// The size of its payload.
    fn bytes(&self) -> usize;
}

/// The lanes with a running handler, and the events that wait for it.
#[derive(Debug)]
pub(crate) struct Lanes<T> {
    busy: HashMap<Lane, VecDeque<T>>,
    waiting: usize,
    waiting_bytes: usize,
}

impl<T> Default for Lanes<T> {
    fn default() -> Self {
        Self { busy: HashMap::new(), waiting: 0, waiting_bytes: 0 }
    }
}

impl<T: LaneEntry> Lanes<T> {
    /// Whether no handler is running. An event can then start without looking up its lane.
    pub(crate) fn is_idle(&self) -> bool {
        self.busy.is_empty()
    }

    /// The number of waiting events.
    pub(crate) const fn waiting(&self) -> usize {
        self.waiting
    }

    /// The size of their payloads.
    pub(crate) const fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Queues an event if a handler is running in its lane. Otherwise returns it, so that the caller can start it.
    pub(crate) fn wait(&mut self, lane: Lane, event: T) -> Option<T> {
        match self.busy.get_mut(&lane) {
            Some(queue) => {
                self.waiting_bytes += event.bytes();
                queue.push_back(event);
                self.waiting += 1;
                None
            }
            None => Some(event),
        }
    }

    /// Marks a lane as busy, because a handler has started in it.
    pub(crate) fn start(&mut self, lane: Lane) {
        self.busy.entry(lane).or_default();
    }

    /// Returns the next event of a lane whose handler has finished. If there is none, the lane is free.
    pub(crate) fn next(&mut self, lane: Lane) -> Option<T> {
        let next = self.busy.get_mut(&lane)?.pop_front();
        match next {
            Some(event) => {
                self.waiting -= 1;
                self.waiting_bytes -= event.bytes();
                Some(event)
            }
            None => {
                self.busy.remove(&lane);
                None
            }
        }
    }

    /// The waiting events, in order within each lane.
    pub(crate) fn into_waiting(self) -> impl Iterator<Item = T> {
        self.busy.into_values().flatten()
    }

    /// Drops the waiting events. Running handlers continue.
    pub(crate) fn clear_waiting(&mut self) {
        self.retain_waiting(|_| false);
    }

    /// Drops the waiting events that are not to be kept.
    pub(crate) fn retain_waiting(&mut self, is_kept: impl Fn(&T) -> bool) {
        self.waiting = 0;
        self.waiting_bytes = 0;
        for queue in self.busy.values_mut() {
            queue.retain(&is_kept);
            self.waiting += queue.len();
            self.waiting_bytes += queue.iter().map(T::bytes).sum::<usize>();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl LaneEntry for usize {
        fn bytes(&self) -> usize {
            *self
        }
    }

    const A: Lane = Some(GuildId(1));
    const B: Lane = Some(GuildId(2));

    #[test]
    fn a_guilds_events_wait_only_for_each_other() {
        let mut lanes = Lanes::<usize>::default();
        lanes.start(A);

        assert_eq!(lanes.wait(A, 1), None);
        assert_eq!(lanes.wait(A, 2), None);
        assert_eq!(lanes.wait(B, 3), Some(3));
        assert_eq!([lanes.next(A), lanes.next(A), lanes.next(A)], [Some(1), Some(2), None]);
        assert!(lanes.is_idle());
    }

    #[test]
    fn clearing_keeps_the_lane_of_a_running_handler_busy() {
        let mut lanes = Lanes::<usize>::default();
        lanes.start(A);
        lanes.wait(A, 1);

        lanes.clear_waiting();

        assert_eq!(lanes.waiting(), 0);
        assert!(!lanes.is_idle());
        assert_eq!(lanes.next(A), None);
    }

    #[test]
    fn only_the_bytes_of_waiting_events_count() {
        let mut lanes = Lanes::<usize>::default();
        lanes.start(A);

        for (lane, bytes) in [(A, 1), (A, 20), (A, 300), (B, 4_000)] {
            lanes.wait(lane, bytes);
        }

        assert_eq!(lanes.waiting_bytes(), 321);
        assert_eq!((lanes.next(A), lanes.waiting_bytes()), (Some(1), 320));
        lanes.retain_waiting(|bytes| *bytes < 300);
        assert_eq!(lanes.waiting_bytes(), 20);
    }
}
