//! Tells Discord's time, even if this machine's clock is wrong.
//!
//! An interaction's id and an answer's `Date` each name a time that has passed at Discord. The clock runs on from the
//! latest of these, so it may be behind, but is not ahead. Nothing looks older than it is.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use reqwest::header::{DATE, HeaderMap};
use tokio::time::Instant;

use super::retry_after::http_date;
use apolo_base::model::{UnixMillis, Unpoisoned as _};

/// The epoch of Discord's ids.
const DISCORD_EPOCH_MS: u64 = 1_420_070_400_000;

/// The bits of an id below its time, which is in milliseconds.
pub(super) const BELOW_TIME: u32 = 22;

/// `Date` has whole seconds.
const DATE_STEP: Duration = Duration::from_secs(1);

/// The clock loses one part in this many, which is more than a machine's quartz gains.
const DRIFT_PARTS: u32 = 10_000;

/// Discord's time, as far as a node has seen it. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct DiscordClock(Arc<Mutex<Option<ClockReading>>>);

/// A time that had passed at Discord by `at`.
#[derive(Clone, Copy, Debug)]
struct ClockReading {
    time: UnixMillis,
    at: Instant,
    /// Whether an interaction has ever arrived live, which is far more exact than a `Date`.
    is_exact: bool,
}

impl DiscordClock {
    /// When the thing with this id was made.
    pub const fn made_at(id: u64) -> UnixMillis {
        UnixMillis((id >> BELOW_TIME) + DISCORD_EPOCH_MS)
    }

    /// How long ago the thing with this id was made, at least. Zero while Discord's time is unknown.
    pub fn age(&self, id: u64, now: Instant) -> Duration {
        self.reading()
            .map_or(Duration::ZERO, |reading| reading.time_at(now).since(Self::made_at(id)))
    }

    /// How much older than its [`Self::age`] a thing may be.
    pub fn error(&self) -> Duration {
        if self.reading().is_some_and(|reading| reading.is_exact) {
            Duration::ZERO
        } else {
            DATE_STEP
        }
    }

    /// Whether the thing with this id was certainly made within the last `time`.
    pub fn is_younger_than(&self, id: u64, time: Duration, now: Instant) -> bool {
        self.age(id, now) + self.error() < time
    }

    /// Discord's time. Until Discord has shown it, this is the machine's.
    pub fn now(&self) -> UnixMillis {
        self.reading().map_or_else(UnixMillis::now, |reading| reading.time_at(Instant::now()))
    }

    /// Learns from an interaction that has waited in the cluster, or that Discord has replayed.
    pub(crate) fn observe_late(&self, id: u64, waited: Duration, now: Instant) {
        self.advance(ClockReading {
            time: Self::made_at(id).plus(waited),
            at: now,
            is_exact: false,
        });
    }

    /// Learns from an interaction that Discord has just made.
    pub fn observe_live(&self, id: u64, now: Instant) {
        self.advance(ClockReading { time: Self::made_at(id), at: now, is_exact: true });
    }

    /// Learns from a successful answer. Others may come from a proxy, with a clock of its own.
    pub fn observe_answer(&self, headers: &HeaderMap, now: Instant) {
        let date = headers.get(DATE).and_then(|header| header.to_str().ok()).and_then(http_date);
        let Some(time) = date else { return };
        // An answer is never replayed. So a clock that is far ahead of it has been misled, and starts anew.
        self.0
            .lock()
            .unpoisoned()
            .take_if(|reading| reading.time_at(now) > time.plus(3 * DATE_STEP));
        self.advance(ClockReading { time, at: now, is_exact: false });
    }

    fn reading(&self) -> Option<ClockReading> {
        *self.0.lock().unpoisoned()
    }

    fn advance(&self, seen: ClockReading) {
        let mut reading = self.0.lock().unpoisoned();
        let known = reading.unwrap_or(seen);
        let latest = if known.time_at(seen.at) > seen.time { known } else { seen };
        *reading = Some(ClockReading { is_exact: known.is_exact || seen.is_exact, ..latest });
    }
}

impl ClockReading {
    fn time_at(self, now: Instant) -> UnixMillis {
        let passed = now.saturating_duration_since(self.at);
        self.time.plus(passed.saturating_sub(passed / DRIFT_PARTS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    /// An id that was made this many seconds after Discord's epoch.
    const fn id(second: u64) -> u64 {
        (second * 1_000) << BELOW_TIME
    }

    /// An answer from one minute after Discord's epoch.
    fn answer() -> HeaderMap {
        HeaderMap::from_iter([(DATE, "Thu, 01 Jan 2015 00:01:00 GMT".parse().unwrap())])
    }

    #[test]
    fn a_replayed_interaction_has_its_true_age_whatever_the_machines_clock_says() {
        let clock = DiscordClock::default();
        let start = Instant::now();
        assert_eq!(clock.age(id(0), start), Duration::ZERO);

        clock.observe_live(id(0), start);
        clock.observe_late(id(1), Duration::ZERO, start + seconds(5));

        assert_eq!(clock.age(id(1), start + seconds(5)).as_millis(), 3_999);
        assert_eq!(clock.error(), Duration::ZERO);
    }

    #[test]
    fn an_answer_tells_the_age_of_the_first_interaction_within_a_second() {
        let clock = DiscordClock::default();
        let now = Instant::now();

        clock.observe_answer(&answer(), now);
        clock.observe_late(id(53), Duration::ZERO, now);

        assert_eq!((clock.age(id(53), now), clock.error()), (seconds(7), seconds(1)));
    }

    #[test]
    fn an_answer_corrects_a_clock_that_an_id_from_the_future_has_misled() {
        for (second, age) in [(61, 1), (u64::from(u32::MAX), 0)] {
            let clock = DiscordClock::default();
            let now = Instant::now();
            clock.observe_live(id(second), now);

            clock.observe_answer(&answer(), now);

            assert_eq!(clock.age(id(60), now), seconds(age));
        }
    }

    #[test]
    fn a_fast_quartz_ages_no_interaction_after_a_quiet_day() {
        let clock = DiscordClock::default();
        let start = Instant::now();

        clock.observe_live(id(0), start);

        assert_eq!(clock.age(id(86_400), start + seconds(86_405)), Duration::ZERO);
    }
}
