//! The times at which a node's periodic loops wake.
//!
//! Waking a thread costs more than a round of most loops. So their periods count from one instant, and loops that are
//! due together share a wake-up. Each node has its own instant.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// How much [`Beat::near`] may move a time. A loop of plain sleeps falls behind by less than this in each round.
const NEAR: Duration = Duration::from_millis(4);

/// The instant from which a node's periods count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Beat(pub(super) Instant);

impl Beat {
    /// The end of the current period. It is in the future, by `period` at most.
    pub(crate) fn next(self, period: Duration) -> Instant {
        let now = Instant::now();
        now + period - Duration::from_nanos_u128((now - self.0).as_nanos() % period.as_nanos())
    }

    /// Waits for the end of the current period.
    pub(crate) fn tick(self, period: Duration) -> Sleep {
        sleep_until(self.next(period))
    }

    /// One `period` from now, or the end of the current period if that is nearly the same.
    pub(crate) fn near(self, period: Duration) -> Instant {
        let (next, whole) = (self.next(period), Instant::now() + period);
        if whole - next <= NEAR { next } else { whole }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn loops_that_begin_at_different_times_wake_together() {
        let beat = Beat(Instant::now());
        let first = beat.next(PERIOD);
        advance(PERIOD / 2).await;

        beat.tick(PERIOD).await;

        assert_eq!(Instant::now(), first);
        assert_eq!(beat.next(PERIOD), first + PERIOD);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_time_near_the_beat_is_moved() {
        let beat = Beat(Instant::now());

        advance(NEAR).await;
        assert_eq!(beat.near(PERIOD), beat.0 + PERIOD);

        advance(NEAR).await;
        assert_eq!(beat.near(PERIOD), Instant::now() + PERIOD);
    }
}
