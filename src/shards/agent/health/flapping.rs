//! Finds shards that keep reconnecting. Pure.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// This many connections within [`WITHIN`] are too many. Discord asks every shard to reconnect about once in a few
/// hours. A shard that reconnects every two minutes has a problem.
const CONNECTIONS_MAX: usize = 5;

/// The period in which connections are counted.
const WITHIN: Duration = Duration::from_secs(600);

/// How many connections are remembered at most.
const KEPT_MAX: usize = 64;

/// The latest connections of a shard.
#[derive(Clone, Debug, Default)]
pub(in crate::agent) struct Flapping {
    connected: bool,
    /// Whether it has been connected before.
    begun: bool,
    /// When the latest reconnects happened. The first connection does not count.
    at: VecDeque<Instant>,
    /// Whether there were too many at the last check.
    pub(super) found: bool,
}

impl Flapping {
    /// Notes whether events are flowing. Failed attempts to connect don't count; they are another problem. If the shard
    /// reconnected too often in the last ten minutes, returns how often.
    pub(in crate::agent) fn observe(&mut self, now: Instant, connected: bool) -> Option<usize> {
        let was = std::mem::replace(&mut self.connected, connected);
        if connected && !was && std::mem::replace(&mut self.begun, true) {
            self.at.push_back(now);
            self.at.drain(..self.at.len().saturating_sub(KEPT_MAX));
        }
        self.at.retain(|at| now.saturating_duration_since(*at) <= WITHIN);
        (self.at.len() >= CONNECTIONS_MAX).then_some(self.at.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_reconnects_for_ever_is_found_and_one_that_stopped_is_let_off() {
        let mut flapping = Flapping::default();
        let mut now = Instant::now();
        assert_eq!(flapping.observe(now, true), None);

        let found: Vec<_> = (0..6)
            .map(|_| {
                now += Duration::from_secs(60);
                flapping.observe(now, false);
                flapping.observe(now, true)
            })
            .collect();

        assert_eq!(found, [None, None, None, None, Some(5), Some(6)]);
        assert_eq!(flapping.observe(now + WITHIN, true), None);
    }

    #[test]
    fn an_occasional_reconnect_is_not_flapping() {
        let mut flapping = Flapping::default();
        let mut now = Instant::now();

        for _ in 0..100 {
            now += Duration::from_secs(180);
            flapping.observe(now, false);
            assert_eq!(flapping.observe(now, true), None);
        }
    }

    #[test]
    fn an_outage_of_any_length_is_one_reconnect() {
        let mut flapping = Flapping::default();
        let mut now = Instant::now();
        flapping.observe(now, true);

        for _ in 0..100 {
            now += Duration::from_secs(5);
            assert_eq!(flapping.observe(now, false), None);
        }
        assert_eq!(flapping.observe(now, true), None);
    }
}
