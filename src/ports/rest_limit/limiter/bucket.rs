//! Discord's buckets, with the requests that wait for each.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Ticket,
    window::{BucketAnswer, Room, Window},
};
use crate::rest_limit::route::{Caller, RequestKey};

/// How long after its reset an unused bucket is forgotten.
const IDLE_KEPT_FOR: Duration = Duration::from_secs(60);

/// The most unused buckets, which take about 13 MB. A forgotten bucket is learned again from one request.
const IDLE_MAX: usize = 1 << 15;

/// A bucket of one resource.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct BucketKey {
    pub(super) caller: Caller,
    /// The hash of Discord's name for the bucket, or that of the route if there is none yet.
    name: u64,
    resource: u64,
}

impl BucketKey {
    pub(super) const fn named(key: RequestKey, name: u64) -> Self {
        Self { caller: key.caller, name, resource: key.resource }
    }

    /// The bucket of a request whose route has none, or none that is known.
    pub(super) const fn of_route(key: RequestKey) -> Self {
        Self::named(key, key.route)
    }
}

#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// The waiting requests, by their order of arrival.
    pub(super) queue: BTreeMap<u64, Ticket>,
    pub(super) in_flight: u32,
    /// How many requests have ended without headers, and when the last one did. They count as spent.
    unreported: Option<(u32, Instant)>,
    pub(super) window: Option<Window>,
    /// When the last probe was sent with the fields of the last answer, and with others. So a flood of one kind of edit
    /// can't take all probes.
    probed: [Option<Instant>; 2],
    schedule: Schedule,
}

/// What happens next to a bucket.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Schedule {
    /// It waits for an answer.
    #[default]
    Busy,
    /// It waits for the global limit, at this place in line.
    Turn(u64),
    /// It is looked at again at this time.
    Wake(Instant),
    /// It is forgotten at this time.
    Idle(Instant),
}

impl Bucket {
    pub(super) fn room(&self, now: Instant) -> Room {
        let used = self.in_flight.saturating_add(self.unreported.map_or(0, |(count, _)| count));
        match &self.window {
            Some(window) => window.room(used, self.in_flight > 0, now),
            None if self.in_flight == 0 => Room::At(now),
            None => Room::AfterAnswer(None),
        }
    }

    pub(super) fn update(&mut self, answer: BucketAnswer) {
        match &mut self.window {
            Some(window) => window.update(answer),
            None => self.window = Some(Window::new(answer)),
        }
        self.unreported.take_if(|(_, ended)| *ended < answer.sent);
    }

    /// When a request like this one was last sent although the bucket had no room.
    pub(super) fn probed_at(&self, key: RequestKey) -> Option<Instant> {
        self.probed[usize::from(self.has_other_fields(key))]
    }

    pub(super) fn note_probe(&mut self, key: RequestKey, now: Instant) {
        self.probed[usize::from(self.has_other_fields(key))] = Some(now);
    }

    fn has_other_fields(&self, key: RequestKey) -> bool {
        self.window
            .as_ref()
            .is_some_and(|window| window.last.key.detail.fields != key.detail.fields)
    }

    /// Counts a request that Discord may have counted, although no headers say so.
    pub(super) fn spend(&mut self, now: Instant) {
        let count = self.unreported.map_or(0, |(count, _)| count);
        self.unreported = Some((count.saturating_add(1), now));
    }
}

/// All buckets. Each is in at most one of the lists, as its [`Schedule`] says.
#[derive(Debug, Default)]
pub(super) struct Buckets {
    /// Boxed, because the map's nodes are often half empty.
    all: BTreeMap<BucketKey, Box<Bucket>>,
    /// For each caller.
    turns: [BTreeMap<u64, BucketKey>; 2],
    last_turn: u64,
    wakes: BTreeSet<(Instant, BucketKey)>,
    idle: BTreeSet<(Instant, BucketKey)>,
}

impl Buckets {
    pub(super) fn find(&self, key: BucketKey) -> Option<&Bucket> {
        self.all.get(&key).map(Box::as_ref)
    }

    /// A bucket, which is created if necessary. Call [`Self::line_up`] or [`Self::rest`] after a change.
    pub(super) fn open(&mut self, key: BucketKey) -> &mut Bucket {
        self.all.entry(key).or_default()
    }

    /// Lets a bucket wait for its turn, unless it does already.
    pub(super) fn line_up(&mut self, key: BucketKey) {
        if !matches!(self.open(key).schedule, Schedule::Turn(_)) {
            self.last_turn += 1;
            self.schedule(key, Schedule::Turn(self.last_turn));
        }
    }

    /// Takes a bucket out of the line, until an answer comes or until `wake`. An unused one will be forgotten.
    pub(super) fn rest(&mut self, key: BucketKey, wake: Option<Instant>) {
        let bucket = self.open(key);
        if bucket.in_flight > 0 || !bucket.queue.is_empty() {
            return self.schedule(key, wake.map_or(Schedule::Busy, Schedule::Wake));
        }
        // An emptied map keeps its last node.
        bucket.queue = BTreeMap::new();
        match bucket.window {
            Some(window) => self.schedule(key, Schedule::Idle(window.reset_at + IDLE_KEPT_FOR)),
            None => {
                self.schedule(key, Schedule::Busy);
                self.all.remove(&key);
            }
        }
    }

    /// Sends a bucket that has had its turn out of the line.
    pub(super) fn end_turn(&mut self, key: BucketKey) {
        self.schedule(key, Schedule::Busy);
    }

    /// The first bucket in a caller's line, with its place.
    pub(super) fn next_turn(&self, caller: Caller) -> Option<(u64, BucketKey)> {
        self.turns[caller as usize].first_key_value().map(|(place, key)| (*place, *key))
    }

    pub(super) fn next_wake(&self) -> Option<(Instant, BucketKey)> {
        self.wakes.first().copied()
    }

    pub(super) fn forget_idle(&mut self, now: Instant) {
        while let Some(&(at, key)) = self.idle.first()
            && (at <= now || self.idle.len() > IDLE_MAX)
        {
            self.idle.pop_first();
            self.all.remove(&key);
        }
    }

    fn schedule(&mut self, key: BucketKey, next: Schedule) {
        let before = std::mem::replace(&mut self.open(key).schedule, next);
        let turns = &mut self.turns[key.caller as usize];
        match before {
            Schedule::Busy => false,
            Schedule::Turn(place) => turns.remove(&place).is_some(),
            Schedule::Wake(at) => self.wakes.remove(&(at, key)),
            Schedule::Idle(at) => self.idle.remove(&(at, key)),
        };
        match next {
            Schedule::Busy => false,
            Schedule::Turn(place) => turns.insert(place, key).is_none(),
            Schedule::Wake(at) => self.wakes.insert((at, key)),
            Schedule::Idle(at) => self.idle.insert((at, key)),
        };
    }

    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        let turns: usize = self.turns.iter().map(BTreeMap::len).sum();
        self.all.len() + turns + self.wakes.len() + self.idle.len()
    }
}
