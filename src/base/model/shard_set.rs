//! The two sets of shards that exist during a resharding, and the ids of their shards.
//!
//! A shard has two ids. In the replicated state, a live shard has its number, and a side shard has its number plus
//! [`SHARDS_MAX`]. That id changes at the switch. Its **key** contains its set instead, and never changes. Files and
//! messages between nodes use the key. In a cluster that has never been resharded, all three are equal.

use serde::{Deserialize, Serialize};

use super::{SHARDS_MAX, ShardId};

/// Counts the sets of shards that a cluster has had, from 0.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(transparent)]
#[doc(hidden)]
pub struct ShardSet(pub u16);

impl ShardSet {
    /// The set in a shard's key.
    #[must_use]
    pub const fn of_key(key: ShardId) -> Self {
        Self((key.0 / SHARDS_MAX) as u16)
    }

    /// The key of a shard of this set.
    #[must_use]
    pub const fn key(self, shard: ShardId) -> ShardId {
        ShardId(self.0 as u32 * SHARDS_MAX + shard.number().0)
    }
}

#[doc(hidden)]
impl ShardId {
    /// The number that Discord and the bot know, for an id or a key.
    #[must_use]
    pub const fn number(self) -> Self {
        Self(self.0 % SHARDS_MAX)
    }

    /// The id of the side shard with this number.
    #[must_use]
    pub const fn side(self) -> Self {
        Self(SHARDS_MAX + self.number().0)
    }

    /// Whether this is the id of a side shard.
    #[must_use]
    pub const fn is_side(self) -> bool {
        self.0 >= SHARDS_MAX
    }
}
