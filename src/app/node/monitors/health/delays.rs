//! Notices from a late timer that the process was paused, or gets too little processor time. Pure.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use apolo_base::model::whole_millis;

/// How long the timer sleeps at most while it is on time.
pub(super) const CALM_TICK: Duration = Duration::from_millis(250);

/// How long it sleeps while a recent tick was late by [`DOUBT_MIN`].
const TICK: Duration = Duration::from_millis(100);
const DOUBT_MIN: Duration = Duration::from_millis(20);

/// A tick that is this late was a pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// For how long a pause is reported, so that a person can still see it.
const PAUSE_TOLD_FOR: Duration = Duration::from_secs(30);

/// Shorter delays are added up over this time. It bounds their number too.
const SPAN: Duration = Duration::from_secs(5);

/// A process that waits for this share of the time is starved.
const WAITING_PERCENT_MIN: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct Delays {
    /// When each tick came, and how late.
    ticks: VecDeque<(Instant, Duration)>,
    due: Option<Instant>,
    last_pause: Option<(Instant, Duration)>,
}

impl Delays {
    /// Returns when the next tick is due, which is at `calm` unless ticks have been late.
    pub(super) fn tick(&mut self, now: Instant, calm: Instant) -> Instant {
        let mut late = self.overdue(now);
        if late >= PAUSE_MIN {
            self.last_pause = Some((now, std::mem::take(&mut late)));
        }
        self.ticks.retain(|(at, _)| now.duration_since(*at) < SPAN);
        self.ticks.push_back((now, late));
        let has_doubt = self.ticks.iter().any(|(_, late)| *late >= DOUBT_MIN);
        *self.due.insert(if has_doubt { now + TICK } else { calm })
    }

    /// The length of a current or recent pause.
    pub(super) fn paused_ms(&self, now: Instant) -> Option<u64> {
        let recent = self.last_pause.filter(|(at, _)| now.duration_since(*at) < PAUSE_TOLD_FOR);
        let current = Some(self.overdue(now)).filter(|late| *late >= PAUSE_MIN);
        current.or_else(|| recent.map(|(_, late)| late)).map(whole_millis)
    }

    /// The share of the time that the process has waited for a processor, if that is too much.
    pub(super) fn starved_percent(&self) -> Option<u64> {
        let waited = whole_millis(self.ticks.iter().map(|(_, late)| *late).sum());
        Some((waited * 100 / whole_millis(SPAN)).min(100))
            .filter(|percent| *percent >= WAITING_PERCENT_MIN)
    }

    fn overdue(&self, now: Instant) -> Duration {
        self.due.map_or(Duration::ZERO, |due| now.duration_since(due))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_delay_is_a_pause_many_short_ones_are_starvation_and_both_pass() {
        let mut delays = Delays::default();
        let mut now = Instant::now();
        let mut ticks = |count, late_ms| {
            for _ in 0..count {
                now = delays.due.unwrap_or(now) + Duration::from_millis(late_ms);
                delays.tick(now, now + CALM_TICK);
            }
            (delays.paused_ms(now), delays.starved_percent())
        };

        assert_eq!(ticks(100, 2), (None, None));
        assert_eq!(ticks(1, 3_000), (Some(3_000), None));
        assert_eq!(ticks(150, 100), (None, Some(50)));
        assert_eq!(ticks(50, 0), (None, None));
    }
}
