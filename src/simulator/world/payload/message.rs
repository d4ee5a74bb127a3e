//! Messages and typing.

use super::{
    Scene,
    member::{is_bot, member_field, member_members, user_field},
    message_parts::{content, forward, mentions, reply},
};
use crate::world::{
    names,
    profile::{Facet, User},
    recent::SentMessage,
    snowflake::time_of,
    write::Json,
};

/// MESSAGE_CREATE in a guild.
pub(super) fn create(json: &mut Json, scene: &mut Scene<'_>) {
    let place = scene.text_channel();
    let message = SentMessage {
        guild: scene.guild.id,
        channel: scene.guild.channel(place),
        id: scene.new_id(),
        author: scene.someone(),
    };
    scene.message = Some(message);
    json.constant("\"channel_type\":0");
    json.null("edited_timestamp");
    json.format("nonce", format_args!("{}", message.id + 4_194_304));
    body(json, scene, message);
}

/// MESSAGE_UPDATE in a guild. Discord sends the whole message, both after an edit and after it has added a link's
/// preview.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    json.constant("\"channel_type\":0");
    if scene.one_in(3) {
        json.null("edited_timestamp");
    } else {
        json.time("edited_timestamp", scene.now);
    }
    body(json, scene, message);
}

fn body(json: &mut Json, scene: &mut Scene<'_>, message: SentMessage) {
    let replies = !scene.forwards && scene.one_in(9);
    json.number("type", if replies { 19 } else { 0 });
    json.constant("\"tts\":false,\"pinned\":false,\"mention_everyone\":false,\"flags\":0");
    json.id("id", message.id);
    json.time("timestamp", time_of(message.id));
    json.id("channel_id", message.channel);
    json.id("guild_id", message.guild.0);
    user_field(json, "author", message.author);
    json.open_field("member");
    member_members(json, &scene.guild, message.author);
    json.close();
    mentions(json, scene);
    content(json, scene, is_bot(message.author));
    if replies {
        reply(json, scene, message);
    } else if scene.forwards {
        forward(json, message);
    } else if scene.one_in(40) {
        let sticker = scene.any();
        json.open_list("sticker_items");
        json.open();
        json.id("id", scene.guild.facet_id(Facet::Sticker, 0));
        json.string("name", names::pick(&names::EMOJIS, sticker));
        json.constant("\"format_type\":1");
        json.close();
        json.close_list();
    }
}

/// MESSAGE_DELETE in a guild.
pub(super) fn delete(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    json.id("id", message.id);
    json.id("channel_id", message.channel);
    json.id("guild_id", message.guild.0);
}

/// MESSAGE_DELETE_BULK: up to a hundred messages are deleted at once (the API's limit).
pub(super) fn delete_bulk(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    json.open_list("ids");
    json.id_element(message.id);
    for _ in 0..1 + scene.below(99) {
        let id = scene.recent_id();
        json.id_element(id);
    }
    json.close_list();
    json.id("channel_id", message.channel);
    json.id("guild_id", message.guild.0);
}

/// TYPING_START in a guild.
pub(super) fn typing_start(json: &mut Json, scene: &mut Scene<'_>) {
    let user = scene.someone();
    let place = scene.text_channel();
    json.id("user_id", user.id());
    json.seconds("timestamp", scene.now);
    member_field(json, &scene.guild, user);
    json.id("channel_id", scene.guild.channel(place));
    json.id("guild_id", scene.guild.id.0);
}

/// MESSAGE_CREATE in a direct message channel.
pub(super) fn create_direct(json: &mut Json, scene: &mut Scene<'_>) {
    let id = scene.new_id();
    json.null("edited_timestamp");
    direct_body(json, scene, id);
}

/// MESSAGE_UPDATE in a direct message channel.
pub(super) fn update_direct(json: &mut Json, scene: &mut Scene<'_>) {
    let id = scene.recent_id();
    json.time("edited_timestamp", scene.now);
    direct_body(json, scene, id);
}

/// A message to the bot. Every session sees its content.
fn direct_body(json: &mut Json, scene: &mut Scene<'_>, id: u64) {
    let author = User::any(scene.any());
    json.constant(concat!(
        "\"channel_type\":1,\"type\":0,\"tts\":false,\"pinned\":false,\"mention_everyone\":false,",
        "\"mentions\":[],\"mention_roles\":[],\"attachments\":[],\"embeds\":[],\"components\":[],\"flags\":0"
    ));
    json.id("id", id);
    json.time("timestamp", time_of(id));
    json.id("channel_id", direct_channel(author));
    user_field(json, "author", author);
    json.string("content", names::pick(&names::PHRASES, scene.any()));
}

/// MESSAGE_DELETE in a direct message channel.
pub(super) fn delete_direct(json: &mut Json, scene: &mut Scene<'_>) {
    let user = User::any(scene.any());
    json.id("id", scene.recent_id());
    json.id("channel_id", direct_channel(user));
}

/// TYPING_START in a direct message channel.
pub(super) fn typing_start_direct(json: &mut Json, scene: &mut Scene<'_>) {
    let user = User::any(scene.any());
    json.id("user_id", user.id());
    json.seconds("timestamp", scene.now);
    json.id("channel_id", direct_channel(user));
}

/// The difference between a user's id and the id of the user's direct message channel with the bot. The channel was
/// created ten minutes after the user registered.
pub(in crate::world) const DIRECT_CHANNEL_AFTER: u64 = 600_000 << 22;

/// The direct message channel of a user and the bot.
pub(in crate::world) const fn direct_channel(user: User) -> u64 {
    user.id() + DIRECT_CHANNEL_AFTER
}
