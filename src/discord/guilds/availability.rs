//! Reads what READY, GUILD_CREATE and GUILD_DELETE say about the guilds that the bot is in.

use super::{
    change::json::{elements, field},
    shard::id,
};
use apolo_base::model::GuildId;

/// What a GUILD_CREATE or GUILD_DELETE says about the guild. If the field `unavailable` is missing, the bot has joined
/// or left the guild.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Availability {
    Unavailable,
    Available,
    JoinedOrLeft,
}

/// Reads this from the event's data.
pub fn availability(data: &str) -> Availability {
    match field(data, "unavailable") {
        Some("true") => Availability::Unavailable,
        Some("false") => Availability::Available,
        _ => Availability::JoinedOrLeft,
    }
}

/// The guilds that the data of a READY names.
pub fn named_by_ready(data: &str) -> Vec<GuildId> {
    let named = field(data, "guilds").and_then(elements).unwrap_or_default();
    named.into_iter().filter_map(|guild| id(guild, "id")).collect()
}
