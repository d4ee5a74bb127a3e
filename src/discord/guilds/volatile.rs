//! The parts of a shard's guilds that change too often to be written: presences, and the last message of each channel.
//!
//! Only the shard's owner has them, in bounded memory. After a restart or a move, each is unknown until it changes.

use std::collections::BTreeMap;

use super::{
    change::{
        apply::without,
        fold::{plain_presence, quoted, text},
        json::{JsonNode, checked_data, elements, field, fields},
        table::{Change, DispatchEffect},
    },
    queue::{Fill, GuildCopyWork},
    shard::id,
};
use apolo_base::model::{GuildId, Sequence, fields_of};

/// The most bytes that the presences of a node's shards take together: about 60,000 with an activity.
const PRESENCE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The bytes that a presence takes in addition to its text.
const PRESENCE_OVERHEAD: usize = 64;

/// For how many channels a node remembers the last message. They take about 8 MB.
const CHANNELS_MAX: usize = 128 * 1024;

/// The presences and last messages of one shard.
#[derive(Debug, Default)]
pub(super) struct VolatileParts {
    /// The presences of users who are not offline, by guild and user, in the form of GUILD_CREATE.
    presences: BTreeMap<(GuildId, u64), Box<str>>,
    presence_bytes: usize,
    /// The bot's last presence. Discord sends the same one for each guild.
    own_presence: Option<String>,
    /// The id and the event of the last message, by guild and channel.
    last_messages: BTreeMap<(GuildId, u64), (u64, Sequence)>,
}

/// Keeps the shards of a node within their common limits. The shard that has the most gives up a part.
pub(super) fn bound(mut shards: Vec<&mut VolatileParts>) {
    while shards.iter().map(|shard| shard.presence_bytes).sum::<usize>() > PRESENCE_BYTES_MAX
        && let Some(shard) = shards.iter_mut().max_by_key(|shard| shard.presence_bytes)
    {
        shard.forget_largest_guilds();
    }
    while shards.iter().map(|shard| shard.last_messages.len()).sum::<usize>() > CHANNELS_MAX
        && let Some(shard) = shards.iter_mut().max_by_key(|shard| shard.last_messages.len())
    {
        shard.forget_oldest_messages();
    }
}

impl VolatileParts {
    /// Applies the work on a copy. Events that Discord repeats are applied again, which leads to the same result.
    pub(super) fn follow(&mut self, work: &GuildCopyWork) {
        let (effect, payload) = match work {
            GuildCopyWork::Begin(_) => {
                *self = Self::default();
                return;
            }
            GuildCopyWork::Take { effect, payload, .. } => (*effect, payload.as_str()),
            GuildCopyWork::Fill(Fill::Guild(payload)) => (DispatchEffect::Create, payload.as_str()),
            _ => return,
        };
        match effect {
            DispatchEffect::Create | DispatchEffect::Delete => self.replace_guild(payload),
            DispatchEffect::Members => self.take_chunk(payload),
            DispatchEffect::Part(Change::MemberRemove) if !self.presences.is_empty() => {
                self.remove_member(payload)
            }
            _ => None,
        };
    }

    fn replace_guild(&mut self, payload: &str) -> Option<()> {
        let [guild, presences] = fields_of(payload, ["id", "presences"]);
        let guild = GuildId(number(guild)?);
        self.forget_presences(guild);
        self.put_all(guild, presences?)
    }

    fn take_chunk(&mut self, payload: &str) -> Option<()> {
        let [guild, presences] = fields_of(payload, ["guild_id", "presences"]);
        self.put_all(GuildId(number(guild)?), presences?)
    }

    fn remove_member(&mut self, payload: &str) -> Option<()> {
        let data = checked_data(payload)?;
        self.put((id(data, "guild_id")?, user_of(data)?), None);
        Some(())
    }

    /// Takes the field `presences` of a guild or a chunk.
    fn put_all(&mut self, guild: GuildId, presences: &str) -> Option<()> {
        serde_json::from_str::<serde::de::IgnoredAny>(presences).ok()?;
        for presence in elements(presences)? {
            self.put((guild, user_of(presence)?), Some(presence));
        }
        Some(())
    }

    fn put(&mut self, key: (GuildId, u64), presence: Option<&str>) {
        let old =
            match presence.filter(|presence| field(presence, "status") != Some(r#""offline""#)) {
                Some(presence) => {
                    self.presence_bytes += presence.len() + PRESENCE_OVERHEAD;
                    self.presences.insert(key, presence.into())
                }
                None => self.presences.remove(&key),
            };
        self.presence_bytes -= old.map_or(0, |old| old.len() + PRESENCE_OVERHEAD);
    }

    /// Takes the payload of a PRESENCE_UPDATE. If it is a new presence of the bot, returns that.
    pub(super) fn note_presence(&mut self, payload: &str, own: Option<u64>) -> Option<&str> {
        let data = checked_data(payload)?;
        let guild = id(data, "guild_id")?;
        let user = user_of(data)?;
        let presence = text(&without(data, &["guild_id"]));
        if Some(user) != own {
            self.put((guild, user), Some(&presence));
            return None;
        }
        let is_new = self.own_presence.as_ref() != Some(&presence);
        is_new.then(|| self.own_presence.insert(presence).as_str())
    }

    /// Takes the payload of a MESSAGE_CREATE.
    pub(super) fn note_message(&mut self, sequence: Sequence, payload: &str) {
        if let Some((channel, message)) = place_of_message(payload) {
            let last = self.last_messages.entry(channel).or_default();
            *last = (*last).max((message, sequence));
        }
    }

    /// Sets `last_message_id` in a guild's channels and threads. Messages from the event `before` on are left out,
    /// because the bot gets their events.
    pub(super) fn set_last_messages(
        &self,
        id: GuildId,
        before: Sequence,
        guild: &mut JsonNode<'_>,
    ) {
        let known = self.last_messages.range((id, 0)..=(id, u64::MAX));
        let known: Vec<_> = known
            .filter(|(_, (_, sequence))| *sequence < before)
            .map(|((_, channel), (message, _))| (*channel, *message))
            .collect();
        if known.is_empty() {
            return;
        }
        for list in ["channels", "threads"] {
            for channel in guild.list(list).into_iter().flatten() {
                let Some(id) = number(channel.at(&["id"])) else { continue };
                let Ok(at) = known.binary_search_by_key(&id, |(id, _)| *id) else { continue };
                let stored = channel
                    .member("last_message_id")
                    .and_then(|message_id| number(message_id.at(&[])));
                if Some(known[at].1) > stored {
                    channel.set("last_message_id", JsonNode::Made(quoted(known[at].1)));
                }
            }
        }
    }

    /// Sets the presences of the members that a guild lists. `ready` is the stored READY, and `own` the bot's user id.
    pub(super) fn with_presences(&self, id: GuildId, guild: &str, own: u64, ready: &str) -> String {
        let [members, count, large] = fields(guild, ["members", "member_count", "large"]);
        let Some(members) = members.and_then(elements) else { return guild.to_owned() };
        let own_in = |data| {
            let presences = elements(field(data, "presences")?)?;
            presences.into_iter().find(|presence| user_of(presence) == Some(own)).map(JsonNode::Raw)
        };
        let known = members.iter().filter_map(|member| user_of(member)).filter(|user| *user != own);
        let known = known.filter_map(|user| self.presences.get(&(id, user)));
        // A guild that an older version has stored has no presence of the bot.
        let connected = || JsonNode::Made(plain_presence(&quoted(own), "online"));
        let mut presences = vec![own_in(ready).or_else(|| own_in(guild)).unwrap_or_else(connected)];
        presences.extend(known.map(|presence| JsonNode::Raw(presence)));
        let mut node = JsonNode::Raw(guild);
        node.set("presences", JsonNode::List(presences));
        // Such a guild also lacks members. Libraries request them only if the guild is large.
        if large == Some("false") && number(count) > Some(members.len() as u64) {
            node.set("large", JsonNode::Raw("true"));
        }
        text(&node)
    }

    /// The `d` of READY as Discord sends it: without the bot's presence, which is stored there.
    pub(super) fn without_own_presence(ready: String) -> String {
        if matches!(field(&ready, "presences"), None | Some("[]")) {
            return ready;
        }
        let mut node = JsonNode::Raw(&ready);
        node.set("presences", JsonNode::Raw("[]"));
        text(&node)
    }

    fn forget_presences(&mut self, guild: GuildId) {
        let gone = self.presences.extract_if((guild, 0)..=(guild, u64::MAX), |_, _| true);
        self.presence_bytes -= gone.map(|(_, old)| old.len() + PRESENCE_OVERHEAD).sum::<usize>();
    }

    /// Forgets at least a quarter of the presences. Small guilds keep theirs longest, because bots always get their
    /// members.
    fn forget_largest_guilds(&mut self) {
        let mut counts = BTreeMap::<GuildId, usize>::new();
        for (guild, _) in self.presences.keys() {
            *counts.entry(*guild).or_default() += 1;
        }
        let mut guilds: Vec<_> = counts.into_iter().collect();
        guilds.sort_unstable_by_key(|(_, count)| *count);
        let kept_max = self.presence_bytes / 4 * 3;
        while self.presence_bytes > kept_max
            && let Some((guild, _)) = guilds.pop()
        {
            self.forget_presences(guild);
        }
    }

    /// Forgets the quarter of the channels that have been quiet longest.
    fn forget_oldest_messages(&mut self) {
        let mut messages: Vec<_> = self.last_messages.values().copied().collect();
        let quarter = messages.len() / 4;
        let newest_gone = *messages.select_nth_unstable(quarter).1;
        self.last_messages.retain(|_, last| *last > newest_gone);
    }
}

/// The guild and channel of a MESSAGE_CREATE, and the message's id. `None` for a direct message, and for an ephemeral
/// one, which is not part of its channel.
fn place_of_message(payload: &str) -> Option<((GuildId, u64), u64)> {
    const EPHEMERAL: u64 = 1 << 6;

    let [guild, channel, message, flags] =
        fields_of(payload, ["guild_id", "channel_id", "id", "flags"]).map(number);
    let place = ((GuildId(guild?), channel?), message?);
    (flags.unwrap_or_default() & EPHEMERAL == 0).then_some(place)
}

/// The user id of a member or a presence.
fn user_of(object: &str) -> Option<u64> {
    number(field(field(object, "user")?, "id"))
}

/// A number or a snowflake.
fn number(value: Option<&str>) -> Option<u64> {
    value?.trim_matches('"').parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shards_of_a_node_share_their_limits_and_small_guilds_and_new_messages_stay() {
        let mut busy = VolatileParts::default();
        let mut quiet = VolatileParts::default();
        let presence = format!(r#"{{"status":"online","x":"{}"}}"#, "x".repeat(1 << 20));
        for user in 0..PRESENCE_BYTES_MAX as u64 >> 20 {
            busy.put((GuildId(1), user), Some(&presence));
        }
        busy.put((GuildId(2), 1), Some("{}"));
        quiet.put((GuildId(3), 1), Some("{}"));
        let message = |nth| ((GuildId(1), nth), (nth, Sequence(nth)));
        busy.last_messages = (1..=CHANNELS_MAX as u64).map(message).collect();
        quiet.last_messages.extend([message(0)]);

        bound(vec![&mut busy, &mut quiet]);

        assert_eq!(busy.presences.keys().collect::<Vec<_>>(), [&(GuildId(2), 1)]);
        assert_eq!(busy.presence_bytes, quiet.presence_bytes);
        assert_eq!(
            busy.last_messages.keys().next(),
            Some(&(GuildId(1), CHANNELS_MAX as u64 / 4 + 2))
        );
        assert_eq!(quiet.last_messages.len(), 1);
    }
}
