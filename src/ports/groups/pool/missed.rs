//! Counts the events and notices that slow consumers have missed, and reports them.

use std::time::Duration;

use tokio::time::Instant;

use super::{ConsumerId, Pool};
use crate::groups::{group::Group, traffic};

/// How often a consumer is told what it has missed. Otherwise there could be a frame for each dropped event.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// How often missed events are logged.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// What a consumer was not sent because it was too slow.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Missed {
    pub(crate) events: u64,
    pub(crate) notices: u64,
}

impl Pool {
    /// Records that a consumer missed a notice because it does not read.
    pub(crate) fn miss_notice(&mut self, id: ConsumerId) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.missed.notices += 1;
        }
    }

    /// Takes the counts of missed events and notices since the last report, at most once a second.
    pub(crate) fn missed(&mut self, id: ConsumerId, now: Instant) -> Option<Missed> {
        let consumer = self.consumers.get_mut(&id)?;
        let was_told = consumer.told.is_some_and(|at| now.duration_since(at) < TELL_EVERY);
        if was_told || consumer.missed == Missed::default() {
            return None;
        }
        consumer.told = Some(now);
        Some(std::mem::take(&mut consumer.missed))
    }

    /// The number of missed events to log, and the group that missed the last one. At most once a minute.
    pub(crate) fn missed_to_log(&mut self, now: Instant) -> Option<(Group, u64)> {
        let was_told = self.logged.is_some_and(|at| now.duration_since(at) < LOG_EVERY);
        let missed = if was_told { None } else { self.unlogged.take() }?;
        self.logged = Some(now);
        Some(missed)
    }

    /// Records that a consumer missed events.
    pub(super) fn miss(&mut self, id: ConsumerId, events: u64) {
        if events == 0 {
            return;
        }
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        consumer.missed.events += events;
        let group = consumer.group.clone();
        self.count_missed(group, events);
    }

    pub(super) fn count_missed(&mut self, group: Group, events: u64) {
        traffic::missed(events);
        if let Some(members) = self.groups.get_mut(&group) {
            members.missed += events;
        }
        let before = self.unlogged.as_ref().map_or(0, |(_, events)| *events);
        self.unlogged = Some((group, before + events));
    }
}
