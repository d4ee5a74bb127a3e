//! Lookups for the REST API: guilds, channels and users by their ids.

use serde_json::Value;

use super::{
    EditedList, GuildView, MembersQuery,
    event::WorldEvent,
    lists::{Channel, Thread},
    payload::{self, Arrival, member, message},
    profile::{Guild, User},
    shard_world::ShardWorld,
    snowflake::{WORLD_END, snowflake_at, time_of},
    text::push_time,
    write::Json,
};
use apolo_base::model::{GuildId, UnixMillis};

/// The worker and process in the ids that the REST API creates. The first 1,023 shards use other values.
const REST_MACHINE: u64 = 1_023 << 12;

impl ShardWorld {
    /// The GUILD_CREATE of a guild's current state, also in an outage. `None` if the bot is not in the guild.
    pub(crate) fn guild_by_id(&self, id: GuildId) -> Option<WorldEvent> {
        let guild = &self.population().guilds()[self.population().find(id)?];
        let arrival = if guild.unavailable { Arrival::Unavailable } else { Arrival::Available };
        Some(self.render_guild(guild, Some(arrival), GuildView::default()))
    }

    /// The same, parsed.
    pub(crate) fn guild_value(&self, id: GuildId) -> Option<Value> {
        serde_json::from_str(&self.guild_by_id(id)?.data).ok()
    }

    /// These members of a guild, or without any `users` its first thousand.
    pub(crate) fn members(&self, guild: GuildId, users: Vec<u64>) -> Vec<Value> {
        let query = MembersQuery { guild, prefix: String::new(), limit: 0, users, nonce: None };
        let chunk = self.members_chunk(&query, 0);
        let chunk: Option<Value> = chunk.and_then(|chunk| serde_json::from_str(&chunk.data).ok());
        elements(&chunk.unwrap_or_default()["members"]).to_vec()
    }

    /// Whether the bot is in a guild.
    pub(crate) fn has_guild(&self, id: GuildId) -> bool {
        self.population().find(id).is_some()
    }

    /// Whether a guild has this channel or thread.
    pub(crate) fn has_channel(&self, guild: GuildId, channel: u64) -> bool {
        self.population().find(guild).is_some_and(|place| {
            let guild = &self.population().guilds()[place];
            has_channel(guild, channel)
        })
    }

    /// The guild that a channel or thread belongs to.
    pub(crate) fn guild_of_channel(&self, channel: u64) -> Option<GuildId> {
        // Guilds that can't have the channel are skipped: a channel is never older than its guild, and a new channel is
        // always in a guild that events have changed.
        let may_have = |guild: &&Guild| {
            guild.id.0 >> 22 <= channel >> 22 && (guild.changes.is_some() || !is_recent(channel))
        };
        let mut guilds = self.population().guilds().iter().filter(may_have);
        guilds.find(|guild| has_channel(guild, channel)).map(|guild| guild.id)
    }
}

fn has_channel(guild: &Guild, id: u64) -> bool {
    if let Some((list, object)) = guild.edits().and_then(|edits| edits.objects.get(&id)) {
        return *list == EditedList::Channels && object.is_some();
    }
    if guild.changes.is_none() {
        // This runs for thousands of guilds, so it compares ids and does not build the lists.
        let threads = || (0..guild.threads()).map(|n| Thread::nth(guild, n).id);
        return guild.channel_numbers().any(|n| guild.channel(n) == id)
            || threads().any(|own| own == id);
    }
    guild.list::<Channel>().iter().any(|channel| channel.id == id)
        || guild.list::<Thread>().iter().any(|thread| thread.id == id)
}

impl ShardWorld {
    /// The data of SOUNDBOARD_SOUNDS for a guild.
    pub(crate) fn sounds(&self, id: GuildId) -> Option<String> {
        let guild = &self.population().guilds()[self.population().find(id)?];
        let mut json = Json::default();
        json.open();
        payload::sounds(&mut json, guild);
        json.id("guild_id", id.0);
        json.close();
        Some(json.finish().0)
    }
}

/// The user with this id, as JSON.
pub(crate) fn user(id: u64) -> Option<Value> {
    let user = User::find(id)?;
    let mut json = Json::default();
    json.open();
    member::user_members(&mut json, user);
    json.close();
    serde_json::from_str(&json.finish().0).ok()
}

/// The direct message channel of this user and the bot.
pub(crate) fn direct_channel(user: u64) -> Option<u64> {
    User::find(user).map(message::direct_channel)
}

/// The user of this direct message channel. `None` if it is not one.
pub(crate) fn direct_recipient(channel: u64) -> Option<u64> {
    let user = channel.checked_sub(message::DIRECT_CHANNEL_AFTER)?;
    User::find(user).map(User::id)
}

/// Whether this id was created by an event, while the simulator ran.
pub(crate) fn is_recent(id: u64) -> bool {
    time_of(id) >= WORLD_END
}

/// A new id. `count` makes ids of the same millisecond different.
pub(crate) const fn new_id(now: UnixMillis, count: u64) -> u64 {
    snowflake_at(now, REST_MACHINE | (count % 4_096))
}

/// A time in Discord's format.
pub(crate) fn text_of_time(time: UnixMillis) -> String {
    let mut text = String::new();
    push_time(&mut text, time);
    text
}

/// An id that is given as a text or a number, or the id of an object or a member.
pub(crate) fn id_of(value: &Value) -> Option<u64> {
    match value {
        Value::Object(fields) => id_of(fields.get("id").or_else(|| fields.get("user"))?),
        Value::String(digits) => digits.parse().ok(),
        _ => value.as_u64(),
    }
}

/// The elements of a list. Any other value has none.
pub(crate) fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
