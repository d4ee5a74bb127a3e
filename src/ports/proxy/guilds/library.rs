//! Knows how each library keeps its guilds, so that a running bot can be brought up to date without false joins or leaves.
//!
//! No sequence of events works for all libraries, so this module uses the library's name in IDENTIFY. An unknown library
//! has to identify again, which Discord requires of all libraries now and then.

use super::ready::{Availability, availability};
use apolo_base::model::GuildId;

/// The intent `GUILD_MEMBERS`.
const MEMBERS: u64 = 1 << 1;

/// A library, or a group of libraries that behave in the same way.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(in crate::proxy) enum Library {
    DiscordJs,
    /// discord.py and disnake. They add new channels to a known guild, but never remove missing ones.
    Python,
    /// Eris, Oceanic and hikari.
    Others,
    #[default]
    Unknown,
}

impl Library {
    /// The library with this name, which IDENTIFY has in `browser`.
    pub(in crate::proxy) fn of(browser: &str) -> Self {
        let name = browser.split([' ', '/']).next().unwrap_or_default();
        match name {
            "@discordjs" | "discord.js" => Self::DiscordJs,
            "discord.py" | "disnake" => Self::Python,
            "Eris" | "Oceanic" | "hikari" => Self::Others,
            _ => Self::Unknown,
        }
    }

    /// Whether the library has separate events for an outage and for a leave. Others, such as discordgo, have one for
    /// both, and bots often delete a guild's settings at it. So they get no GUILD_DELETE that Discord has not sent.
    pub(in crate::proxy) fn tells_outages_apart(self) -> bool {
        self != Self::Unknown
    }

    /// Whether the library gets each guild together with its members, if the node knows them. Otherwise, discord.py and
    /// disnake would request them, 110 guilds a minute, and not be ready before.
    pub(in crate::proxy) fn gets_members(self, intents: u64) -> bool {
        self == Self::Python && intents & MEMBERS != 0
    }

    /// The data of a GUILD_UPDATE that must follow an event, to correct the cache of discord.js 14.
    ///
    /// - A process that outlives its node may get the creation of a channel twice. discord.js then has the channel in
    ///   its cache, but not in its guild. It adds all channels that a GUILD_UPDATE lists under `threads`, and keeps the
    ///   rest of the guild.
    /// - The bot may join a guild that the process considers unavailable. This happens if the bot left the guild while
    ///   its shard was on another node, or if the join is sent twice. The guild would stay unavailable.
    pub(in crate::proxy) fn mend(
        self,
        name: &str,
        guild: Option<GuildId>,
        data: Option<&str>,
        is_redelivered: bool,
    ) -> Option<String> {
        if self != Self::DiscordJs {
            return None;
        }
        let guild = guild?;
        let data = data?;
        match name {
            "CHANNEL_CREATE" | "THREAD_CREATE" if is_redelivered => {
                Some(format!(r#"{{"id":"{guild}","threads":[{data}]}}"#))
            }
            "GUILD_CREATE" if availability(data) == Availability::JoinedOrLeft => {
                Some(format!(r#"{{"id":"{guild}","unavailable":false}}"#))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_known_by_what_it_calls_itself() {
        let cases = [
            ("@discordjs/ws 1.2.3", Library::DiscordJs),
            ("discord.py", Library::Python),
            ("disnake", Library::Python),
            ("hikari (2.7.0, aiohttp 3.14.5)", Library::Others),
            ("Eris", Library::Others),
            ("Oceanic", Library::Others),
            ("JDA", Library::Unknown),
            ("", Library::Unknown),
        ];
        for (browser, library) in cases {
            assert_eq!(Library::of(browser), library, "{browser}");
        }
    }

    #[test]
    fn a_channel_that_is_made_again_is_put_back_into_its_guild() {
        let mend = |library: Library, name, again| {
            library.mend(name, Some(GuildId(7)), Some(r#"{"id":"8","guild_id":"7"}"#), again)
        };

        let update = mend(Library::DiscordJs, "CHANNEL_CREATE", true);

        let expected = r#"{"id":"7","threads":[{"id":"8","guild_id":"7"}]}"#;
        assert_eq!(update.as_deref(), Some(expected));
        assert_eq!(mend(Library::DiscordJs, "CHANNEL_CREATE", false), None);
        assert_eq!(mend(Library::DiscordJs, "CHANNEL_UPDATE", true), None);
        assert_eq!(mend(Library::Python, "CHANNEL_CREATE", true), None);
    }

    #[test]
    fn a_guild_that_the_bot_joins_is_available_in_discord_js() {
        let mend = |library: Library, data| {
            library.mend("GUILD_CREATE", Some(GuildId(7)), Some(data), false)
        };

        let expected = r#"{"id":"7","unavailable":false}"#;
        assert_eq!(mend(Library::DiscordJs, r#"{"id":"7"}"#).as_deref(), Some(expected));
        assert_eq!(mend(Library::DiscordJs, r#"{"id":"7","unavailable":false}"#), None);
        assert_eq!(mend(Library::Others, r#"{"id":"7"}"#), None);
    }
}
