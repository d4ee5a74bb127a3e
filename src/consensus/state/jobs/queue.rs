//! A queue's state other than its jobs.

use serde::{Deserialize, Serialize};

use super::limits::BURST_US;

/// The limits of a queue, over all nodes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueLimits {
    /// How many of its jobs run at once.
    pub at_once: Option<u32>,
    /// How many of its jobs start in a time.
    pub rate: Option<JobRate>,
}

/// A number of jobs per period, evenly spread.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub struct JobRate {
    /// How many.
    #[cfg_attr(feature = "testing", schemars(range(min = 1)))]
    pub jobs: u32,
    /// In which time, in milliseconds.
    #[cfg_attr(feature = "testing", schemars(range(min = 1)))]
    pub per_ms: u32,
}

/// A queue's settings, and how far its rate has been used.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct QueueSettings {
    /// No more jobs are started.
    pub paused: bool,
    /// Its limits.
    pub limits: QueueLimits,
    /// When the next job would start if all started exactly at their rate, in microseconds of logical time.
    pub(super) next_start_us: u64,
}

impl JobRate {
    fn spacing_us(self) -> u64 {
        u64::from(self.per_ms) * 1_000 / u64::from(self.jobs.max(1))
    }
}

impl QueueSettings {
    /// Replaces the limits. With a new rate, the next job waits at most as long as that rate demands.
    pub(super) fn set_limits(&mut self, limits: QueueLimits, now_ms: u64) {
        if limits.rate != self.limits.rate {
            let spacing_us = limits.rate.map_or(0, JobRate::spacing_us);
            let latest_us = now_ms.saturating_mul(1_000).saturating_add(spacing_us);
            self.next_start_us = self.next_start_us.min(latest_us);
        }
        self.limits = limits;
    }

    /// When the next job may start, in milliseconds of logical time. `None` if it may start now.
    pub(super) fn starts_at(&self, now_ms: u64) -> Option<u64> {
        self.limits.rate?;
        let at_ms = self.next_start_us.saturating_sub(BURST_US).div_ceil(1_000);
        (at_ms > now_ms).then_some(at_ms)
    }

    /// Counts a start.
    pub(super) fn start(&mut self, now_ms: u64) {
        if let Some(rate) = self.limits.rate {
            let now_us = now_ms.saturating_mul(1_000);
            self.next_start_us = self.next_start_us.max(now_us).saturating_add(rate.spacing_us());
        }
    }
}
