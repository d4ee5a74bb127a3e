//! How many probes may be sent. Each may draw a 429, which counts towards the ban.

use std::time::Duration;

use tokio::time::Instant;

/// The time between two probes of a guess that is probably right. With the answer's way, a wrong one lasts for 2 s.
pub(super) const PROBE_GAP: Duration = Duration::from_millis(1_500);

/// A token bucket. Half of it is reserved for new guesses, so that floods don't keep them from being tested.
#[derive(Debug)]
pub(super) struct ProbeBudget {
    size: u32,
    refills_every: Duration,
    full_at: Option<Instant>,
}

impl ProbeBudget {
    /// For the whole cluster: 1,000 in ten minutes, which is a tenth of the ban.
    pub(super) const LIMITS: Self =
        Self { size: 400, refills_every: Duration::from_secs(1), full_at: None };

    /// For each node that Cloudflare refuses: 360 in ten minutes.
    pub(super) const BAN: Self =
        Self { size: 60, refills_every: Duration::from_secs(2), full_at: None };

    /// When there is room for a probe.
    pub(super) fn opens_at(&self, now: Instant) -> Instant {
        self.lacks_less_than(self.size, now)
    }

    /// When there is room for a probe that promises little.
    pub(super) fn spare_at(&self, now: Instant) -> Instant {
        self.lacks_less_than(self.size / 2, now)
    }

    pub(super) fn spend(&mut self, now: Instant) {
        self.full_at = Some(self.full_at.map_or(now, |at| at.max(now)) + self.refills_every);
    }

    fn lacks_less_than(&self, count: u32, now: Instant) -> Instant {
        let until_full = self.full_at.map_or(Duration::ZERO, |at| at - now);
        now + until_full.saturating_sub(self.refills_every * (count - 1))
    }
}
