//! Kills a node soon after its start. Its shards must be back as quickly as after any other kill, even if they had no
//! checkpoint yet.

use std::{fmt, time::Duration};

use super::{KillOptions, KillReport, kills};
use crate::clusters::ClusterError;

/// When the node is killed, counted from when all its shards are connected.
const EARLY: (Duration, Duration) = (Duration::ZERO, Duration::from_secs(3));

/// When the node is killed for comparison. By then, it has made several checkpoints.
const CALM: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(5));

/// How much longer than the slowest normal restart a restart may take. The machine may be busy, but a shard that is
/// refused once and has to wait takes even longer.
const SLACK: Duration = Duration::from_secs(2);

/// The result of the kills.
#[derive(Clone, Debug)]
pub struct EarlyReport {
    /// Kills of a node that had run for some seconds.
    pub calm: KillReport,
    /// Kills soon after a start.
    pub early: KillReport,
}

/// Kills a node `calm` times after it has run for some seconds, and then [`KillOptions::rounds`] times soon after its
/// start.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`EarlyReport::holds`].
pub async fn early_kills(
    options: &KillOptions,
    calm: u64,
    told: impl Fn(u64),
) -> Result<EarlyReport, ClusterError> {
    let few = KillOptions { rounds: calm, life: CALM, ..options.clone() };
    let calm_report = kills(&few, &told).await?;
    let many = KillOptions { life: EARLY, ..options.clone() };
    let early = kills(&many, |round| told(calm + round)).await?;
    Ok(EarlyReport { calm: calm_report, early })
}

impl EarlyReport {
    /// Whether all shards resumed after each kill, no event was lost, and no restart took longer than a normal one.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.calm.holds()
            && self.early.holds()
            && self.early.slowest() <= self.calm.slowest() + SLACK
    }
}

impl fmt::Display for EarlyReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "after 4 to 5 s\n{}\nwithin the first 3 s\n{}", self.calm, self.early)
    }
}
