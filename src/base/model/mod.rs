//! The types that all parts of apolo share: ids, positions, and the arithmetic of sharding.
//!
//! These are only values. Nothing here does I/O or keeps state, and only [`UnixMillis::now`] reads a clock.

mod address;
mod bot_shard;
mod clock;
mod copy_usage;
mod disk;
mod epoch;
mod escape;
mod folder_signs;
mod format;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
mod health;
mod id;
mod identify_fields;
mod json_scan;
mod mention;
mod panic;
mod profile;
mod secret;
mod session;
mod shard_set;
mod sharding;
mod skipped_event;
#[cfg(any(test, feature = "testing"))]
mod test_clock;
#[doc(hidden)]
pub mod text;
mod time;
mod woken;

pub use address::{canonical, without_ipv6};
pub use bot_shard::{BOT_SHARDS_MAX, BotShard};
pub use clock::{Ahead, CLOCK_OFF_MIN, SeenClock, WrongClock};
pub use copy_usage::CopyUsage;
pub use disk::DiskSpace;
pub use epoch::Epoch;
pub use escape::{escaped, escaped_json, escaped_lines};
#[doc(hidden)]
pub use folder_signs::FolderSigns;
pub use format::{Format, Formats};
pub use health::{HealthStatus, ShardHealth, ShardStatus, SystemHealth, system_health};
pub use id::{
    ApplicationId, BootEpoch, ClusterId, GuildId, JobId, LogIndex, NodeId, RunToken, TokenId,
    TokenIdError,
};
#[doc(hidden)]
pub use identify_fields::IdentifyFields;
pub use json_scan::{data_within, field_of, fields_of, object_fields, visit_parts};
#[doc(hidden)]
pub use mention::Mention;
pub use panic::{Unpoisoned, panic_text};
pub use profile::{NoProfile, Profile};
pub use secret::Token;
pub use session::{Checkpoint, Sequence, Session, SessionId, SessionNumber};
#[doc(hidden)]
pub use shard_set::ShardSet;
pub use sharding::{
    DISCORD_GUILDS_PER_SHARD_MAX, GUILDS_PER_SHARD_DEFAULT, LARGE_BOT_GUILDS, SHARDS_MAX, ShardId,
    ShardTotal, ShardTotalError, likely_multiple, recommended_total, shard_count, shard_for_guild,
    shard_multiple,
};
#[doc(hidden)]
pub use skipped_event::SkippedEvent;
#[cfg(any(test, feature = "testing"))]
pub use test_clock::step_paused_clock;
pub use time::{UnixMillis, whole_millis};
pub use woken::when_woken;

/// Shows each of these newtypes as the number in it.
macro_rules! display_as_number {
    ($($name:ty),+) => {$(
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(&self.0, f)
            }
        }
    )+};
}
use display_as_number;
