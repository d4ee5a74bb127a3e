//! Tells the age of an interaction. Pure.

use std::time::Duration;

use tokio::time::Instant;

use super::BELOW_TIME;
use crate::base::model::UnixMillis;

/// The epoch of Discord's ids.
const DISCORD_EPOCH_MS: i128 = 1_420_070_400_000;

/// How long the fastest arrival is remembered at least. Clocks drift by a few milliseconds in this time.
const PERIOD: Duration = Duration::from_mins(10);

/// Discord's clock. The interaction that has recently arrived fastest counts as having taken no time. Until one has
/// arrived, this machine's clock counts as right.
#[derive(Debug)]
pub(super) struct AgeClock {
    /// The wall clock is read once, because it may be set later.
    origin: (Instant, UnixMillis),
    period_began: Instant,
    /// The least apparent age at arrival, in this period and in the one before.
    fastest_ms: [Option<i128>; 2],
}

impl AgeClock {
    pub(super) const fn new(now: Instant, wall: UnixMillis) -> Self {
        Self { origin: (now, wall), period_began: now, fastest_ms: [None; 2] }
    }

    /// Learns from an interaction that arrives now.
    pub(super) fn calibrate(&mut self, id: u64, now: Instant) {
        if now.duration_since(self.period_began) >= PERIOD {
            (self.period_began, self.fastest_ms) = (now, [None, self.fastest_ms[0]]);
        }
        let age = self.apparent_age_ms(id, now);
        self.fastest_ms[0] = Some(self.fastest_ms[0].map_or(age, |fastest| fastest.min(age)));
    }

    pub(super) fn age_ms(&self, id: u64, now: Instant) -> u32 {
        let fastest = self.fastest_ms.into_iter().flatten().min().unwrap_or(0);
        u32::try_from((self.apparent_age_ms(id, now) - fastest).max(0)).unwrap_or(u32::MAX)
    }

    fn apparent_age_ms(&self, id: u64, now: Instant) -> i128 {
        let wall = self.origin.1.plus(now.duration_since(self.origin.0));
        i128::from(wall.0) - DISCORD_EPOCH_MS - i128::from(id >> BELOW_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replayed_interaction_has_its_true_age_whatever_the_machines_clock_says() {
        for wall in [0, 1_420_070_400_000, 1_900_000_000_000] {
            let start = Instant::now();
            let mut clock = AgeClock::new(start, UnixMillis(wall));
            let (replayed, later) = (1_000 << BELOW_TIME, start + Duration::from_secs(5));

            clock.calibrate(0, start);
            clock.calibrate(replayed, later);

            assert_eq!(clock.age_ms(replayed, later), 4_000);
        }
    }
}
