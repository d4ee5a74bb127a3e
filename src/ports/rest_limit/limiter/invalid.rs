//! Counts the answers that lead to Discord's ban.
//!
//! Each process counts its own in slots of half a minute, and all nodes keep a copy of all slots. A slot's count only
//! grows, so copies can be merged in any order, and no answer is forgotten or counted twice when a node ends.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::rest_limit::outcome::{in_millis, millis};

/// The span in which Discord counts.
const COUNTED_FOR: Duration = Duration::from_secs(600);

/// The length of a slot. An answer is counted for up to this much longer than Discord does.
const SLOT_SECONDS: u64 = 30;

/// The most slots of other processes. That is enough for 190 nodes that all get invalid answers all the time.
const SLOTS_MAX: usize = 4_096;

/// A slot, as it travels between nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::rest_limit) struct InvalidCount {
    /// The random number of the process that got the answers.
    pub(crate) process: u64,
    pub(crate) slot: u64,
    pub(crate) count: u32,
    /// For how much longer the answers count.
    pub(crate) left_ms: u32,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    count: u32,
    until: Instant,
    /// The number of its last change.
    change: u64,
}

/// The invalid answers of the last ten minutes.
#[derive(Debug)]
pub(in crate::rest_limit) struct InvalidAnswers {
    process: u64,
    began: Instant,
    slots: BTreeMap<(u64, u64), Slot>,
    total: u64,
    changes: u64,
    first_end: Option<Instant>,
}

impl InvalidAnswers {
    pub(in crate::rest_limit) const fn new(process: u64, now: Instant) -> Self {
        Self { process, began: now, slots: BTreeMap::new(), total: 0, changes: 0, first_end: None }
    }

    pub(in crate::rest_limit) const fn total(&self) -> u64 {
        self.total
    }

    /// Counts an answer that this process got.
    pub(in crate::rest_limit) fn count(&mut self, now: Instant) {
        let slot = (now - self.began).as_secs() / SLOT_SECONDS;
        let until = self.began + Duration::from_secs((slot + 1) * SLOT_SECONDS) + COUNTED_FOR;
        let count = self.slots.get(&(self.process, slot)).map_or(0, |tally| tally.count);
        self.raise((self.process, slot), count.saturating_add(1), until);
    }

    /// Takes in the slots that another node knows.
    pub(in crate::rest_limit) fn merge(&mut self, counts: &[InvalidCount], now: Instant) {
        for &InvalidCount { process, slot, count, left_ms } in counts {
            if self.slots.len() < SLOTS_MAX || self.slots.contains_key(&(process, slot)) {
                self.raise((process, slot), count, now + millis(left_ms));
            }
        }
    }

    /// The slots that have changed since the last call with this `cursor`. With 0, these are all.
    pub(in crate::rest_limit) fn changed(
        &self,
        cursor: &mut u64,
        now: Instant,
    ) -> Vec<InvalidCount> {
        let known = std::mem::replace(cursor, self.changes);
        if known == self.changes {
            return Vec::new();
        }
        let changed = self.slots.iter().filter(|(_, tally)| tally.change > known);
        let counts = changed.map(|(&(process, slot), tally)| InvalidCount {
            process,
            slot,
            count: tally.count,
            left_ms: in_millis(tally.until - now),
        });
        counts.collect()
    }

    pub(in crate::rest_limit) fn forget_old(&mut self, now: Instant) {
        if self.first_end.is_some_and(|end| end <= now) {
            self.slots.retain(|_, slot| slot.until > now);
            self.total = self.slots.values().map(|slot| u64::from(slot.count)).sum();
            self.first_end = self.slots.values().map(|slot| slot.until).min();
        }
    }

    fn raise(&mut self, key: (u64, u64), count: u32, until: Instant) {
        let slot = self.slots.entry(key).or_insert(Slot { count: 0, until, change: 0 });
        self.first_end = Some(self.first_end.map_or(slot.until, |end| end.min(slot.until)));
        if count > slot.count {
            self.total += u64::from(count - slot.count);
            self.changes += 1;
            slot.count = count;
            slot.change = self.changes;
        }
    }
}
