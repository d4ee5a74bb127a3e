//! What a member may do, by Discord's guide ("Permissions"): roles, overwrites, and the implicit rules for hidden
//! channels, messages, voice, threads and timeouts. Pure.
//!
//! twilight's calculator is not used, because it drops the bits that it does not know.

use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;
use twilight_model::{
    channel::{ChannelType, permission_overwrite::PermissionOverwriteType},
    guild::Permissions,
    id::{
        Id,
        marker::{ChannelMarker, GenericMarker, GuildMarker, RoleMarker, UserMarker},
    },
    util::Timestamp,
};

use super::LookupError;
use apolo_base::model::UnixMillis;

/// These need the permission to send messages.
const OF_MESSAGES: Permissions = Permissions::ATTACH_FILES
    .union(Permissions::EMBED_LINKS)
    .union(Permissions::MENTION_EVERYONE)
    .union(Permissions::SEND_TTS_MESSAGES);

const KEPT_IN_TIMEOUT: Permissions =
    Permissions::VIEW_CHANNEL.union(Permissions::READ_MESSAGE_HISTORY);

/// twilight 0.18 lacks this one.
const SET_VOICE_CHANNEL_STATUS: Permissions = Permissions::from_bits_retain(1 << 48);

/// In a voice or stage channel, these need the permission to connect. The guide names only the first as an example.
const OF_VOICE: Permissions = Permissions::MANAGE_CHANNELS
    .union(Permissions::MANAGE_ROLES)
    .union(Permissions::SPEAK)
    .union(Permissions::STREAM)
    .union(Permissions::USE_VAD)
    .union(Permissions::PRIORITY_SPEAKER)
    .union(Permissions::REQUEST_TO_SPEAK)
    .union(Permissions::MUTE_MEMBERS)
    .union(Permissions::DEAFEN_MEMBERS)
    .union(Permissions::MOVE_MEMBERS)
    .union(Permissions::USE_SOUNDBOARD)
    .union(Permissions::USE_EXTERNAL_SOUNDS)
    .union(SET_VOICE_CHANNEL_STATUS);

/// No overwrite gives or takes these.
const OF_GUILD: Permissions = Permissions::ADMINISTRATOR
    .union(Permissions::KICK_MEMBERS)
    .union(Permissions::BAN_MEMBERS)
    .union(Permissions::CHANGE_NICKNAME)
    .union(Permissions::MANAGE_NICKNAMES)
    .union(Permissions::MANAGE_GUILD)
    .union(Permissions::MANAGE_GUILD_EXPRESSIONS)
    .union(Permissions::VIEW_AUDIT_LOG)
    .union(Permissions::VIEW_GUILD_INSIGHTS);

/// Only the fields that matter here, so that a change of others at Discord breaks nothing.
#[derive(Deserialize)]
pub(super) struct GuildRules {
    id: Id<GuildMarker>,
    owner_id: Id<UserMarker>,
    roles: Vec<RoleRules>,
    channels: Vec<ChannelRules>,
    #[serde(default)]
    threads: Vec<ChannelRules>,
}

#[derive(Deserialize)]
struct RoleRules {
    id: Id<RoleMarker>,
    #[serde(deserialize_with = "all_bits")]
    permissions: Permissions,
}

#[derive(Deserialize)]
struct ChannelRules {
    id: Id<ChannelMarker>,
    parent_id: Option<Id<ChannelMarker>>,
    #[serde(rename = "type")]
    kind: Option<ChannelType>,
    permission_overwrites: Option<Vec<Overwrite>>,
}

#[derive(Deserialize)]
struct Overwrite {
    id: Id<GenericMarker>,
    #[serde(rename = "type")]
    kind: PermissionOverwriteType,
    #[serde(deserialize_with = "all_bits")]
    allow: Permissions,
    #[serde(deserialize_with = "all_bits")]
    deny: Permissions,
}

#[derive(Deserialize)]
pub(super) struct MemberRoles {
    user: MemberUser,
    roles: Vec<Id<RoleMarker>>,
    communication_disabled_until: Option<Timestamp>,
}

#[derive(Deserialize)]
struct MemberUser {
    id: Id<UserMarker>,
}

/// twilight's own decoding would drop the bits that it does not know.
fn all_bits<'de, D: Deserializer<'de>>(from: D) -> Result<Permissions, D::Error> {
    let value = Value::deserialize(from)?;
    let bits = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    bits.map(Permissions::from_bits_retain).ok_or_else(|| D::Error::custom("invalid permissions"))
}

pub(super) fn of(
    guild: &GuildRules,
    member: &MemberRoles,
    channel: Option<u64>,
    now: UnixMillis,
) -> Result<Permissions, LookupError> {
    let channel = channel.map(|id| guild.channel(id).ok_or(LookupError::UnknownChannel));
    let channel = channel.transpose()?;
    let roles = guild
        .roles
        .iter()
        .filter(|role| role.id == guild.id.cast::<RoleMarker>() || member.roles.contains(&role.id));
    let mut allowed: Permissions = roles.map(|role| role.permissions).collect();
    if member.user.id == guild.owner_id || allowed.contains(Permissions::ADMINISTRATOR) {
        return Ok(guild.all_permissions());
    }
    if let Some((channel, is_thread)) = channel {
        let overwritten = overwritten(allowed, guild, member, channel);
        allowed = implied((overwritten - OF_GUILD) | (allowed & OF_GUILD), channel.kind, is_thread);
    }
    let until = member.communication_disabled_until;
    let is_timed_out = until.is_some_and(|until| until.as_micros() / 1_000 > now.0.cast_signed());
    Ok(if is_timed_out { allowed & KEPT_IN_TIMEOUT } else { allowed })
}

impl GuildRules {
    /// The permissions of this user if that is the owner, whose roles do not matter.
    pub(super) fn of_owner(
        &self,
        user: u64,
        channel: Option<u64>,
    ) -> Result<Option<Permissions>, LookupError> {
        if channel.is_some_and(|id| self.channel(id).is_none()) {
            return Err(LookupError::UnknownChannel);
        }
        Ok((self.owner_id.get() == user).then(|| self.all_permissions()))
    }

    /// The channel whose overwrites count for this id, and whether the id is that of a thread in it.
    fn channel(&self, id: u64) -> Option<(&ChannelRules, bool)> {
        let thread = self.threads.iter().find(|thread| thread.id.get() == id);
        let id = thread.and_then(|thread| thread.parent_id).map_or(id, Id::get);
        Some((self.channels.iter().find(|channel| channel.id.get() == id)?, thread.is_some()))
    }

    /// The known permissions, and the later ones that this guild uses.
    fn all_permissions(&self) -> Permissions {
        let overwrites =
            self.channels.iter().flat_map(|channel| channel.permission_overwrites.iter().flatten());
        let used = self
            .roles
            .iter()
            .map(|role| role.permissions)
            .chain(overwrites.map(|overwrite| overwrite.allow | overwrite.deny));
        used.chain([Permissions::all(), SET_VOICE_CHANNEL_STATUS]).collect()
    }
}

/// Applies the overwrites for everyone, then those for the member's roles together, then the member's own.
fn overwritten(
    mut allowed: Permissions,
    guild: &GuildRules,
    member: &MemberRoles,
    channel: &ChannelRules,
) -> Permissions {
    let rank = |overwrite: &Overwrite| match overwrite.kind {
        PermissionOverwriteType::Role if overwrite.id.get() == guild.id.get() => Some(0),
        PermissionOverwriteType::Role => member.roles.contains(&overwrite.id.cast()).then_some(1),
        PermissionOverwriteType::Member => {
            (overwrite.id.get() == member.user.id.get()).then_some(2)
        }
        _ => None,
    };
    for wanted in 0..3 {
        let all = channel.permission_overwrites.iter().flatten();
        let ranked = all.filter(|overwrite| rank(overwrite) == Some(wanted));
        allowed -= ranked.clone().map(|overwrite| overwrite.deny).collect::<Permissions>();
        allowed |= ranked.map(|overwrite| overwrite.allow).collect::<Permissions>();
    }
    allowed
}

/// Removes what depends on a missing permission.
fn implied(mut allowed: Permissions, kind: Option<ChannelType>, is_thread: bool) -> Permissions {
    if is_thread {
        let may_send = allowed.contains(Permissions::SEND_MESSAGES_IN_THREADS);
        allowed.set(Permissions::SEND_MESSAGES, may_send);
    }
    if !allowed.contains(Permissions::SEND_MESSAGES) {
        allowed.remove(OF_MESSAGES);
    }
    let is_voice = matches!(kind, Some(ChannelType::GuildVoice | ChannelType::GuildStageVoice));
    if is_voice && !allowed.contains(Permissions::CONNECT) {
        allowed.remove(OF_VOICE);
    }
    if allowed.contains(Permissions::VIEW_CHANNEL) { allowed } else { Permissions::empty() }
}
