//! The number of shards, and which shard a guild belongs to.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::GuildId;

/// The default of `USERS_PER_SHARD`: guilds on one shard, when apolo chooses the number of shards.
pub const GUILDS_PER_SHARD_DEFAULT: u64 = 100_000;

/// The maximum number of guilds on one shard. If a shard has more, Discord closes it with 4011 (Gateway docs, "Sharding
/// for Large Bots").
pub const DISCORD_GUILDS_PER_SHARD_MAX: u64 = 2_500;

/// The maximum number of shards.
pub const SHARDS_MAX: u32 = 65_536;

/// A Discord gateway shard, counted from 0.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(transparent)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub struct ShardId(pub u32);

/// The bot's number of shards (Discord's `num_shards`), from 1 to [`SHARDS_MAX`].
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct ShardTotal(NonZeroU32);

/// An invalid number of shards.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("{0} is not a valid number of shards: it must be between 1 and {SHARDS_MAX}")]
pub struct ShardTotalError(pub u32);

impl ShardTotal {
    /// One shard.
    pub const ONE: Self = Self(NonZeroU32::MIN);

    /// Checks that the number is valid.
    ///
    /// # Errors
    ///
    /// [`ShardTotalError`] for 0, and for more than [`SHARDS_MAX`].
    pub const fn new(total: u32) -> Result<Self, ShardTotalError> {
        match NonZeroU32::new(total) {
            Some(nonzero) if total <= SHARDS_MAX => Ok(Self(nonzero)),
            _ => Err(ShardTotalError(total)),
        }
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> u32 {
        self.0.get()
    }

    /// Every shard, in order.
    pub fn shards(self) -> impl DoubleEndedIterator<Item = ShardId> + ExactSizeIterator {
        (0..self.get()).map(ShardId)
    }
}

impl TryFrom<u32> for ShardTotal {
    type Error = ShardTotalError;

    fn try_from(total: u32) -> Result<Self, Self::Error> {
        Self::new(total)
    }
}

impl From<ShardTotal> for u32 {
    fn from(total: ShardTotal) -> Self {
        total.get()
    }
}

/// The number of shards for this many guilds: `ceil(guilds / guilds_per_shard)`, at least 1.
///
/// ```
/// # use apolo_base::model as apolo;
/// use apolo::{GUILDS_PER_SHARD_DEFAULT, shard_count};
///
/// assert_eq!(shard_count(1_000_000, GUILDS_PER_SHARD_DEFAULT).get(), 10);
/// assert_eq!(shard_count(0, GUILDS_PER_SHARD_DEFAULT).get(), 1);
/// ```
#[must_use]
pub fn shard_count(guilds: u64, guilds_per_shard: u64) -> ShardTotal {
    let count = guilds.div_ceil(guilds_per_shard.max(1)).clamp(1, u64::from(SHARDS_MAX));
    u32::try_from(count)
        .ok()
        .and_then(|count| ShardTotal::new(count).ok())
        .unwrap_or(ShardTotal::ONE)
}

/// The number of shards that a new cluster chooses: [`shard_count`], but at least what Discord recommends. For large
/// bots it may have to be rounded up: see [`shard_multiple`].
#[must_use]
pub fn recommended_total(guilds: u64, guilds_per_shard: u64, discord: ShardTotal) -> ShardTotal {
    shard_count(guilds, guilds_per_shard).max(discord)
}

/// A bot in more guilds than this is large. Discord closes its shards with 4010 unless their number is a multiple of a
/// number that Discord assigns (Gateway docs, "Sharding for Large Bots").
pub const LARGE_BOT_GUILDS: u64 = 150_000;

/// The number that a bot's number of shards must be a multiple of; 1 except for large bots. Discord tells it only to
/// the bot's owner. Its API returns the same value as `max_concurrency`, and recommends a multiple of it.
///
/// ```
/// # use apolo_base::model as apolo;
/// use apolo::{ShardTotal, shard_multiple};
///
/// assert_eq!(shard_multiple(167_000, ShardTotal::new(176)?, 16), 16);
/// assert_eq!(shard_multiple(16_000, ShardTotal::new(16)?, 16), 1);
/// # Ok::<(), apolo::ShardTotalError>(())
/// ```
#[must_use]
pub const fn shard_multiple(guilds: u64, recommended: ShardTotal, max_concurrency: u32) -> u32 {
    let is_large = guilds > LARGE_BOT_GUILDS && max_concurrency > 1;
    if is_large && recommended.get().is_multiple_of(max_concurrency) { max_concurrency } else { 1 }
}

/// The multiple for a total that apolo chooses later. Discord may require it of a bot that is not large yet.
#[doc(hidden)]
pub const fn likely_multiple(recommended: ShardTotal, max_concurrency: u32) -> u32 {
    shard_multiple(u64::MAX, recommended, max_concurrency)
}

/// The shard that a guild belongs to: `(guild_id >> 22) % num_shards` (Gateway docs, "Sharding").
///
/// ```
/// # use apolo_base::model as apolo;
/// use apolo::{GuildId, ShardId, ShardTotal, shard_for_guild};
///
/// let total = ShardTotal::new(16)?;
/// assert_eq!(shard_for_guild(GuildId(197_038_439_483_310_086), total), ShardId(2));
/// # Ok::<(), apolo::ShardTotalError>(())
/// ```
#[must_use]
pub fn shard_for_guild(guild: GuildId, total: ShardTotal) -> ShardId {
    let shard = (guild.0 >> 22) % u64::from(total.get());
    ShardId(u32::try_from(shard).unwrap_or(0))
}

super::display_as_number!(ShardId, ShardTotal);
