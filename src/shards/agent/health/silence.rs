//! Finds silent shards: connected, with acknowledged heartbeats, but without an event for `SHARD_TIMEOUT`, while other
//! shards on this node get theirs. Pure.
//!
//! A quiet shard is not necessarily broken. So a shard is judged by the calmest of the ten minutes before it fell
//! silent. The burst at the start of a session does not count as its usual rate, and a bot that rarely gets an event
//! may be quiet for an hour.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use apolo_base::model::{Sequence, ShardId};

/// A shard counts as silent once at least this many events were to be expected. If events are independent, the
/// probability of seeing none of them is e⁻⁵⁰.
const EXPECTED_MIN: f64 = 50.0;

/// The span in which events are counted.
const MINUTE: Duration = Duration::from_secs(60);

/// How many minutes of history are needed. A shard that has run for less is not judged.
const MINUTES: usize = 10;

/// How many events a shard gets.
#[derive(Clone, Debug)]
struct EventPace {
    seen: Sequence,
    /// The start of the silence: the last event, the connection, or the last time that the shard was reported as
    /// silent.
    since: Instant,
    /// Whether it is connected.
    connected: bool,
    /// The start of the current minute.
    minute_began: Instant,
    /// The number of events since then.
    minute_events: u64,
    /// The number of events in each earlier minute, up to that of the last event.
    minutes: VecDeque<u64>,
}

impl EventPace {
    fn new(now: Instant, seen: Sequence) -> Self {
        Self {
            seen,
            since: now,
            connected: true,
            minute_began: now,
            minute_events: 0,
            minutes: VecDeque::new(),
        }
    }

    fn take(&mut self, now: Instant, seen: Sequence) {
        if !std::mem::replace(&mut self.connected, true) {
            self.since = now;
            self.minute_began = now;
            self.minute_events = 0;
        }
        // If the sequence is lower, it belongs to another session.
        let fresh = seen.0.saturating_sub(self.seen.0);
        let event = seen != self.seen;
        self.seen = seen;
        if !event {
            return;
        }
        // Minutes are only counted when an event arrives. So the minutes of a silence don't change the known rate.
        let mut ended =
            now.saturating_duration_since(self.minute_began).as_secs() / MINUTE.as_secs();
        if ended > 0 {
            self.minutes.push_back(self.minute_events);
            ended = ended.min(MINUTES as u64);
            self.minutes.extend((1..ended).map(|_| 0));
            self.minutes.drain(..self.minutes.len().saturating_sub(MINUTES));
            self.minute_began = now;
            self.minute_events = 0;
        }
        self.minute_events += fresh;
        self.since = now;
    }

    /// The number of events in the calmest minute. `None` if the history is too short.
    fn calmest(&self) -> Option<u64> {
        if self.minutes.len() != MINUTES {
            return None;
        }
        self.minutes.iter().min().copied()
    }

    fn is_silent(&self, now: Instant, timeout: Duration) -> bool {
        let span = now.saturating_duration_since(self.since);
        let expected = |calmest| calmest as f64 * span.as_secs_f64() / MINUTE.as_secs_f64();
        let expects = self.calmest().is_some_and(|calmest| expected(calmest) >= EXPECTED_MIN);
        self.connected && span >= timeout && expects
    }

    /// Whether events keep coming at about the usual rate.
    fn speaks(&self, now: Instant) -> bool {
        let lately = now.saturating_duration_since(self.minute_began) < MINUTE * 2;
        let calmest = self.calmest().unwrap_or(u64::MAX);
        let last = self.minutes.back().copied().unwrap_or_default();
        self.connected && lately && calmest > 0 && last.saturating_mul(2) >= calmest
    }
}

/// The event rates of the shards that run here.
#[derive(Debug, Default)]
pub(in crate::agent) struct Silence(BTreeMap<ShardId, EventPace>);

impl Silence {
    /// Updates the rates with the last received sequence of each shard, or `None` if it is not connected.
    pub(in crate::agent) fn observe(
        &mut self,
        now: Instant,
        running: &BTreeMap<ShardId, Option<Sequence>>,
    ) {
        self.0.retain(|shard, _| running.contains_key(shard));
        for (shard, seen) in running {
            match (self.0.get_mut(shard), seen) {
                (Some(known), Some(seen)) => known.take(now, *seen),
                (Some(known), None) => known.connected = false,
                (None, Some(seen)) => {
                    self.0.insert(*shard, EventPace::new(now, *seen));
                }
                (None, None) => {}
            }
        }
    }

    /// Returns the shards that are silent at `now`, each at most once in `timeout`. If there are more silent shards
    /// than active ones, the result is empty: then Discord is down or this node is cut off, and a restart would not
    /// help.
    pub(super) fn take_silent(&mut self, now: Instant, timeout: Duration) -> Vec<ShardId> {
        let silent = self.0.iter().filter(|(_, pace)| pace.is_silent(now, timeout));
        let found: Vec<ShardId> = silent.map(|(shard, _)| *shard).collect();
        if found.len() > self.0.values().filter(|pace| pace.speaks(now)).count() {
            return Vec::new();
        }
        for shard in &found {
            if let Some(pace) = self.0.get_mut(shard) {
                pace.since = now;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(180);
    const STEP: Duration = Duration::from_secs(1);
    /// Seconds until a shard has enough history.
    const KNOWN: u32 = 700;

    struct Fleet {
        silence: Silence,
        now: Instant,
        seen: BTreeMap<ShardId, Option<Sequence>>,
    }

    impl Fleet {
        fn of(shards: u32) -> Self {
            let seen = (0..shards).map(|shard| (ShardId(shard), Some(Sequence(1)))).collect();
            Self { silence: Silence::default(), now: Instant::now(), seen }
        }

        /// Lets seconds pass in which each of these shards gets this many events a second.
        fn pass(&mut self, seconds: u32, events: &[(u32, u64)]) -> Vec<ShardId> {
            let mut found = Vec::new();
            for _ in 0..seconds {
                self.now += STEP;
                for (shard, count) in events {
                    self.seen.get_mut(&ShardId(*shard)).unwrap().as_mut().unwrap().0 += count;
                }
                self.silence.observe(self.now, &self.seen);
                found.extend(self.silence.take_silent(self.now, TIMEOUT));
            }
            found
        }

        fn reconnect(&mut self, shard: u32, others: &[(u32, u64)]) {
            let before = self.seen.insert(ShardId(shard), None).unwrap();
            assert_eq!(self.pass(2, others), []);
            // RESUMED is an event too.
            self.seen.insert(ShardId(shard), before.map(|seen| Sequence(seen.0 + 1)));
        }
    }

    #[test]
    fn a_shard_that_falls_silent_while_the_others_go_on_is_found_after_the_timeout() {
        let mut fleet = Fleet::of(3);
        assert_eq!(fleet.pass(KNOWN, &[(0, 5), (1, 5), (2, 5)]), []);

        assert_eq!(fleet.pass(179, &[(0, 5), (2, 5)]), []);
        assert_eq!(fleet.pass(1, &[(0, 5), (2, 5)]), [ShardId(1)]);
        assert_eq!(fleet.pass(179, &[(0, 5), (2, 5)]), [], "once in a timeout");
    }

    #[test]
    fn a_shard_that_is_silent_again_after_it_started_anew_is_found_again() {
        let mut fleet = Fleet::of(3);
        fleet.pass(KNOWN, &[(0, 5), (1, 5), (2, 5)]);
        assert_eq!(fleet.pass(180, &[(0, 5), (2, 5)]), [ShardId(1)]);
        fleet.reconnect(1, &[(0, 5), (2, 5)]);

        assert_eq!(fleet.pass(179, &[(0, 5), (2, 5)]), []);
        assert_eq!(fleet.pass(5, &[(0, 5), (2, 5)]), [ShardId(1)]);
    }

    #[test]
    fn the_burst_of_a_new_session_is_no_pace() {
        for burst in [60, 170, 2_500] {
            let mut fleet = Fleet::of(3);
            fleet.pass(1, &[(1, burst)]);

            assert_eq!(fleet.pass(4_000, &[(0, 5), (2, 5)]), []);
            fleet.pass(1, &[(1, burst)]);
            assert_eq!(fleet.pass(4_000, &[(0, 5), (2, 5)]), []);
        }
    }

    #[test]
    fn a_shard_that_says_little_may_be_quiet() {
        let mut fleet = Fleet::of(3);
        for _ in 0..20 {
            fleet.pass(1, &[(1, 40)]);
            fleet.pass(150, &[(0, 5), (2, 5)]);
        }

        assert_eq!(fleet.pass(1_000, &[(0, 5), (2, 5)]), []);
    }

    #[test]
    fn where_all_fall_silent_it_is_not_the_shards_though_one_of_them_reconnects() {
        let mut fleet = Fleet::of(4);
        fleet.pass(KNOWN, &[(0, 5), (1, 6), (2, 7), (3, 8)]);

        assert_eq!(fleet.pass(170, &[]), []);
        fleet.reconnect(3, &[]);

        assert_eq!(fleet.pass(3_600, &[]), []);
    }

    #[test]
    fn a_single_shard_has_no_other_to_be_compared_with() {
        let mut fleet = Fleet::of(1);
        fleet.pass(KNOWN, &[(0, 50)]);

        assert_eq!(fleet.pass(3_600, &[]), []);
    }
}
