//! The events of one consumer: those that are still to be sent, and those that it has not acknowledged.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use tokio::time::Instant;

use super::Handed;
use apolo_base::model::{GuildId, ShardId};

/// The estimated memory of an event besides its payload.
const EVENT_BYTES: usize = 512;

/// Identifies events that are sent one after another, the next when the last one is acknowledged. These are the events
/// of one guild.
pub(crate) type Lane = (ShardId, Option<GuildId>);

/// The events of one consumer, by number.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    unsent: BTreeMap<u64, Handed>,
    /// Those of `unsent` that may be sent now.
    ready: BTreeSet<u64>,
    sent: BTreeMap<u64, (Handed, Instant)>,
    /// For each lane with an event in `ready` or `sent`: the events that wait for it.
    lanes: BTreeMap<Lane, BTreeSet<u64>>,
    unsent_bytes: usize,
    sent_bytes: usize,
}

impl Backlog {
    pub(super) fn push(&mut self, handed: Handed) {
        let number = handed.offer.number;
        self.unsent_bytes += cost(&handed);
        match handed.lane.map(|lane| self.lanes.entry(lane)) {
            Some(Entry::Occupied(mut behind)) => drop(behind.get_mut().insert(number)),
            Some(Entry::Vacant(free)) => {
                free.insert(BTreeSet::new());
                self.ready.insert(number);
            }
            None => drop(self.ready.insert(number)),
        }
        self.unsent.insert(number, handed);
    }

    /// The next event that may be sent.
    pub(super) fn next(&self) -> Option<&Handed> {
        self.unsent.get(self.ready.first()?)
    }

    /// Moves the next event to the sent ones, and returns it.
    pub(super) fn send(&mut self, now: Instant) -> Option<Handed> {
        let number = self.ready.pop_first()?;
        let handed = self.unsent.remove(&number)?;
        self.unsent_bytes -= cost(&handed);
        self.sent_bytes += cost(&handed);
        self.sent.insert(number, (handed.clone(), now));
        Some(handed)
    }

    pub(super) fn has_sent(&self, number: u64) -> bool {
        self.sent.contains_key(&number)
    }

    /// Removes an event. Also returns whether it was sent.
    pub(super) fn remove(&mut self, number: u64) -> Option<(Handed, bool)> {
        let (handed, was_sent) = match self.sent.remove(&number) {
            Some((handed, _)) => (handed, true),
            None => (self.unsent.remove(&number)?, false),
        };
        let bytes = if was_sent { &mut self.sent_bytes } else { &mut self.unsent_bytes };
        *bytes -= cost(&handed);
        let was_first = self.ready.remove(&number) || was_sent;
        if let Some(Entry::Occupied(mut behind)) = handed.lane.map(|lane| self.lanes.entry(lane)) {
            if !was_first {
                behind.get_mut().remove(&number);
            } else if let Some(next) = behind.get_mut().pop_first() {
                self.ready.insert(next);
            } else {
                behind.remove();
            }
        }
        Some((handed, was_sent))
    }

    /// Drops the oldest unsent events until at most `bytes_max` bytes or one event are left. Returns how many were
    /// dropped.
    pub(super) fn shrink(&mut self, bytes_max: usize) -> u64 {
        let mut dropped = 0;
        while self.unsent.len() > 1
            && self.unsent_bytes + self.sent_bytes > bytes_max
            && let Some(oldest) = self.unsent.first_key_value().map(|(number, _)| *number)
        {
            self.remove(oldest);
            dropped += 1;
        }
        dropped
    }

    /// Removes the unsent events, and returns them in order.
    pub(super) fn take_unsent(&mut self) -> impl Iterator<Item = Handed> + use<> {
        let unsent = std::mem::take(&mut self.unsent);
        for first in std::mem::take(&mut self.ready) {
            if let Some(lane) = unsent.get(&first).and_then(|handed| handed.lane) {
                self.lanes.remove(&lane);
            }
        }
        self.lanes.values_mut().for_each(BTreeSet::clear);
        self.unsent_bytes = 0;
        unsent.into_values()
    }

    /// All events, the sent ones first.
    pub(super) fn into_all(self) -> impl Iterator<Item = Handed> {
        let sent = self.sent.into_values().map(|(handed, _)| Handed { again: true, ..handed });
        sent.chain(self.unsent.into_values())
    }

    pub(super) fn unsent(&self) -> usize {
        self.unsent.len()
    }

    pub(super) fn sent(&self) -> usize {
        self.sent.len()
    }

    pub(super) const fn sent_bytes(&self) -> usize {
        self.sent_bytes
    }

    /// When the oldest unacknowledged event was sent.
    pub(super) fn oldest_sent(&self) -> Option<Instant> {
        self.sent.values().map(|(_, at)| *at).min()
    }
}

fn cost(handed: &Handed) -> usize {
    EVENT_BYTES + handed.offer.deliverable.event.raw().len()
}
