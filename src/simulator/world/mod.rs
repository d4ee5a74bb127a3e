//! The simulated guilds with their members, and everything that happens in them.
//!
//! Each shard has its own [`ShardWorld`], which promises:
//!
//! - The same seed, shard and total give the same guilds and the same events, on every platform.
//! - Guild ids belong to their shard by Discord's rule, and the shards' counts add up to the bot's guilds.
//! - Every payload is valid JSON that clients accept, with names that need escapes.
//! - The counts of guilds joined, left and in an outage are always right.
//! - Events have lasting effects: a later GUILD_CREATE shows them, and nothing that was deleted comes back. The
//!   exceptions are presences and the last message of a channel, which stay as they began.
//!
//! A guild takes 32 bytes. Its channels, roles and members are derived from its id when they are written. Changes by
//! events are stored separately, only for changed guilds, and in lists of limited length. `edits` has the bot's own changes,
//! which random events leave alone.
//!
//! ```text
//! kind ─▶ mix ─▶ instead ─▶ payload ── changes the guild and writes the event
//!                             │
//!            profile ─▶ lists ┴ changes      first from the id, then as events left it
//! ```
//!
//! This module knows nothing of sessions, sequence numbers or sockets. It creates events in full. The caller uses
//! [`WorldEvent::data_for`] to get the part that a session's intents allow.

mod changes;
mod edits;
mod event;
mod happen;
mod home;
mod instead;
mod kind;
mod lists;
mod lookup;
mod members;
mod names;
mod payload;
mod population;
mod profile;
mod recent;
mod shard_world;
mod snowflake;
mod text;
mod write;

pub(super) use edits::{EditedList, Edits};
pub use event::WorldEvent;
pub use happen::HappenError;
pub(super) use home::{HOME, HOME_CHANNEL, owner_id};
pub use kind::EventKind;
pub(super) use lookup::{
    direct_channel, direct_recipient, elements, id_of, is_recent, new_id, text_of_time, user,
};
pub use members::MembersQuery;
pub(super) use payload::{
    GuildView,
    interaction::{id_of_token, is_altered_token, place_of_token, token_of},
    option_type,
};
pub(super) use profile::GuildScale;
pub use profile::{Guild, bot_id};
pub use shard_world::ShardWorld;
pub use snowflake::snowflakes;

use apolo_base::model::ShardTotal;

/// The options of a simulated world.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WorldOptions {
    /// The seed of everything random.
    pub seed: u64,
    /// The number of guilds of the whole bot.
    pub guilds: u64,
    /// The number of shards that they are split over.
    pub total: ShardTotal,
}

#[cfg(test)]
mod tests;
