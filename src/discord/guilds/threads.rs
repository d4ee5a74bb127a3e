//! Which threads the bot can see.
//!
//! A GUILD_CREATE lists only these. When the bot loses access to a channel, Discord sends no THREAD_DELETE, so the copy
//! has to compute the permissions (Discord's docs, "Permission Overwrites"). When the bot gains access, Discord sends
//! THREAD_LIST_SYNC.

use super::change::{
    json::{JsonNode, elements, field, fields},
    table::Change,
};

const ADMINISTRATOR: u128 = 1 << 3;
const VIEW_CHANNEL: u128 = 1 << 10;
const MANAGE_THREADS: u128 = 1 << 34;

/// The channel type of a private thread.
const PRIVATE_THREAD: &str = "12";

/// Whether an event can take a thread out of the bot's sight.
pub(super) fn may_hide_threads(change: Change, data: &str, own: &str) -> bool {
    match change {
        Change::GuildUpdate | Change::ChannelUpdate | Change::RoleUpdate | Change::RoleDelete => {
            true
        }
        Change::MemberUpdate | Change::ThreadMembers => data.contains(own),
        _ => false,
    }
}

/// The ids of the threads that the bot can see. `None` if the guild has no threads, or lacks a field that is needed.
pub(super) fn visible_threads(guild: &mut JsonNode<'_>, own: &str) -> Option<Vec<String>> {
    let threads = guild.list("threads").filter(|threads| !threads.is_empty())?.clone();
    let access = Access::of(guild, own)?;
    let channels = guild.list("channels")?;
    let mut visible = Vec::new();
    for mut thread in threads {
        let parent = thread.at(&["parent_id"])?;
        let Some(channel) = channels.iter().find(|channel| channel.has_at(&["id"], parent)) else {
            continue;
        };
        let permissions = access.in_channel(channel)?;
        let is_closed = thread.at(&["type"]) == Some(PRIVATE_THREAD)
            && permissions & MANAGE_THREADS == 0
            && thread.member("member").is_none();
        if permissions & VIEW_CHANNEL != 0 && !is_closed {
            visible.push(thread.at(&["id"])?.to_owned());
        }
    }
    Some(visible)
}

/// Removes the threads that were `visible` before a change, and are not any more. Other threads stay, because Discord
/// knows best what it has listed.
pub(super) fn remove_hidden(guild: &mut JsonNode<'_>, own: &str, mut visible: Vec<String>) {
    let Some(still) = visible_threads(guild, own) else { return };
    visible.retain(|id| !still.contains(id));
    if let Some(threads) = guild.list("threads") {
        threads.retain(|thread| !visible.iter().any(|id| thread.has_at(&["id"], id)));
    }
}

/// The bot's permissions in a guild. Ids are quoted as in JSON.
struct Access<'a> {
    own: &'a str,
    everyone: String,
    roles: Vec<String>,
    permissions: u128,
}

impl<'a> Access<'a> {
    fn of(guild: &mut JsonNode<'_>, own: &'a str) -> Option<Self> {
        let everyone = guild.at(&["id"])?.to_owned();
        let is_owner = guild.at(&["owner_id"]) == Some(own);
        let members = guild.list("members")?;
        let member = members.iter_mut().find(|member| member.has_at(&["user", "id"], own))?;
        let roles = member.list("roles")?.iter().filter_map(|role| role.at(&[]));
        let roles: Vec<_> = roles.map(str::to_owned).collect();
        let mut permissions = if is_owner { ADMINISTRATOR } else { 0 };
        for role in guild.list("roles")?.iter() {
            if roles.iter().chain([&everyone]).any(|id| role.has_at(&["id"], id)) {
                permissions |= bits(role.at(&["permissions"]))?;
            }
        }
        Some(Self { own, everyone, roles, permissions })
    }

    fn in_channel(&self, channel: &JsonNode<'_>) -> Option<u128> {
        if self.permissions & ADMINISTRATOR != 0 {
            return Some(u128::MAX);
        }
        // What `@everyone`, the bot's roles and the bot itself are allowed and denied. They apply in this order.
        let mut levels = [(0, 0); 3];
        for overwrite in elements(channel.at(&["permission_overwrites"])?)? {
            let level = match field(overwrite, "id")? {
                id if id == self.everyone => 0,
                id if self.roles.iter().any(|role| role == id) => 1,
                id if id == self.own => 2,
                _ => continue,
            };
            let [allow, deny] = fields(overwrite, ["allow", "deny"]);
            levels[level].0 |= bits(allow)?;
            levels[level].1 |= bits(deny)?;
        }
        Some(levels.iter().fold(self.permissions, |all, (allow, deny)| (all & !deny) | allow))
    }
}

fn bits(permissions: Option<&str>) -> Option<u128> {
    permissions?.trim_matches('"').parse().ok()
}
