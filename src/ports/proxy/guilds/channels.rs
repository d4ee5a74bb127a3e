//! Tells discord.py and disnake of channels that were deleted while a guild was unavailable. Pure.
//!
//! When a guild returns, these libraries add its channels to those that they have, and remove none.

use std::collections::HashMap;

use serde::Deserialize;

use super::{
    library::Library,
    ready::{Availability, availability},
};
use apolo_base::model::GuildId;

/// The ids of the channels that a process has in each guild.
#[derive(Debug, Default)]
pub(in crate::proxy) struct CachedChannels(HashMap<GuildId, Vec<u64>>);

#[derive(Deserialize)]
struct Guild<'a> {
    #[serde(borrow)]
    channels: Vec<Channel<'a>>,
}

#[derive(Deserialize)]
struct Channel<'a> {
    id: &'a str,
}

impl CachedChannels {
    /// Returns `None` for a library that removes such channels by itself.
    pub(in crate::proxy) fn of(library: Library) -> Option<Self> {
        (library == Library::Python).then(Self::default)
    }

    /// Notes a dispatch that the process gets. Returns the data of each CHANNEL_DELETE that must follow it.
    pub(in crate::proxy) fn follow(
        &mut self,
        name: &str,
        guild: GuildId,
        data: &str,
    ) -> Vec<String> {
        let id = |channel: Channel<'_>| channel.id.parse::<u64>().ok();
        let channel = || serde_json::from_str(data).ok().and_then(id);
        match (name, self.0.get_mut(&guild)) {
            ("GUILD_CREATE", _) => {
                // An unavailable guild has no list of channels.
                let Ok(Guild { channels }) = serde_json::from_str(data) else { return Vec::new() };
                let now: Vec<_> = channels.into_iter().filter_map(id).collect();
                let before = self.0.remove(&guild).unwrap_or_default();
                let deleted = before.into_iter().filter(|channel| !now.contains(channel));
                let deleted = deleted.map(|id| format!(r#"{{"id":"{id}","guild_id":"{guild}"}}"#));
                let deleted = deleted.collect();
                self.0.insert(guild, now);
                return deleted;
            }
            ("GUILD_DELETE", _) if availability(data) != Availability::Unavailable => {
                self.forget(guild)
            }
            ("CHANNEL_CREATE", Some(cached)) => cached.extend(channel()),
            ("CHANNEL_DELETE", Some(cached)) => {
                let deleted = channel();
                cached.retain(|channel| Some(*channel) != deleted);
            }
            _ => {}
        }
        Vec::new()
    }

    /// Notes that the bot has left a guild.
    pub(in crate::proxy) fn forget(&mut self, guild: GuildId) {
        self.0.remove(&guild);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_channels_that_the_process_still_has_are_deleted_when_their_guild_returns() {
        let mut cached = CachedChannels::default();
        let mut follow = |name, data| cached.follow(name, GuildId(7), data);
        follow("GUILD_CREATE", r#"{"channels":[{"id":"1"},{"id":"2"}]}"#);
        follow("CHANNEL_CREATE", r#"{"id":"3"}"#);
        follow("CHANNEL_DELETE", r#"{"id":"2"}"#);
        assert!(follow("GUILD_CREATE", r#"{"unavailable":true}"#).is_empty());

        let deleted = follow("GUILD_CREATE", r#"{"channels":[{"id":"1"},{"id":"4"}]}"#);

        assert_eq!(deleted, [r#"{"id":"3","guild_id":"7"}"#]);
    }
}
