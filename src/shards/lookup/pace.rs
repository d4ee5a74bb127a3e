//! Spreads a flood of queries over time. Events share the node's threads with them, and would otherwise queue behind.

use std::{sync::Mutex, thread::available_parallelism, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::error::{LookupError, unavailable};
use apolo_base::model::Unpoisoned as _;

/// How many queries a node starts in a second, for each of its cores.
const RATE_A_CORE: u32 = 4_000;

/// Further cores don't count, because one thread reads all copies of a node.
const CORES_MAX: usize = 4;

/// The queries of this much time may start together after a pause.
const BURST: Duration = Duration::from_millis(10);

/// A query that would have to wait longer is refused.
const WAIT_MAX: Duration = Duration::from_secs(1);

pub(super) struct Pace {
    step: Duration,
    /// When the time of all admitted queries is used up.
    free_at: Mutex<Instant>,
}

impl Pace {
    pub(super) fn of_this_machine() -> Self {
        let cores = available_parallelism().map_or(1, usize::from).min(CORES_MAX);
        Self::new(RATE_A_CORE * cores as u32, Instant::now())
    }

    fn new(rate: u32, now: Instant) -> Self {
        Self { step: Duration::from_secs(1) / rate, free_at: Mutex::new(now) }
    }

    /// Waits for the turn of a query that counts as `cost` plain ones.
    pub(super) async fn wait(&self, cost: u32) -> Result<(), LookupError> {
        let now = Instant::now();
        let wait =
            self.admit(cost, now).ok_or_else(|| unavailable("this node gets too many queries"))?;
        if !wait.is_zero() {
            sleep_until(now + wait).await;
        }
        Ok(())
    }

    fn admit(&self, cost: u32, now: Instant) -> Option<Duration> {
        let mut free_at = self.free_at.lock().unpoisoned();
        let wait = free_at.saturating_duration_since(now + BURST);
        if wait > WAIT_MAX {
            return None;
        }
        *free_at = now.max(*free_at) + self.step * cost;
        Some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_waits_and_then_is_refused_without_a_debt() {
        let now = Instant::now();
        let pace = Pace::new(1_000, now);

        let waits: Vec<_> = (0..9_000).filter_map(|_| pace.admit(1, now)).collect();

        assert_eq!((waits[10], waits[11].as_millis()), (Duration::ZERO, 1));
        assert_eq!(waits.last(), Some(&WAIT_MAX));
        assert_eq!(pace.admit(1, now + WAIT_MAX + BURST), Some(Duration::ZERO));
    }
}
