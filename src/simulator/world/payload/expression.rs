//! Emojis, stickers and sounds.

use super::{Scene, member::user_field};
use crate::world::{
    lists::{Emoji, Listed, Sound, Sticker, maker},
    names::{self, pick},
    profile::Guild,
    snowflake::scramble,
    write::Json,
};

/// A guild's emojis.
pub(super) fn emojis(json: &mut Json, guild: &Guild) {
    json.open_list("emojis");
    for emoji in guild.list::<Emoji>().iter() {
        json.open();
        json.constant("\"roles\":[],\"require_colons\":true,\"managed\":false,\"available\":true");
        emoji_fields(json, emoji);
        json.close();
    }
    json.close_list();
}

/// The fields of an emoji in a reaction.
pub(super) fn emoji_fields(json: &mut Json, emoji: &Emoji) {
    json.id("id", emoji.id);
    json.string("name", pick(&names::EMOJIS, emoji.look));
    json.flag("animated", scramble(emoji.id).is_multiple_of(5));
}

/// A guild's stickers.
pub(super) fn stickers(json: &mut Json, guild: &Guild) {
    json.open_list("stickers");
    for sticker in guild.list::<Sticker>().iter() {
        json.open();
        json.id("id", sticker.id);
        json.id("guild_id", guild.id.0);
        json.string("name", pick(&names::EMOJIS, sticker.look));
        json.string("tags", pick(&names::UNICODE_EMOJIS, sticker.look));
        json.constant(
            "\"description\":null,\"type\":2,\"format_type\":1,\"available\":true,\"asset\":\"\"",
        );
        user_field(json, "user", maker(guild, sticker.id));
        json.close();
    }
    json.close_list();
}

/// GUILD_EMOJIS_UPDATE: the complete list, after an emoji was added or removed.
pub(super) fn emojis_update(json: &mut Json, scene: &mut Scene<'_>) {
    let lasting = scene.guild.lasting_emojis() as usize;
    change(scene, lasting, |id, look| Emoji { id, look });
    json.id("guild_id", scene.guild.id.0);
    emojis(json, &scene.guild);
}

/// GUILD_STICKERS_UPDATE: the complete list, after a sticker was added or removed.
pub(super) fn stickers_update(json: &mut Json, scene: &mut Scene<'_>) {
    change(scene, 0, |id, look| Sticker { id, look });
    json.id("guild_id", scene.guild.id.0);
    stickers(json, &scene.guild);
}

/// Adds an element to a list, or removes one. The first `lasting` elements are never removed.
fn change<T: Listed>(scene: &mut Scene<'_>, lasting: usize, make: fn(u64, u64) -> T) {
    let id = scene.new_id();
    let look = scene.any();
    let list = scene.guild.list_mut::<T>();
    let others = list.len() - lasting;
    if others == 0 || list.len() < T::MAX && look.is_multiple_of(2) {
        list.push(make(id, look));
    } else {
        list.remove(lasting + (look >> 8) as usize % others);
    }
}

/// A guild's sounds.
pub(in crate::world) fn sounds(json: &mut Json, guild: &Guild) {
    json.open_list("soundboard_sounds");
    for sound in guild.list::<Sound>().iter() {
        json.open();
        sound_fields(json, guild, sound);
        json.close();
    }
    json.close_list();
}

fn sound_fields(json: &mut Json, guild: &Guild, sound: &Sound) {
    json.id("sound_id", sound.id);
    json.id("guild_id", guild.id.0);
    json.string("name", pick(&names::EMOJIS, sound.look));
    json.string("emoji_name", pick(&names::UNICODE_EMOJIS, sound.look >> 8));
    json.constant("\"volume\":0.75,\"emoji_id\":null,\"available\":true");
    user_field(json, "user", maker(guild, sound.id));
}

/// GUILD_SOUNDBOARD_SOUND_CREATE.
pub(super) fn sound_create(json: &mut Json, scene: &mut Scene<'_>) {
    let sound = Sound { id: scene.new_id(), look: scene.any() };
    scene.guild.list_mut().push(sound);
    sound_fields(json, &scene.guild, &sound);
}

/// GUILD_SOUNDBOARD_SOUND_UPDATE.
pub(super) fn sound_update(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Sound>(|_, _| true);
    let look = scene.any();
    let sounds = scene.guild.list_mut::<Sound>();
    sounds[nth].look = look;
    let sound = sounds[nth];
    sound_fields(json, &scene.guild, &sound);
}

/// GUILD_SOUNDBOARD_SOUND_DELETE.
pub(super) fn sound_delete(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Sound>(|_, _| true);
    json.id("sound_id", scene.guild.list_mut::<Sound>().remove(nth).id);
    json.id("guild_id", scene.guild.id.0);
}

/// GUILD_SOUNDBOARD_SOUNDS_UPDATE: the complete list, after several sounds were changed.
pub(super) fn sounds_update(json: &mut Json, scene: &mut Scene<'_>) {
    for sound in scene.guild.list_mut::<Sound>() {
        sound.look = scramble(sound.look);
    }
    json.id("guild_id", scene.guild.id.0);
    sounds(json, &scene.guild);
}
