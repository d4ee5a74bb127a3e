//! The voice channels that the bot has joined, and answers to UPDATE_VOICE_STATE.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    connection::ConnectionLine,
    core::SimulatorCore,
    members::own,
    part::PartState,
    payload,
    protocol::VoiceRequest,
    world::{EventKind, bot_id},
};
use apolo_base::model::GuildId;

/// The voice channels that the bot is in, at most one in each guild.
#[derive(Debug, Default)]
pub(super) struct BotVoice(BTreeMap<GuildId, JoinedChannel>);

#[derive(Clone, Debug, Eq, PartialEq)]
struct JoinedChannel {
    channel: u64,
    /// The session that joined it. When the session ends, the bot leaves the channel.
    session: String,
    /// The data of the last VOICE_STATE_UPDATE.
    state: Value,
}

impl PartState {
    /// The voice channels that the bot is in. It first leaves those whose session has ended.
    pub(super) fn voice_channels(&mut self, core: &SimulatorCore) -> BTreeMap<GuildId, u64> {
        let is_over = |_: &GuildId, channel: &mut JoinedChannel| {
            core.session_shard(&channel.session).is_none()
        };
        for (guild, mut ended) in self.voice.0.extract_if(.., is_over).collect::<Vec<_>>() {
            ended.state["channel_id"] = Value::Null;
            self.announce(guild, EventKind::VoiceStateUpdate, &ended.state.to_string().into());
        }
        self.voice.0.iter().map(|(guild, channel)| (*guild, channel.channel)).collect()
    }

    /// The data of a GUILD_CREATE with the bot's voice state. `None` unless the bot is in a call there.
    pub(super) fn with_call(
        &self,
        guild: GuildId,
        data: impl FnOnce() -> String,
    ) -> Option<String> {
        let mut state = self.voice.0.get(&guild)?.state.clone();
        let mut data: Value = serde_json::from_str(&data()).ok()?;
        state.as_object_mut()?.retain(|key, _| key != "guild_id" && key != "member");
        data.get_mut("voice_states")?.as_array_mut()?.push(state);
        Some(data.to_string())
    }

    /// Tells the session of a call that it has a new voice server. Returns whether there is a call.
    pub(super) fn send_voice_server(&self, guild: GuildId, token: &str) -> bool {
        let Some(joined) = self.voice.0.get(&guild) else { return false };
        let server = json!({ "guild_id": guild.to_string(), "token": token, "endpoint": "voice.invalid:443" });
        for shard in self.shards() {
            shard.lock().push_to(&joined.session, "VOICE_SERVER_UPDATE", &server.to_string());
        }
        true
    }
}

/// Sends the bot's new voice state to all sessions, and the voice server to the session that asked. Like Discord, it
/// does not send the server again if the bot is in the channel already.
pub(super) fn answer(line: &ConnectionLine, request: &VoiceRequest) {
    let Some((shard, session)) = own(line) else { return };
    let guild = request.guild;
    let Some(mut part) = shard.part_of(guild).map(|part| part.lock()) else { return };
    if !part.world.has_guild(guild) {
        return;
    }
    let before = part.voice_channels(&line.core).get(&guild).copied();
    let bot = bot_id(line.core.options.seed);
    let state = json!({
        "guild_id": guild.to_string(),
        "channel_id": request.channel.map(|channel| channel.to_string()),
        "user_id": bot.to_string(),
        "member": { "user": payload::user(bot), "roles": [], "joined_at": "2020-01-01T00:00:00+00:00", "deaf": false, "mute": false, "flags": 0 },
        "session_id": session,
        "self_mute": request.self_mute,
        "self_deaf": request.self_deaf,
        "self_video": false,
        "deaf": false,
        "mute": false,
        "suppress": false,
        "request_to_speak_timestamp": null,
    });
    let told = state.to_string().into();
    match request.channel {
        None if before.is_none() => return,
        None => drop(part.voice.0.remove(&guild)),
        Some(channel) => {
            drop(part.voice.0.insert(guild, JoinedChannel { channel, session, state }))
        }
    }
    part.announce(guild, EventKind::VoiceStateUpdate, &told);
    if request.channel != before {
        part.send_voice_server(guild, "v0ice");
    }
}
