//! Voice states and voice servers.

use super::{Scene, member::member_field};
use crate::world::{
    lists::VoiceState,
    names::{self, pick},
    write::Json,
};

/// VOICE_STATE_UPDATE: a member joins, moves, mutes or leaves. The number of members in voice channels stays about the
/// same.
pub(super) fn state_update(json: &mut Json, scene: &mut Scene<'_>) {
    let user = scene.someone();
    let look = scene.any();
    let channel = scene.guild.channel(scene.guild.voice_channel(look >> 8));
    // At most 63, one less than the list's maximum length.
    let enough = (look >> 40) as usize % (2 * scene.guild.in_voice() as usize + 3);
    let states = scene.guild.list_mut::<VoiceState>();
    let (state, channel) = if states.len() > enough {
        (states.swap_remove(look as usize % states.len()), None)
    } else {
        let state = VoiceState { user, channel, look };
        match states.iter_mut().find(|state| state.user == user) {
            Some(before) => *before = state,
            None => states.push(state),
        }
        (state, Some(channel))
    };
    json.id("guild_id", scene.guild.id.0);
    member_field(json, &scene.guild, state.user);
    fields(json, &state, channel);
}

/// The fields of a voice state object, except the guild and the member, which GUILD_CREATE leaves out.
pub(super) fn fields(json: &mut Json, state: &VoiceState, channel: Option<u64>) {
    let look = state.look;
    json.id("user_id", state.user.id());
    match channel {
        Some(channel) => json.id("channel_id", channel),
        None => json.null("channel_id"),
    }
    json.format("session_id", format_args!("{:016x}{look:016x}", state.user.id()));
    json.flag("self_mute", look.is_multiple_of(2));
    json.flag("self_deaf", look.is_multiple_of(4));
    json.flag("self_video", look.is_multiple_of(15));
    json.constant(
        "\"deaf\":false,\"mute\":false,\"suppress\":false,\"request_to_speak_timestamp\":null",
    );
}

/// VOICE_SERVER_UPDATE: the server that the bot is to connect to.
pub(super) fn server_update(json: &mut Json, scene: &mut Scene<'_>) {
    let token = scene.any();
    json.id("guild_id", scene.guild.id.0);
    json.format("token", format_args!("{token:016x}"));
    if token.is_multiple_of(10) {
        json.null("endpoint");
    } else {
        json.format(
            "endpoint",
            format_args!("c-fra{:02}-{token:08x}.discord.media:443", token % 20),
        );
    }
}

/// VOICE_CHANNEL_EFFECT_SEND: a member sends an emoji effect.
pub(super) fn effect(json: &mut Json, scene: &mut Scene<'_>) {
    let user = scene.someone();
    let look = scene.any();
    json.id("channel_id", scene.guild.channel(scene.guild.voice_channel(look)));
    json.id("guild_id", scene.guild.id.0);
    json.id("user_id", user.id());
    json.open_field("emoji");
    json.string("name", pick(&names::UNICODE_EMOJIS, look >> 8));
    json.constant("\"id\":null,\"animated\":false");
    json.close();
    json.number("animation_type", (look >> 16) as u32 % 2);
    json.number("animation_id", (look >> 20) as u32 % 20);
}
