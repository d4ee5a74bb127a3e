//! The fencing number of an assignment.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::LogIndex;

/// A shard's fencing number. It grows whenever the shard gets a new owner, and commands with a lower one are ignored.
///
/// It consists of the cluster's generation and the log index of the entry that assigned the shard. A recovery from a
/// lost quorum raises the generation, so that nodes that still follow the old log are fenced too.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
pub struct Epoch {
    /// The cluster's generation.
    pub generation: u32,
    /// The index of the log entry that made the assignment.
    pub index: LogIndex,
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.generation, self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_generation_beats_every_index_of_a_lower_one() {
        let old = Epoch { generation: 1, index: LogIndex(900) };
        let new = Epoch { generation: 2, index: LogIndex(3) };

        assert!(new > old);
    }
}
