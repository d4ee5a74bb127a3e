//! Users and members, and their events.

use std::fmt::Write as _;

use super::{DAY, Scene};
use crate::world::{
    lists::{ChangedMember, Listed as _, VoiceState},
    members::Chunk,
    names,
    profile::{Facet, Guild, User},
    snowflake::{WORLD_END, time_of},
    write::Json,
};
use apolo_base::model::UnixMillis;

/// Writes a field with a user object.
pub(super) fn user_field(json: &mut Json, key: &'static str, user: User) {
    json.open_field(key);
    user_members(json, user);
    json.close();
}

/// The fields of a user object.
pub(in crate::world) fn user_members(json: &mut Json, user: User) {
    let look = user.trait_of(1);
    json.id("id", user.id());
    json.string("username", &user_name(user));
    if look.is_multiple_of(3) {
        json.null("global_name");
    } else {
        json.string("global_name", names::pick(&names::DISPLAY_NAMES, look >> 8));
    }
    if look.is_multiple_of(5) {
        json.null("avatar");
    } else {
        json.image("avatar", look);
    }
    if look.is_multiple_of(11) {
        json.open_field("avatar_decoration_data");
        json.format("asset", format_args!("a_{look:016x}{look:016x}"));
        json.constant("\"expires_at\":null,\"sku_id\":\"1144058844004233369\"");
        json.close();
    } else {
        json.null("avatar_decoration_data");
    }
    json.constant("\"discriminator\":\"0\"");
    json.number("public_flags", [0, 0, 64, 128, 256, 4_194_304][(look >> 16) as usize % 6]);
    json.constant(
        "\"primary_guild\":null,\"clan\":null,\"collectibles\":null,\"display_name_styles\":null",
    );
    if is_bot(user) {
        json.constant("\"bot\":true");
    }
}

/// Whether the user is a bot, which one in thirty is.
pub(super) const fn is_bot(user: User) -> bool {
    user.trait_of(2).is_multiple_of(30)
}

/// A user's name: lower-case letters, digits, dots and underscores (Discord's rule since 2023).
pub(in crate::world) fn user_name(user: User) -> String {
    let look = user.trait_of(3);
    let word = names::pick(&names::USERS, look);
    let mut name = String::with_capacity(16);
    let written = match (look >> 32) % 3 {
        0 => write!(name, "{word}.{}", (look >> 16) % 1_000),
        1 => write!(name, "{word}{:04}", (look >> 16) % 10_000),
        _ => write!(name, "_{word}_{}", names::pick(&names::USERS, look >> 16)),
    };
    written.expect("writing to a string can't fail");
    name
}

/// When a member joined.
pub(super) fn joined_at(guild: &Guild, user: User) -> UnixMillis {
    let earliest = guild.born().max(time_of(user.id())).0;
    let life = WORLD_END.0.saturating_sub(earliest) + 1;
    UnixMillis(earliest + (guild.facet(Facet::Member, 1) ^ user.trait_of(4)) % life)
}

/// The fields of a guild member object, except `user`.
pub(super) fn member_members(json: &mut Json, guild: &Guild, user: User) {
    member_since(json, guild, user, joined_at(guild, user));
}

fn member_since(json: &mut Json, guild: &Guild, user: User, joined: UnixMillis) {
    let look = guild.member_look(user);
    role_list(json, guild, look);
    if look.is_multiple_of(9) {
        json.time("premium_since", UnixMillis(WORLD_END.0 - (look >> 30)));
    } else {
        json.null("premium_since");
    }
    if look.is_multiple_of(4) {
        json.string("nick", names::pick(&names::DISPLAY_NAMES, look >> 5));
    } else {
        json.null("nick");
    }
    json.time("joined_at", joined);
    if look.is_multiple_of(40) {
        json.image("avatar", look);
    } else {
        json.null("avatar");
    }
    json.constant("\"pending\":false,\"mute\":false,\"deaf\":false,\"flags\":0,\"banner\":null");
    if look.is_multiple_of(150) {
        json.time("communication_disabled_until", UnixMillis(WORLD_END.0 + look % (365 * DAY)));
    } else {
        json.null("communication_disabled_until");
    }
}

fn role_list(json: &mut Json, guild: &Guild, look: u64) {
    let roles = u64::from(guild.lasting_roles());
    json.open_list("roles");
    for n in 0..(look >> 40) % roles.min(6) {
        // Different steps from the same start, so that no role appears twice.
        let role = 1 + ((look >> 8) + n) % (roles - 1);
        json.id_element(guild.role(u32::try_from(role).unwrap_or(1)));
    }
    json.close_list();
}

/// A complete guild member object, as a list element.
pub(super) fn member_element(json: &mut Json, guild: &Guild, user: User) {
    json.open();
    user_field(json, "user", user);
    member_members(json, guild, user);
    json.close();
}

/// A field with a complete guild member object.
pub(super) fn member_field(json: &mut Json, guild: &Guild, user: User) {
    json.open_field("member");
    user_field(json, "user", user);
    member_members(json, guild, user);
    json.close();
}

/// GUILD_MEMBER_ADD. The new member is the next one in the guild's order. One who has been there before gets the same
/// roles and name again.
pub(super) fn add(json: &mut Json, scene: &mut Scene<'_>) {
    let user = scene.guild.member(scene.guild.members);
    scene.guild.members = scene.guild.members.saturating_add(1);
    json.id("guild_id", scene.guild.id.0);
    user_field(json, "user", user);
    member_since(json, &scene.guild, user, scene.now);
    json.constant("\"unusual_dm_activity_until\":null");
}

/// GUILD_MEMBER_REMOVE. The last member in the guild's order leaves, also from voice channels. So the members are
/// always the first ones in this order, and need not be stored.
pub(super) fn remove(json: &mut Json, scene: &mut Scene<'_>) {
    scene.guild.members = scene.guild.members.saturating_sub(1);
    let user = scene.guild.member(scene.guild.members);
    if scene.guild.list::<VoiceState>().iter().any(|state| state.user == user) {
        scene.guild.list_mut::<VoiceState>().retain(|state| state.user != user);
    }
    json.id("guild_id", scene.guild.id.0);
    user_field(json, "user", user);
}

/// GUILD_MEMBER_UPDATE: a member gets new roles and a new name. If the guild already stores its maximum of changed
/// members, one of these is changed again.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let someone = scene.someone();
    let look = scene.any();
    let changed = scene.guild.list_mut::<ChangedMember>();
    let user = match changed.iter().position(|member| member.user == someone) {
        Some(nth) => {
            changed[nth].look = look;
            someone
        }
        None if changed.len() < ChangedMember::MAX => {
            changed.push(ChangedMember { user: someone, look });
            someone
        }
        None => {
            let nth = look as usize % changed.len();
            changed[nth].look = look;
            changed[nth].user
        }
    };
    json.id("guild_id", scene.guild.id.0);
    user_field(json, "user", user);
    member_members(json, &scene.guild, user);
}

/// GUILD_MEMBER_UPDATE of the bot itself, which needs no intent.
pub(super) fn update_own(json: &mut Json, scene: &mut Scene<'_>) {
    let look = scene.any();
    scene.guild.set_own_look(look);
    json.id("guild_id", scene.guild.id.0);
    bot_member_members(json, &scene.guild, scene.bot);
}

/// PRESENCE_UPDATE.
pub(super) fn presence(json: &mut Json, scene: &mut Scene<'_>) {
    let user = scene.someone();
    let look = scene.any();
    let status = ["online", "idle", "dnd", "offline"][(look % 4) as usize];
    json.open_field("user");
    json.id("id", user.id());
    json.close();
    json.id("guild_id", scene.guild.id.0);
    json.string("status", status);
    json.open_field("client_status");
    if status != "offline" {
        json.string(if look.is_multiple_of(3) { "mobile" } else { "desktop" }, status);
    }
    json.close();
    json.open_list("activities");
    if status != "offline" && !look.is_multiple_of(5) {
        custom_status(json, scene, look);
    }
    if status != "offline" && !look.is_multiple_of(3) {
        game(json, scene, look);
    }
    json.close_list();
}

/// The field `presences` of a guild or a chunk. Like Discord's, it leaves out those who are offline: every other user.
pub(in crate::world) fn presence_list(json: &mut Json, bot: Option<u64>, users: &[User]) {
    let online = users.iter().filter_map(|user| {
        let status = ["online", "idle", "dnd"].get((user.trait_of(6) % 6) as usize)?;
        Some((user.id(), "desktop", *status))
    });
    json.open_list("presences");
    for (id, client, status) in bot.map(|bot| (bot, "web", "online")).into_iter().chain(online) {
        json.open();
        json.open_field("user");
        json.id("id", id);
        json.close();
        json.string("status", status);
        json.open_field("client_status");
        json.string(client, status);
        json.close();
        json.constant("\"activities\":[]");
        json.close();
    }
    json.close_list();
}

fn custom_status(json: &mut Json, scene: &mut Scene<'_>, look: u64) {
    let since = scene.lately(DAY);
    json.open();
    json.constant("\"id\":\"custom\",\"name\":\"Custom Status\",\"type\":4");
    json.string("state", names::pick(&names::PHRASES, look >> 8));
    json.open_field("emoji");
    json.string("name", names::pick(&names::UNICODE_EMOJIS, look >> 16));
    json.close();
    json.millis("created_at", since);
    json.close();
}

fn game(json: &mut Json, scene: &mut Scene<'_>, look: u64) {
    let since = scene.lately(DAY);
    json.open();
    json.format("id", format_args!("{look:016x}"));
    json.string("name", names::pick(&names::GAMES, look >> 8));
    json.constant("\"type\":0,\"flags\":0");
    json.string("state", names::pick(&names::PHRASES, look >> 16));
    json.string("details", names::pick(&names::PHRASES, look >> 24));
    json.open_field("timestamps");
    json.millis("start", since);
    json.close();
    json.id("application_id", GAMES_APPLICATION);
    json.open_field("assets");
    json.id("large_image", look >> 2);
    json.string("large_text", names::pick(&names::GAMES, look >> 8));
    json.close();
    json.millis("created_at", since);
    json.close();
}

/// The application id of all games.
const GAMES_APPLICATION: u64 = 356_875_221_078_245_376;

/// The fields of the bot's own user, for USER_UPDATE and READY.
pub(super) fn bot_user(json: &mut Json, bot: u64) {
    bot_look(json, bot);
    json.constant("\"verified\":true,\"mfa_enabled\":true,\"email\":null,\"flags\":0");
}

fn bot_look(json: &mut Json, bot: u64) {
    json.id("id", bot);
    json.image("avatar", bot);
    json.constant("\"username\":\"apolo\",\"discriminator\":\"4207\",\"global_name\":null,\"bot\":true,\"public_flags\":65536");
}

/// The bot as a member.
pub(super) fn bot_member(json: &mut Json, guild: &Guild, bot: u64) {
    json.open();
    bot_member_members(json, guild, bot);
    json.close();
}

fn bot_member_members(json: &mut Json, guild: &Guild, bot: u64) {
    let look = guild.own_look();
    json.open_field("user");
    bot_look(json, bot);
    json.close();
    json.time("joined_at", guild.joined());
    json.open_list("roles");
    json.id_element(guild.role(1));
    if look.is_some_and(|look| look.is_multiple_of(2)) && guild.roles() > 2 {
        json.id_element(guild.role(2));
    }
    json.close_list();
    match look {
        Some(look) => json.string("nick", names::pick(&names::DISPLAY_NAMES, look >> 8)),
        None => json.null("nick"),
    }
    json.constant(concat!(
        "\"premium_since\":null,\"avatar\":null,\"banner\":null,\"pending\":false,\"mute\":false,",
        "\"deaf\":false,\"flags\":0,\"communication_disabled_until\":null"
    ));
}

/// The answer to a request for one user id.
pub(super) fn chunk_of_one(json: &mut Json, scene: &mut Scene<'_>) {
    let users = vec![scene.someone()];
    let found = Chunk { has_bot: false, users, not_found: Vec::new(), count: 1 };
    chunk(json, &scene.guild, &found, (0, scene.bot));
}

/// GUILD_MEMBERS_CHUNK.
pub(in crate::world) fn chunk(
    json: &mut Json,
    guild: &Guild,
    chunk: &Chunk,
    (index, bot): (u32, u64),
) {
    json.id("guild_id", guild.id.0);
    json.open_list("members");
    if chunk.has_bot {
        bot_member(json, guild, bot);
    }
    for user in &chunk.users {
        member_element(json, guild, *user);
    }
    json.close_list();
    json.open_list("not_found");
    for id in &chunk.not_found {
        json.id_element(*id);
    }
    json.close_list();
    json.number("chunk_index", index);
    json.number("chunk_count", chunk.count);
}
