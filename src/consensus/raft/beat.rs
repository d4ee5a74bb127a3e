//! The times at which a node's periodic loops wake.
//!
//! Waking a thread costs more than a round of most loops. So their periods count from one instant, and loops that are
//! due together share a wake-up. Voters take that instant from their leader. Their requests to each other then
//! find them awake, and carry QUIC's acknowledgements. Learners keep their own, so that they do not all ask at once.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

use apolo_base::model::Unpoisoned as _;

/// A beat that is this close to another one stays.
const CLOSE: Duration = Duration::from_millis(4);

/// How often in a row it must be further away to move. A single packet may be late, and each move shortens a period.
const MISSES_MAX: u8 = 8;

/// The instant from which a node's periods count. Clones share it.
#[derive(Clone, Debug)]
pub struct Beat(Arc<Mutex<BeatPhase>>);

#[derive(Debug)]
struct BeatPhase {
    began: Instant,
    /// The sum of all moves.
    ahead: Duration,
    misses: u8,
}

impl Beat {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(BeatPhase {
            began: Instant::now(),
            ahead: Duration::ZERO,
            misses: 0,
        })))
    }

    /// The end of the current period. It is in the future, by `period` at most.
    pub fn next(&self, period: Duration) -> Instant {
        let phase = self.0.lock().unpoisoned();
        let now = Instant::now();
        now + phase.left(period, now)
    }

    /// Waits for the end of the current period.
    pub fn tick(&self, period: Duration) -> Sleep {
        sleep_until(self.next(period))
    }

    /// Follows another node, whose period has just ended.
    pub(crate) fn follow(&self, period: Duration) {
        let mut phase = self.0.lock().unpoisoned();
        let left = phase.left(period, Instant::now());
        let is_close = left.min(period.saturating_sub(left)) <= CLOSE;
        phase.misses = if is_close { 0 } else { phase.misses + 1 };
        if phase.misses == MISSES_MAX {
            phase.ahead += left;
            phase.misses = 0;
        }
    }
}

impl BeatPhase {
    fn left(&self, period: Duration, now: Instant) -> Duration {
        let elapsed = (now - self.began + self.ahead).as_nanos();
        let period = period.as_nanos();
        Duration::from_nanos_u128(period - elapsed % period)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn loops_that_begin_at_different_times_wake_together() {
        let beat = Beat::new();
        let first = beat.next(PERIOD);
        advance(PERIOD / 2).await;

        beat.tick(PERIOD).await;

        assert_eq!(Instant::now(), first);
        assert_eq!(beat.next(PERIOD), first + PERIOD);
    }

    #[tokio::test(start_paused = true)]
    async fn a_beat_follows_another_one_but_not_each_late_packet() {
        let beat = Beat::new();
        advance(PERIOD / 4).await;
        let followed = Instant::now() + PERIOD;

        (0..MISSES_MAX).for_each(|_| beat.follow(PERIOD));
        advance(PERIOD / 2).await;
        beat.follow(PERIOD);

        assert_eq!(beat.next(PERIOD), followed);
    }
}
