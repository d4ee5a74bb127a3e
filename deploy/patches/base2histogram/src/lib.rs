//! Stands in for the crate `base2histogram`, with only what openraft calls. It records nothing.
//!
//! The real crate (up to 0.2.4) fills 27 MB of tables for its first histogram. openraft always makes some, although only
//! its feature `runtime-stats` can read them. Delete this crate when either has changed.

use std::{fmt, marker::PhantomData};

/// A histogram that stays empty.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates one.
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Does nothing.
    pub fn record(&mut self, _value: u64) {}

    /// Does nothing.
    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns zeros.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The number of samples, and their percentiles.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[expect(missing_docs, reason = "all are zero")]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}

/// A chart that stays empty.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates one.
    pub fn new() -> Self {
        Self
    }

    /// Does nothing.
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
