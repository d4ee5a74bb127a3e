//! Finds events on which the bot crashes.
//!
//! Discord never repeats an event in a new session, but the cluster's gateway does. So a bot that crashes on an event would
//! crash again and again. After two crashes with the same unhandled events, the next process gets these events in small
//! groups. If it crashes too, its group is skipped. If it crashes without a group, no event is to blame. Pure.

use std::collections::{BTreeMap, BTreeSet};

use apolo_base::model::{Sequence, SessionNumber, ShardId};

/// Identifies an event.
pub(crate) type EventIdentity = (ShardId, SessionNumber, Sequence);

/// After this many crashes, an event is suspected. A single crash may have any cause, such as a `kill -9`.
const DEATHS_MAX: u32 = 2;

/// The number of groups into which the suspected events are divided. Each group takes about a second.
const GROUPS: usize = 16;

/// The minimum size of a group.
const GROUP_MIN: usize = 8;

/// Counts the crashes for each unhandled event.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    deaths: BTreeMap<EventIdentity, u32>,
    /// The group on which a third process crashed.
    condemned: BTreeSet<EventIdentity>,
}

impl Suspects {
    /// Records that a process has crashed while these events were unhandled. Earlier suspects that are not among them
    /// are cleared. With `in_groups`, the events are a single group, which is then skipped.
    pub(crate) fn died(&mut self, with: impl Iterator<Item = EventIdentity>, in_groups: bool) {
        if in_groups {
            self.condemned = with.collect();
            if self.condemned.is_empty() {
                self.deaths.clear();
            }
            return;
        }
        let before = std::mem::take(&mut self.deaths);
        let once_more =
            |place: EventIdentity| (place, before.get(&place).copied().unwrap_or(0) + 1);
        self.deaths = with.map(once_more).collect();
    }

    /// The size of the groups in which these events have to be sent. `None` if none is suspected.
    pub(crate) fn group(&self, waiting: impl Iterator<Item = EventIdentity>) -> Option<usize> {
        let is_suspect = |place: &EventIdentity| {
            self.deaths.get(place).is_some_and(|deaths| *deaths >= DEATHS_MAX)
        };
        let suspects = waiting.filter(is_suspect).count();
        (suspects > 0).then(|| suspects.div_ceil(GROUPS).max(GROUP_MIN))
    }

    /// Whether to skip an event. Returns `true` once for each.
    pub(crate) fn is_condemned(&mut self, place: EventIdentity) -> bool {
        self.condemned.remove(&place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(range: std::ops::Range<u64>) -> impl Iterator<Item = EventIdentity> {
        range.map(|sequence| (ShardId(0), SessionNumber(1), Sequence(sequence)))
    }

    #[test]
    fn two_deaths_with_the_same_events_make_the_next_process_careful() {
        let mut suspects = Suspects::default();

        suspects.died(places(0..300), false);
        assert_eq!(suspects.group(places(0..400)), None);
        suspects.died(places(100..500), false);

        assert_eq!(suspects.group(places(100..600)), Some(13), "200 of them, in 16 groups");
        assert_eq!(suspects.group(places(300..600)), None);
        assert_eq!(suspects.group(places(299..600)), Some(GROUP_MIN));
    }

    #[test]
    fn the_group_that_a_third_process_dies_with_is_passed_over_once() {
        let mut suspects = Suspects::default();
        suspects.died(places(0..20), false);
        suspects.died(places(0..20), false);

        suspects.died(places(8..16), true);

        let passed = places(0..20).filter(|place| suspects.is_condemned(*place)).count();
        assert_eq!(passed, 8);
        assert!(!places(0..20).any(|place| suspects.is_condemned(place)));
    }
}
