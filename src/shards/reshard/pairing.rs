//! Pairs the events of the two sets one to one. Pure.
//!
//! An event is **open** until the other set has got it too. If that takes too long, it is **overdue**.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::mismatches::Mismatches;
use crate::agent::EventTag;
use apolo_base::model::{Sequence, ShardId};

/// How long an overdue event is remembered, so that its pair is recognised as late.
const OVERDUE_KEPT_FOR: Duration = Duration::from_secs(30);

/// How many are remembered, in some 25 MB.
const OVERDUE_MAX: usize = 1 << 18;

/// A fingerprint, and whether the side set has got the event.
type EventKey = (u64, bool);

#[derive(Debug, Default)]
pub(super) struct Pairing {
    /// With a serial number, so that equal events pair in their order.
    open: BTreeMap<(EventKey, u64), OpenEvent>,
    open_by_age: BTreeSet<(Instant, EventKey, u64)>,
    overdue: BTreeMap<EventKey, Instant>,
    overdue_by_age: VecDeque<(Instant, EventKey)>,
    /// The last event of each side shard that has found its pair.
    last_paired: BTreeMap<ShardId, Sequence>,
    serial: u64,
    pub(super) paired: u64,
    /// The longest time between the two events of a pair.
    pub(super) skew: Duration,
    pub(super) mismatches: Mismatches,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OpenEvent {
    pub(super) shard: ShardId,
    pub(super) tag: EventTag,
    pub(super) sequence: Sequence,
    pub(super) at: Instant,
    /// How long after an equal, overdue event of the other set it has come.
    pub(super) late_by: Option<Duration>,
}

impl Pairing {
    /// Takes an event. If its pair is overdue, returns how late it is.
    pub(super) fn add(
        &mut self,
        shard: ShardId,
        sequence: Sequence,
        fingerprint: u64,
        at: Instant,
    ) -> Option<Duration> {
        let own = (fingerprint, shard.is_side());
        let other = (fingerprint, !shard.is_side());
        let tag = EventTag::of_fingerprint(fingerprint);
        if let Some((&(key, serial), &pair)) =
            self.open.range((other, 0)..=(other, u64::MAX)).next()
        {
            self.open.remove(&(key, serial));
            self.open_by_age.remove(&(pair.at, key, serial));
            let (side, sequence) =
                if shard.is_side() { (shard, sequence) } else { (pair.shard, pair.sequence) };
            let last = self.last_paired.entry(side).or_default();
            *last = sequence.max(*last);
            self.paired += 1;
            self.skew = self.skew.max(at.max(pair.at) - at.min(pair.at));
            self.mismatches.add_paired(shard, tag);
            self.mismatches.add_paired(pair.shard, tag);
            return None;
        }
        // It stays open in any case, because it may be another event with the same bytes.
        self.serial += 1;
        let late_by = self.overdue.remove(&other).map(|first| at.saturating_duration_since(first));
        self.open.insert((own, self.serial), OpenEvent { shard, tag, sequence, at, late_by });
        self.open_by_age.insert((at, own, self.serial));
        late_by
    }

    /// Gives up on the events that have been open for `patience`, and returns them.
    pub(super) fn expire(&mut self, now: Instant, patience: Duration) -> Vec<OpenEvent> {
        let mut expired = Vec::new();
        while let Some(&(at, key, serial)) =
            self.open_by_age.first().filter(|(at, ..)| *at + patience <= now)
        {
            self.open_by_age.pop_first();
            expired.extend(self.open.remove(&(key, serial)));
            self.overdue.insert(key, at);
            self.overdue_by_age.push_back((at, key));
        }
        while let Some(&(at, key)) = self.overdue_by_age.front()
            && (at + OVERDUE_KEPT_FOR <= now || self.overdue_by_age.len() > OVERDUE_MAX)
        {
            self.overdue_by_age.pop_front();
            if self.overdue.get(&key) == Some(&at) {
                self.overdue.remove(&key);
            }
        }
        expired
    }

    pub(super) fn open_events(&self) -> impl Iterator<Item = &OpenEvent> {
        self.open.values()
    }

    /// The open events of each shard, in ascending order.
    pub(super) fn open(&self) -> BTreeMap<ShardId, Vec<Sequence>> {
        let mut open: BTreeMap<_, Vec<_>> = BTreeMap::new();
        self.open
            .values()
            .for_each(|event| open.entry(event.shard).or_default().push(event.sequence));
        open.values_mut().for_each(|sequences| sequences.sort_unstable());
        open
    }

    pub(super) fn last_paired(&self, shard: ShardId) -> Sequence {
        self.last_paired.get(&shard).copied().unwrap_or_default()
    }
}
