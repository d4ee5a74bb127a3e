//! Roles.

use super::{Scene, undocumented};
use crate::world::{
    lists::Role,
    names::{self, pick},
    profile::Guild,
    write::Json,
};

/// A guild's roles.
pub(super) fn list(json: &mut Json, guild: &Guild) {
    json.open_list("roles");
    for role in guild.list::<Role>().iter() {
        json.open();
        fields(json, role);
        json.close();
    }
    json.close_list();
}

/// The fields of a role object.
pub(super) fn fields(json: &mut Json, role: &Role) {
    let look = role.look;
    let color = i64::from(look as u32 & 0x00ff_ffff);
    json.id("id", role.id);
    json.string("name", if role.n == 0 { "@everyone" } else { pick(&names::ROLES, look >> 32) });
    json.number("color", color);
    json.open_field("colors");
    json.number("primary_color", color);
    json.constant("\"secondary_color\":null,\"tertiary_color\":null");
    json.close();
    // The bot is an administrator, because it is sent the events and threads of all channels.
    let administrator = if role.n == 1 { 1 << 3 } else { 0 };
    json.format("permissions", format_args!("{}", (look & 0x0003_ffff_ffff_ffff) | administrator));
    json.number("position", role.n);
    json.flag("hoist", look.is_multiple_of(3));
    json.flag("mentionable", look.is_multiple_of(5));
    json.flag("managed", role.n == 1);
    json.constant("\"icon\":null,\"unicode_emoji\":null,\"flags\":0,\"description\":null");
    undocumented(json, look);
}

/// GUILD_ROLE_CREATE, at the first free position above the permanent roles.
pub(super) fn create(json: &mut Json, scene: &mut Scene<'_>) {
    let id = scene.new_id();
    let look = scene.any();
    let first = scene.guild.roles();
    let roles = scene.guild.list_mut::<Role>();
    let is_free = |n: &u32| roles.iter().all(|role| role.n != *n);
    let n = (first..).find(is_free).unwrap_or(first);
    let role = Role { id, n, look };
    roles.push(role);
    event(json, scene, &role);
}

/// GUILD_ROLE_UPDATE, which also happens to `@everyone`.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let pick = scene.any();
    let look = scene.any();
    let roles = scene.guild.list_mut::<Role>();
    let nth = pick as usize % roles.len();
    roles[nth].look = look;
    let role = roles[nth];
    event(json, scene, &role);
}

fn event(json: &mut Json, scene: &Scene<'_>, role: &Role) {
    json.id("guild_id", scene.guild.id.0);
    json.open_field("role");
    fields(json, role);
    json.close();
}

/// GUILD_ROLE_DELETE, for a role that no member has.
pub(super) fn delete(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Role>(|role, guild| role.can_go(guild));
    json.id("guild_id", scene.guild.id.0);
    json.id("role_id", scene.guild.list_mut::<Role>().remove(nth).id);
}
