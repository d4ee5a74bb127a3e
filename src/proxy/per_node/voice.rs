//! Lets the bot leave its voice channels when the process that joined them ends.
//!
//! At Discord, a bot leaves its voice channels when it ends, because its session ends too. Here, the session with
//! Discord continues. The bot would stay in the channel and could not join it again, because Discord would not send the
//! voice server's address a second time.

use std::{
    collections::BTreeMap,
    mem::take,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use serde::Deserialize;
use serde_json::{json, value::RawValue};
use tracing::{debug, info};
use uuid::Uuid;

use crate::agent::ShardRegistry;
use crate::model::{GuildId, ShardId, ShardTotal, shard_for_guild};
use crate::proxy::connection::bot_payload::Command;

/// The guilds in which the bot has joined a voice channel, and the process that has joined it.
#[derive(Clone, Debug, Default)]
pub(super) struct VoiceCalls(Arc<Mutex<BTreeMap<GuildId, Uuid>>>);

/// The voice channels of one process. When this is dropped, the bot leaves them.
#[derive(Debug)]
pub(super) struct ProcessCalls {
    id: Uuid,
    calls: VoiceCalls,
    registry: ShardRegistry,
    total: Option<ShardTotal>,
}

#[derive(Deserialize)]
struct VoiceCommand {
    op: u64,
    d: Channel,
}

#[derive(Deserialize)]
struct Channel {
    channel_id: Option<serde_json::Value>,
}

#[derive(Deserialize)]
struct VoiceStates<'a> {
    #[serde(borrow, default)]
    voice_states: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
struct VoiceState {
    user_id: String,
}

impl VoiceCalls {
    pub(super) fn process(&self, registry: &ShardRegistry) -> ProcessCalls {
        let (calls, registry) = (self.clone(), registry.clone());
        ProcessCalls { id: Uuid::new_v4(), calls, registry, total: None }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GuildId, Uuid>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProcessCalls {
    /// Records that the process joins or leaves a voice channel, if the command does this.
    pub(super) fn take(&mut self, command: &Command, total: ShardTotal) {
        let Command::Guild { guild, frame } = command else { return };
        let Ok(VoiceCommand { op: 4, d: Channel { channel_id } }) = serde_json::from_str(frame)
        else {
            return;
        };
        self.total = Some(total);
        if channel_id.is_some() {
            self.calls.lock().insert(*guild, self.id);
        } else {
            self.calls.lock().remove(guild);
        }
    }

    /// The guild as this process should see it. If the bot is in a voice channel that no running process has joined, it
    /// leaves the channel.
    pub(super) fn end_stray(
        &self,
        (guild, data): (GuildId, String),
        bot: &str,
        total: ShardTotal,
    ) -> String {
        // Most guilds have no members in voice channels.
        if !data.contains(r#""voice_states":[{"#) || self.calls.lock().contains_key(&guild) {
            return data;
        }
        let Some(silent) = without(&data, bot) else { return data };
        info!(%guild, "the bot leaves a voice channel, because the process that joined it has ended");
        self.leave(guild, total);
        silent
    }

    /// Forgets the voice channels of a shard that now runs on another node. The process there sees them.
    pub(super) fn forget(&self, shard: ShardId, total: ShardTotal) {
        self.calls.lock().retain(|guild, _| shard_for_guild(*guild, total) != shard);
    }

    fn leave(&self, guild: GuildId, total: ShardTotal) {
        let nowhere = json!({
            "guild_id": guild.to_string(), "channel_id": null, "self_mute": false, "self_deaf": false,
        });
        let frame = json!({ "op": 4, "d": nowhere }).to_string();
        let commands = self.registry.commands(shard_for_guild(guild, total));
        let sent = commands.map(|commands| commands.try_send(frame));
        if !matches!(sent, Some(Ok(()))) {
            debug!(%guild, "could not leave a voice channel: the shard is not connected");
        }
    }
}

impl Drop for ProcessCalls {
    fn drop(&mut self) {
        let Some(total) = self.total else { return };
        let mut calls = self.calls.lock();
        let (own, others): (BTreeMap<_, _>, _) =
            take(&mut *calls).into_iter().partition(|(_, process)| *process == self.id);
        *calls = others;
        drop(calls);
        own.into_keys().for_each(|guild| self.leave(guild, total));
    }
}

/// The guild without this user's voice state. `None` if there is none.
fn without(data: &str, user: &str) -> Option<String> {
    let VoiceStates { voice_states } = serde_json::from_str(data).ok()?;
    let is_others = |state: &&&RawValue| {
        serde_json::from_str(state.get()).map_or(true, |state: VoiceState| state.user_id != user)
    };
    let others: Vec<_> = voice_states.iter().filter(is_others).collect();
    if others.len() == voice_states.len() {
        return None;
    }
    let mut guild: BTreeMap<&str, Box<RawValue>> = serde_json::from_str(data).ok()?;
    guild.insert("voice_states", serde_json::value::to_raw_value(&others).ok()?);
    serde_json::to_string(&guild).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn only_the_bots_own_voice_state_is_left_out() {
        let state = |user: &str| json!({ "user_id": user, "channel_id": "5", "new": 1.0 });
        let guild =
            json!({ "id": "7", "voice_states": [state("1"), state("2")], "unheard_of": {} });

        let silent: Value =
            serde_json::from_str(&without(&guild.to_string(), "1").unwrap()).unwrap();

        assert_eq!(silent, json!({ "id": "7", "voice_states": [state("2")], "unheard_of": {} }));
        assert_eq!(without(&silent.to_string(), "1"), None);
    }
}
