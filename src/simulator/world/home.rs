//! The guild of the chat. The bot's author owns it, and nothing happens there by itself.

use serde_json::{Value, json};

use super::{
    GuildView,
    edits::EditedList,
    event::WorldEvent,
    lookup::id_of,
    payload::Arrival,
    profile::{Guild, GuildScale},
    shard_world::ShardWorld,
};
use apolo_base::model::{DISCORD_GUILDS_PER_SHARD_MAX, GuildId, UnixMillis, shard_for_guild};

/// Its time is a multiple of all numbers up to 26. So it is usually on the first shard, which starts first.
pub(crate) const HOME: GuildId = GuildId(214_169_155_200 << 22);

/// Its first text channel.
pub(crate) const HOME_CHANNEL: u64 = HOME.0 + 2;

/// The owner, and a few users to try commands on.
const MEMBERS: u32 = 6;

/// The permissions of an ordinary member, as bits.
const EVERYONE_MAY: &str = "1071698660929";

/// The user who owns this guild and the bot's application.
pub(crate) fn owner_id() -> u64 {
    Guild::new(HOME, MEMBERS).member(0).id()
}

impl ShardWorld {
    /// Lets the bot join the chat's guild. `None` if it is in it, or if this shard can't have it.
    pub(crate) fn join_home(&mut self, now: UnixMillis) -> Option<WorldEvent> {
        let (shard, total) = self.place();
        let is_full = self.guild_count() as u64 >= DISCORD_GUILDS_PER_SHARD_MAX;
        if self.has_guild(HOME) || shard_for_guild(HOME, total) != shard || is_full {
            return None;
        }
        let mut guild = Guild { scale: GuildScale::Tiny, ..Guild::new(HOME, MEMBERS) };
        let view = GuildView { presences: true, ..GuildView::default() };
        let drawn = self.render_guild(&guild, Some(Arrival::Joined), view);
        let drawn: Value = serde_json::from_str(&drawn.data).ok()?;
        // Libraries check permissions and the order of roles themselves, so these must not be random.
        let mut set = |list: EditedList, nth: usize, fields: Value| {
            let mut object = drawn[list.key()][nth].clone();
            object.as_object_mut()?.extend(fields.as_object()?.clone());
            guild.edits_mut().objects.insert(id_of(&object)?, (list, Some(object)))
        };
        for (nth, name) in ["Channels", "general", "Voice"].into_iter().enumerate() {
            let plain = json!({ "name": name, "permission_overwrites": [], "nsfw": false });
            set(EditedList::Channels, nth, plain);
        }
        set(EditedList::Roles, 0, json!({ "permissions": EVERYONE_MAY }));
        set(EditedList::Roles, 1, json!({ "name": "Bot", "permissions": "8", "position": 2 }));
        let id = (HOME.0 + 3).to_string();
        let role = json!({ "id": id, "name": "Member", "permissions": "0", "position": 1 });
        set(EditedList::Roles, 0, role);
        for nth in 1..=MEMBERS as usize {
            let plain = json!({ "roles": [], "nick": null, "communication_disabled_until": null });
            set(EditedList::Members, nth, plain);
        }
        Some(self.join(guild, now))
    }
}
