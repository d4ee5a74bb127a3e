//! Reactions and votes.

use super::{Scene, member::member_field, message::direct_channel, message_parts::emoji_field};
use crate::world::{profile::User, recent::SentMessage, write::Json};

/// MESSAGE_REACTION_ADD in a guild.
pub(super) fn add(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    let user = scene.someone();
    place(json, message);
    json.id("user_id", user.id());
    member_field(json, &scene.guild, user);
    json.id("message_author_id", message.author.id());
    emoji_field(json, scene);
    if scene.one_in(30) {
        json.constant("\"type\":1,\"burst\":true,\"burst_colors\":[\"#DCA34F\",\"#5B1E0D\"]");
    } else {
        json.constant("\"type\":0,\"burst\":false");
    }
}

/// MESSAGE_REACTION_REMOVE in a guild.
pub(super) fn remove(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    let user = scene.someone();
    place(json, message);
    json.id("user_id", user.id());
    emoji_field(json, scene);
    json.constant("\"type\":0,\"burst\":false");
}

/// MESSAGE_REACTION_REMOVE_ALL.
pub(super) fn remove_all(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    place(json, message);
}

/// MESSAGE_REACTION_REMOVE_EMOJI.
pub(super) fn remove_emoji(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    place(json, message);
    emoji_field(json, scene);
}

/// MESSAGE_POLL_VOTE_ADD and _REMOVE in a guild.
pub(super) fn vote(json: &mut Json, scene: &mut Scene<'_>) {
    let message = scene.message();
    place(json, message);
    json.id("user_id", scene.someone().id());
    json.number("answer_id", 1 + scene.below(4));
}

fn place(json: &mut Json, message: SentMessage) {
    json.id("message_id", message.id);
    json.id("channel_id", message.channel);
    json.id("guild_id", message.guild.0);
}

/// MESSAGE_REACTION_ADD in a direct message channel, to one of the bot's messages.
pub(super) fn add_direct(json: &mut Json, scene: &mut Scene<'_>) {
    remove_direct(json, scene);
    json.id("message_author_id", scene.bot);
}

/// MESSAGE_REACTION_REMOVE in a direct message channel.
pub(super) fn remove_direct(json: &mut Json, scene: &mut Scene<'_>) {
    direct_place(json, scene);
    json.constant("\"emoji\":{\"id\":null,\"name\":\"👍\"},\"type\":0,\"burst\":false");
}

/// MESSAGE_POLL_VOTE_ADD and _REMOVE in a direct message channel.
pub(super) fn vote_direct(json: &mut Json, scene: &mut Scene<'_>) {
    direct_place(json, scene);
    json.number("answer_id", 1 + scene.below(4));
}

fn direct_place(json: &mut Json, scene: &mut Scene<'_>) {
    let user = User::any(scene.any());
    json.id("user_id", user.id());
    json.id("message_id", scene.recent_id());
    json.id("channel_id", direct_channel(user));
}
