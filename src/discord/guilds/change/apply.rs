//! Applies an event to a guild.

use super::{
    json::{JsonNode, elements, field, fields},
    table::Change,
};
use crate::guilds::threads::{may_hide_threads, remove_hidden, visible_threads};

/// A list in a guild, and the path to the id of its elements.
struct ElementList {
    name: &'static str,
    id: &'static [&'static str],
}

const CHANNELS: ElementList = ElementList { name: "channels", id: &["id"] };
const EVENTS: ElementList = ElementList { name: "guild_scheduled_events", id: &["id"] };
const MEMBERS: ElementList = ElementList { name: "members", id: &["user", "id"] };
const PRESENCES: ElementList = ElementList { name: "presences", id: &["user", "id"] };
const ROLES: ElementList = ElementList { name: "roles", id: &["id"] };
const SOUNDS: ElementList = ElementList { name: "soundboard_sounds", id: &["sound_id"] };
const STAGES: ElementList = ElementList { name: "stage_instances", id: &["id"] };
const THREADS: ElementList = ElementList { name: "threads", id: &["id"] };
const VOICE_STATES: ElementList = ElementList { name: "voice_states", id: &["user_id"] };

/// A guild keeps all its members up to this number, twice Discord's limit for a small guild. Each fold writes them all.
pub(in crate::guilds) const ALL_MEMBERS_MAX: usize = 500;

/// Applies an event to `guild`. `data` is the event's `d`. `own` is the bot's user id, quoted as in JSON.
///
/// Instead of a guild, the `d` of READY can be passed, which contains the bot's user. Returns `None` if the event lacks
/// a field that is needed.
pub(in crate::guilds) fn apply<'a>(
    guild: &mut JsonNode<'a>,
    change: Change,
    data: &'a str,
    own: &str,
) -> Option<()> {
    let visible = may_hide_threads(change, data, own).then(|| visible_threads(guild, own));
    change_part(guild, change, data, own)?;
    if let Some(visible) = visible.flatten() {
        remove_hidden(guild, own, visible);
    }
    Some(())
}

fn change_part<'a>(
    guild: &mut JsonNode<'a>,
    change: Change,
    data: &'a str,
    own: &str,
) -> Option<()> {
    match change {
        Change::GuildUpdate | Change::Emojis | Change::Stickers => {
            guild.merge(without(data, &["guild_id"]));
        }
        // It lists only the sounds that have changed.
        Change::Sounds => {
            for sound in elements(field(data, SOUNDS.name)?)? {
                SOUNDS.put(guild, JsonNode::Raw(sound));
            }
        }
        Change::Outage => guild.set("unavailable", JsonNode::Raw("true")),
        Change::RoleCreate | Change::RoleUpdate => {
            ROLES.put(guild, JsonNode::Raw(field(data, "role")?))?;
        }
        Change::RoleDelete => remove_role(guild, field(data, "role_id")?),
        Change::ChannelCreate | Change::ChannelUpdate => {
            CHANNELS.put(guild, without(data, &["guild_id"]))?;
        }
        Change::ChannelDelete => {
            let channel = field(data, "id")?;
            CHANNELS.remove(guild, channel);
            let is_in_it = |thread: &JsonNode<'_>| thread.at(&["parent_id"]) == Some(channel);
            if let Some(threads) = guild.list(THREADS.name) {
                threads.retain(|thread| !is_in_it(thread));
            }
        }
        Change::ChannelPins => {
            let channel = field(data, "channel_id")?;
            let time = JsonNode::Raw(field(data, "last_pin_timestamp").unwrap_or("null"));
            for list in [&CHANNELS, &THREADS] {
                if let Some(channel) = list.find(guild, channel) {
                    channel.set("last_pin_timestamp", time.clone());
                }
            }
        }
        Change::ChannelStatus => {
            let status = JsonNode::Raw(field(data, "status").unwrap_or("null"));
            CHANNELS.find(guild, field(data, "id")?)?.set("status", status);
        }
        Change::EventCreate | Change::EventUpdate => {
            // The event is completed or cancelled.
            if matches!(field(data, "status"), Some("3" | "4")) {
                EVENTS.remove(guild, field(data, "id")?);
            } else {
                EVENTS.put(guild, JsonNode::Raw(data))?;
            }
        }
        Change::EventDelete => EVENTS.remove(guild, field(data, "id")?),
        Change::StageCreate | Change::StageUpdate => STAGES.put(guild, JsonNode::Raw(data))?,
        Change::StageDelete => STAGES.remove(guild, field(data, "id")?),
        Change::SoundCreate | Change::SoundUpdate => SOUNDS.put(guild, JsonNode::Raw(data))?,
        Change::SoundDelete => SOUNDS.remove(guild, field(data, "sound_id")?),
        Change::ThreadCreate
        | Change::ThreadUpdate
        | Change::ThreadDelete
        | Change::ThreadList
        | Change::ThreadMember
        | Change::ThreadMembers => return thread(guild, change, data, own),
        Change::MemberAdd
        | Change::MemberUpdate
        | Change::MemberRemove
        | Change::VoiceState
        | Change::UserUpdate => return member(guild, change, data, own),
    }
    Some(())
}

/// Removes a role, also from its members. Discord sends no GUILD_MEMBER_UPDATE for them.
fn remove_role(guild: &mut JsonNode<'_>, role: &str) {
    ROLES.remove(guild, role);
    for member in guild.list(MEMBERS.name).into_iter().flatten() {
        let may_have_it = !matches!(member, JsonNode::Raw(text) if !text.contains(role));
        if may_have_it && let Some(roles) = member.list("roles") {
            roles.retain(|other| other.at(&[]) != Some(role));
        }
    }
}

fn thread<'a>(guild: &mut JsonNode<'a>, change: Change, data: &'a str, own: &str) -> Option<()> {
    match change {
        Change::ThreadList => return sync_threads(guild, data),
        Change::ThreadDelete => THREADS.remove(guild, field(data, "id")?),
        Change::ThreadMember => {
            THREADS.find(guild, field(data, "id")?)?.set("member", membership(data));
        }
        Change::ThreadMembers => {
            let thread = THREADS.find(guild, field(data, "id")?)?;
            if let Some(count) = field(data, "member_count") {
                thread.set("member_count", JsonNode::Raw(count));
            }
            let list = |name| field(data, name).and_then(elements).unwrap_or_default();
            if list("removed_member_ids").contains(&own) {
                thread.remove("member");
            }
            let is_own = |member: &&&str| field(member, "user_id") == Some(own);
            if let Some(&member) = list("added_members").iter().find(is_own) {
                thread.set("member", membership(member));
            }
        }
        // GUILD_CREATE only lists active threads.
        _ if JsonNode::Raw(data).at(&["thread_metadata", "archived"]) == Some("true") => {
            THREADS.remove(guild, field(data, "id")?);
        }
        _ => {
            THREADS.put(guild, without(data, &["newly_created"]))?;
            note_post(guild, data);
        }
    }
    Some(())
}

/// Notes a new thread in a forum or media channel, whose `last_message_id` is the id of its last post.
fn note_post<'a>(guild: &mut JsonNode<'a>, thread: &'a str) {
    if let [Some("true"), Some(id), Some(parent)] =
        fields(thread, ["newly_created", "id", "parent_id"])
        && let Some(channel) = CHANNELS.find(guild, parent)
        && matches!(channel.at(&["type"]), Some("15" | "16"))
    {
        channel.set("last_message_id", JsonNode::Raw(id));
    }
}

/// Replaces the active threads of some channels, or of all.
fn sync_threads<'a>(guild: &mut JsonNode<'a>, data: &'a str) -> Option<()> {
    let channels = field(data, "channel_ids").and_then(elements);
    let is_synced = |thread: &JsonNode<'_>| match (&channels, thread.at(&["parent_id"])) {
        (Some(channels), Some(parent)) => channels.contains(&parent),
        (Some(_), None) => false,
        (None, _) => true,
    };
    let active = field(data, "threads").and_then(elements)?;
    if let Some(threads) = guild.list(THREADS.name) {
        threads.retain(|thread| !is_synced(thread));
    }
    for thread in active {
        guild.push(THREADS.name, JsonNode::Raw(thread));
    }
    for member in field(data, "members").and_then(elements).unwrap_or_default() {
        if let Some(thread) = field(member, "id").and_then(|id| THREADS.find(guild, id)) {
            thread.set("member", membership(member));
        }
    }
    Some(())
}

/// Whether a guild keeps all its members, because it came as a small guild with presences. See [`super::fold::trim`].
pub(in crate::guilds) fn keeps_all_members(guild: &mut JsonNode<'_>) -> bool {
    guild.list(PRESENCES.name).is_some_and(|presences| !presences.is_empty())
        && guild.at(&["large"]) == Some("false")
}

/// Turns a small guild into a large one if it has grown too much. Libraries then request its members.
fn bound_members(guild: &mut JsonNode<'_>, own: &str) -> Option<()> {
    if guild.list(MEMBERS.name)?.len() <= ALL_MEMBERS_MAX {
        return None;
    }
    guild.set("large", JsonNode::Raw("true"));
    let in_voice = guild.list(VOICE_STATES.name).cloned().unwrap_or_default();
    guild.list(MEMBERS.name)?.retain(|member| {
        let is_in_voice = |user| in_voice.iter().any(|state| state.has_at(VOICE_STATES.id, user));
        member.at(MEMBERS.id).is_some_and(|user| user == own || is_in_voice(user))
    });
    Some(())
}

/// Updates the members. Unless the guild keeps all of them, it has only the bot and members in voice channels.
fn member<'a>(guild: &mut JsonNode<'a>, change: Change, data: &'a str, own: &str) -> Option<()> {
    let keeps_all = keeps_all_members(guild);
    match change {
        Change::MemberAdd => {
            let user = field(data, "user").and_then(|user| field(user, "id"));
            // Discord also sends this event for members that are there already.
            let is_there =
                user.is_some_and(|user| user == own || MEMBERS.find(guild, user).is_some());
            if !is_there {
                count_members(guild, 1);
            }
            if keeps_all {
                MEMBERS.put(guild, without(data, &["guild_id"]))?;
                bound_members(guild, own);
            }
        }
        Change::MemberRemove => {
            let user = field(field(data, "user")?, "id")?;
            if !keeps_all || MEMBERS.find(guild, user).is_some() {
                count_members(guild, -1);
            }
            MEMBERS.remove(guild, user);
            VOICE_STATES.remove(guild, user);
            PRESENCES.remove(guild, user);
        }
        Change::MemberUpdate => {
            let user = field(field(data, "user")?, "id")?;
            let update = without(data, &["guild_id"]);
            match MEMBERS.find(guild, user) {
                Some(member) => member.merge(update),
                None if user == own => guild.push(MEMBERS.name, update),
                None => {}
            }
        }
        Change::VoiceState => {
            let user = field(data, "user_id")?;
            // Replaced as a whole, because Discord leaves out `self_stream` when a stream ends.
            VOICE_STATES.remove(guild, user);
            if matches!(field(data, "channel_id"), None | Some("null")) {
                if user != own && !keeps_all {
                    MEMBERS.remove(guild, user);
                }
            } else {
                guild.push(VOICE_STATES.name, without(data, &["guild_id", "member"]));
                if let Some(member) = field(data, "member") {
                    if keeps_all && MEMBERS.find(guild, user).is_none() {
                        // Without the intent for members, this is the first sign of the join.
                        count_members(guild, 1);
                    }
                    MEMBERS.put(guild, JsonNode::Raw(member))?;
                }
            }
        }
        _ => {
            if let Some(user) = guild.member("user") {
                user.merge(JsonNode::Raw(data));
            } else if let Some(user) = MEMBERS.find(guild, field(data, "id")?)?.member("user") {
                // Only known fields, because a member's user has no e-mail address.
                user.merge_known(data);
            }
        }
    }
    Some(())
}

pub(super) fn count_members(guild: &mut JsonNode<'_>, more: i64) {
    let count = guild.at(&["member_count"]).and_then(|count| count.parse::<i64>().ok());
    if let Some(count) = count {
        guild.set("member_count", JsonNode::Made(count.saturating_add(more).max(0).to_string()));
    }
}

/// The bot's membership of a thread, in the form of GUILD_CREATE: without the user and the thread.
fn membership(member: &str) -> JsonNode<'_> {
    without(member, &["id", "user_id", "guild_id", "member", "presence"])
}

/// Returns an object without some of its fields.
pub(in crate::guilds) fn without<'a>(object: &'a str, names: &[&str]) -> JsonNode<'a> {
    let mut object = JsonNode::Raw(object);
    for name in names {
        object.remove(name);
    }
    object
}

impl ElementList {
    /// Returns the element with this id.
    fn find<'n, 'a>(&self, guild: &'n mut JsonNode<'a>, id: &str) -> Option<&'n mut JsonNode<'a>> {
        guild.list(self.name)?.iter_mut().find(|element| element.has_at(self.id, id))
    }

    /// Adds an element. If there is already one with its id, their fields are merged, because an update may leave out
    /// unchanged ones, such as the bot's own membership of a thread.
    fn put<'a>(&self, guild: &mut JsonNode<'a>, element: JsonNode<'a>) -> Option<()> {
        let id = element.at(self.id)?;
        match self.find(guild, id) {
            Some(old) => old.merge(element),
            None => guild.push(self.name, element),
        }
        Some(())
    }

    fn remove(&self, guild: &mut JsonNode<'_>, id: &str) {
        if let Some(elements) = guild.list(self.name) {
            elements.retain(|element| !element.has_at(self.id, id));
        }
    }
}
