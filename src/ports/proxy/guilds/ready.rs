//! Creates READY and GUILD_CREATE for a bot from those of Discord.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{json, value::RawValue};

use apolo_base::model::{BotShard, GuildId};
use apolo_consensus::state::claims::BotProcess;
pub(in crate::proxy) use apolo_discord::guilds::{Availability, availability};

/// The version of the gateway's API.
const VERSION: u32 = 10;

/// The data for the READY of a bot's session.
#[derive(Debug)]
pub(in crate::proxy) struct Ready {
    /// The READY that Discord sent to one of the node's shards, without the guilds.
    pub(crate) discords: String,
    pub(crate) session: String,
    /// The URL at which the bot can resume the session.
    pub(crate) url: String,
    pub(crate) bot_shard: BotShard,
}

impl Ready {
    /// For a process that has reached the gateway at `url`.
    pub(in crate::proxy) fn of(process: &BotProcess, url: &str, discords: String) -> Self {
        let session = process.session.0.clone();
        Self { discords, session, url: url.to_owned(), bot_shard: process.bot_shard }
    }

    /// The id of the bot's user.
    pub(in crate::proxy) fn bot(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Ready {
            user: User,
        }
        #[derive(Deserialize)]
        struct User {
            id: String,
        }
        serde_json::from_str(&self.discords).ok().map(|ready: Ready| ready.user.id)
    }

    /// The data of a READY with these guilds. `None` if Discord's READY can't be read.
    pub(in crate::proxy) fn naming(
        &self,
        guilds: impl IntoIterator<Item = GuildId>,
    ) -> Option<String> {
        let mut ready: BTreeMap<&str, Box<RawValue>> = serde_json::from_str(&self.discords).ok()?;
        let guilds: Vec<_> = guilds.into_iter().map(unavailable).collect();
        let own = [
            ("v", json!(VERSION)),
            ("session_id", json!(self.session)),
            ("resume_gateway_url", json!(self.url)),
            ("shard", json!([self.bot_shard.index, self.bot_shard.total.get()])),
            // This must be a list of texts, because forks of discord.py join them.
            ("_trace", json!(["apolo"])),
            ("guilds", json!(guilds)),
        ];
        for (key, value) in own {
            ready.insert(key, serde_json::value::to_raw_value(&value).ok()?);
        }
        // Eris and JDA need this field.
        ready.entry("private_channels").or_insert(RawValue::from_string("[]".to_owned()).ok()?);
        serde_json::to_string(&ready).ok()
    }
}

/// An unavailable guild.
pub(in crate::proxy) fn unavailable(guild: GuildId) -> serde_json::Value {
    json!({ "id": guild.0.to_string(), "unavailable": true })
}

/// The data for a GUILD_CREATE that is not a join. If `unavailable` is missing in the guild copy, it is added, because
/// libraries would report a join. `None` while the guild is unavailable.
pub(in crate::proxy) fn introduction(data: String) -> Option<String> {
    match availability(&data) {
        Availability::Available => Some(data),
        Availability::Unavailable => None,
        Availability::JoinedOrLeft => {
            Some(format!(r#"{{"unavailable":false,{}"#, data.trim_start().strip_prefix('{')?))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn ready_keeps_what_discord_says_and_tells_this_session() {
        let discords = r#"{"v":9,"user":{"id":"1","new":[1.0]},"session_id":"discords","shard":[3,16],"application":{"id":"2"},"unheard_of":{}}"#;
        let session = "own".to_owned();
        let url = "ws://here".to_owned();
        let ready = Ready {
            discords: discords.to_owned(),
            session,
            url,
            bot_shard: BotShard::new(0, 1).unwrap(),
        };

        let ready: Value = serde_json::from_str(&ready.naming([GuildId(7)]).unwrap()).unwrap();

        assert_eq!(
            ready,
            json!({
                "v": 10, "user": { "id": "1", "new": [1.0] }, "session_id": "own", "shard": [0, 1],
                "application": { "id": "2" }, "unheard_of": {}, "resume_gateway_url": "ws://here",
                "_trace": ["apolo"], "private_channels": [], "guilds": [{ "id": "7", "unavailable": true }],
            })
        );
    }

    #[test]
    fn a_guild_that_the_bot_once_joined_is_not_told_as_a_join() {
        let joined = r#"{"id":"7","name":"a"}"#.to_owned();

        let introduced = introduction(joined).unwrap();

        assert_eq!(introduced, r#"{"unavailable":false,"id":"7","name":"a"}"#);
        assert_eq!(introduction(introduced.clone()), Some(introduced));
        assert_eq!(introduction(r#"{"id":"7","unavailable":true}"#.to_owned()), None);
    }
}
