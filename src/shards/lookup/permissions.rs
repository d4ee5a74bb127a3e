//! What a member may do. Pure. twilight-util combines roles and overwrites. This adds Discord's implicit rules, which
//! that applies only in part: for hidden channels, messages, threads and timeouts.

use serde::Deserialize;
use twilight_model::{
    channel::{ChannelType, permission_overwrite::PermissionOverwrite},
    guild::Permissions,
    id::{
        Id,
        marker::{ChannelMarker, GuildMarker, RoleMarker, UserMarker},
    },
    util::Timestamp,
};
use twilight_util::permission_calculator::PermissionCalculator;

use super::LookupError;
use crate::base::model::UnixMillis;

/// These need the permission to send messages.
const OF_MESSAGES: Permissions = Permissions::ATTACH_FILES
    .union(Permissions::EMBED_LINKS)
    .union(Permissions::MENTION_EVERYONE)
    .union(Permissions::SEND_TTS_MESSAGES);

const KEPT_IN_TIMEOUT: Permissions =
    Permissions::VIEW_CHANNEL.union(Permissions::READ_MESSAGE_HISTORY);

/// For this type, twilight drops no permissions as meaningless. It would drop those of a voice channel's chat.
const ANY_CHANNEL: ChannelType = ChannelType::GuildCategory;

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
    permissions: Permissions,
}

#[derive(Deserialize)]
struct ChannelRules {
    id: Id<ChannelMarker>,
    parent_id: Option<Id<ChannelMarker>>,
    permission_overwrites: Option<Vec<PermissionOverwrite>>,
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

pub(super) fn of(
    guild: &GuildRules,
    member: &MemberRoles,
    channel: Option<u64>,
    now: UnixMillis,
) -> Result<Permissions, LookupError> {
    let everyone = guild.roles.iter().find(|role| role.id == guild.id.cast::<RoleMarker>());
    let everyone = everyone.map_or_else(Permissions::empty, |role| role.permissions);
    let roles = guild.roles.iter().filter(|role| member.roles.contains(&role.id));
    let roles: Vec<_> = roles.map(|role| (role.id, role.permissions)).collect();
    let calculator = PermissionCalculator::new(guild.id, member.user.id, everyone, &roles)
        .owner_id(guild.owner_id);
    let allowed = match channel {
        Some(channel) => {
            in_channel(guild, &calculator, channel).ok_or(LookupError::UnknownChannel)?
        }
        None => calculator.root(),
    };
    let until = member.communication_disabled_until;
    let is_timed_out = until.is_some_and(|until| until.as_micros() / 1_000 > now.0.cast_signed());
    let is_exempt = allowed.contains(Permissions::ADMINISTRATOR);
    Ok(if is_timed_out && !is_exempt { allowed & KEPT_IN_TIMEOUT } else { allowed })
}

fn in_channel(
    guild: &GuildRules,
    calculator: &PermissionCalculator<'_>,
    id: u64,
) -> Option<Permissions> {
    let thread = guild.threads.iter().find(|thread| thread.id.get() == id);
    let id = thread.and_then(|thread| thread.parent_id).map_or(id, Id::get);
    let channel = guild.channels.iter().find(|channel| channel.id.get() == id)?;
    let mut overwrites = channel.permission_overwrites.clone().unwrap_or_default();
    if thread.is_some() {
        overwrites.iter_mut().for_each(|it| it.deny.remove(Permissions::SEND_MESSAGES));
    }
    let with = |overwrites| calculator.clone().in_channel(ANY_CHANNEL, overwrites);
    // twilight drops permissions such as BAN_MEMBERS in a channel. Discord and discord.js keep them.
    let mut allowed = with(&overwrites[..]) | (calculator.root() - with(&[]));
    if thread.is_some() {
        let may_send = allowed.contains(Permissions::SEND_MESSAGES_IN_THREADS);
        allowed.set(Permissions::SEND_MESSAGES, may_send);
    }
    if !allowed.contains(Permissions::SEND_MESSAGES) {
        allowed.remove(OF_MESSAGES);
    }
    Some(if allowed.contains(Permissions::VIEW_CHANNEL) { allowed } else { Permissions::empty() })
}
