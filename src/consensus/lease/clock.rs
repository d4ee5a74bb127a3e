//! The clock that measures leases.
//!
//! It uses the machine's uptime, because `Instant` in std and tokio stops while the machine is suspended. With such a
//! clock, a node would use its lease for longer than the voters allow.

use std::{
    ops::{Add, Sub},
    time::Duration,
};

use tokio::time::Instant;

use apolo_base::hooks;
use apolo_base::system;

/// A point in time on one machine, counted from when the machine was started.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Moment(u64);

impl Moment {
    /// Earlier than every other moment.
    pub const NEVER: Self = Self(0);
    /// Later than every other moment.
    pub const FOREVER: Self = Self(u64::MAX);

    /// The time since `earlier`, or zero if `earlier` is the later one.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    pub(super) const fn nanos(self) -> u64 {
        self.0
    }

    pub(super) const fn of_nanos(nanos: u64) -> Self {
        Self(nanos)
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(nanos(span)))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(span)))
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

/// The source of moments.
#[derive(Clone, Copy, Debug, Default)]
pub enum Clock {
    /// The machine's clock, which continues during a suspend.
    #[default]
    Boottime,
    /// tokio's clock, which simulations control. Moments are counted from this instant.
    Simulated(Instant),
}

/// How long after [`Moment::NEVER`] a simulation begins. It is not zero, so that durations can be subtracted.
const SIMULATION_BEGINS: Duration = Duration::from_hours(24);

impl Clock {
    /// The current moment. On Linux this needs no system call, and takes some tens of nanoseconds.
    #[must_use]
    pub fn now(self) -> Moment {
        match self {
            Self::Boottime => Moment(nanos(hooks::uptime().unwrap_or_else(system::uptime))),
            Self::Simulated(base) => Moment(nanos(SIMULATION_BEGINS + base.elapsed())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machines_clock_goes_on() {
        let before = Clock::Boottime.now();
        let after = Clock::Boottime.now();

        assert!(after >= before && before > Moment::NEVER);
    }
}
