//! Timing profiles.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// How quickly a cluster notices a lost node. All nodes must have the same profile, because leases are safe only if all
/// nodes use the same times.
///
/// New variants go to the end: their position is their number on the wire.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
pub enum Profile {
    /// For rented machines: syncs of up to 500 ms, and round trips of up to 200 ms.
    #[default]
    Lan,
    /// For nodes in one data centre whose disks and processors always answer within 30 ms.
    Fast,
    /// For machines that pause for seconds.
    Wan,
}

/// A text that is not a profile.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("is not a profile")]
pub struct NoProfile;

impl Profile {
    /// Every profile.
    pub const ALL: [Self; 3] = [Self::Lan, Self::Fast, Self::Wan];

    /// The profile as the setting names it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Fast => "fast",
            Self::Wan => "wan",
        }
    }

    /// After it has heard from the leader, a follower gives no vote for this long. It campaigns within twice this time.
    #[must_use]
    pub const fn election(self) -> Duration {
        Duration::from_millis(match self {
            Self::Lan => 500,
            Self::Fast => 300,
            Self::Wan => 2_000,
        })
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Profile {
    type Err = NoProfile;

    fn from_str(word: &str) -> Result<Self, NoProfile> {
        Self::ALL.into_iter().find(|profile| profile.as_str() == word).ok_or(NoProfile)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_parses_from_its_name() {
        for profile in Profile::ALL {
            assert_eq!(profile.to_string().parse(), Ok(profile));
        }
        assert_eq!("quick".parse::<Profile>(), Err(NoProfile));
    }
}
