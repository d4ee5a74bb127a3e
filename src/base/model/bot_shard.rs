//! The shard that a bot's process believes it is.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{GuildId, ShardId, ShardTotal, shard_for_guild};

/// The maximum number of bot shards. That is enough for ten million guilds, and it limits the replicated state.
pub const BOT_SHARDS_MAX: u32 = 4_096;

/// The `[index, total]` of a process's IDENTIFY. It has the guilds that Discord's formula gives it, however many shards
/// the cluster runs.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct BotShard {
    /// The number of bot shards.
    pub total: ShardTotal,
    /// Which of them this is, counted from 0.
    pub index: u32,
}

impl BotShard {
    /// The bot shard of a bot that does not shard.
    pub const ONLY: Self = Self { total: ShardTotal::ONE, index: 0 };

    /// `None` unless `index` is below `total`, and `total` is at most [`BOT_SHARDS_MAX`].
    #[must_use]
    pub fn new(index: u64, total: u64) -> Option<Self> {
        let total = ShardTotal::new(total.try_into().ok()?).ok()?;
        let index = u32::try_from(index).ok()?;
        (index < total.get() && total.get() <= BOT_SHARDS_MAX).then_some(Self { total, index })
    }

    /// The bot shard, of `total`, that gets an event of `shard`, which is one of the cluster's `shards`. An event
    /// without a guild of that shard goes by the shard's number, so direct messages reach bot shard 0.
    #[must_use]
    pub fn of_event(
        total: ShardTotal,
        guild: Option<GuildId>,
        (shard, shards): (ShardId, ShardTotal),
    ) -> Self {
        let own = guild.filter(|guild| shard_for_guild(*guild, shards) == shard);
        let index =
            own.map_or_else(|| shard.0 % total.get(), |guild| shard_for_guild(guild, total).0);
        Self { total, index }
    }

    /// The bot shards, of `total`, that can have guilds of `shard`, in ascending order.
    pub fn of_shard(
        total: ShardTotal,
        (shard, shards): (ShardId, ShardTotal),
    ) -> impl Iterator<Item = Self> {
        let step = greatest_divisor(total.get(), shards.get());
        (shard.0 % step..total.get()).step_by(step as usize).map(move |index| Self { total, index })
    }

    /// Those of the cluster's shards that can have guilds of this bot shard, in ascending order.
    pub fn shards(self, shards: ShardTotal) -> impl Iterator<Item = ShardId> {
        Self::of_shard(shards, (ShardId(self.index), self.total)).map(|shard| ShardId(shard.index))
    }

    /// Whether the guild belongs to this bot shard.
    #[must_use]
    pub fn has(self, guild: GuildId) -> bool {
        shard_for_guild(guild, self.total).0 == self.index
    }

    /// Whether the two can't have processes at the same time: they are equal, or their totals differ.
    #[must_use]
    pub fn excludes(self, other: Self) -> bool {
        self.index == other.index || self.total != other.total
    }
}

impl fmt::Display for BotShard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.index, self.total)
    }
}

const fn greatest_divisor(mut a: u32, mut b: u32) -> u32 {
    while b != 0 {
        let rest = a % b;
        a = b;
        b = rest;
    }
    a
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn total(total: u32) -> ShardTotal {
        ShardTotal::new(total).unwrap()
    }

    #[test]
    fn direct_messages_go_to_the_first_bot_shard() {
        let to = BotShard::of_event(total(5), None, (ShardId(0), total(6)));

        assert_eq!(Some(to), BotShard::new(0, 5));
    }

    #[test]
    fn an_index_must_be_below_a_total_that_is_not_too_large() {
        assert!(BotShard::new(4_095, 4_096).is_some());
        for (index, total) in [(0, 0), (3, 3), (0, 4_097), (0, u64::MAX)] {
            assert_eq!(BotShard::new(index, total), None, "{index} of {total}");
        }
    }

    proptest! {
        #[test]
        fn every_event_goes_to_a_bot_shard_that_reads_its_shard(
            bots in 1..40_u32, shards in 1..40_u32, guild: u64, other in 0..40_u32,
        ) {
            let guild = GuildId(guild);
            let shards = total(shards);
            let own = shard_for_guild(guild, shards);

            for shard in [own, ShardId(other % shards.get())] {
                let to = BotShard::of_event(total(bots), Some(guild), (shard, shards));

                prop_assert!(shard != own || to.has(guild));
                prop_assert!(to.shards(shards).any(|read| read == shard));
                prop_assert!(BotShard::of_shard(total(bots), (shard, shards)).any(|bot_shard| bot_shard == to));
            }
        }
    }
}
