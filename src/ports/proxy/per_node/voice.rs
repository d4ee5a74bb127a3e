//! Lets the bot leave its voice channels when the process that joined them ends.
//!
//! At Discord, a bot leaves its voice channels when it ends, because its session ends too. Here, the session with
//! Discord continues. The bot would stay in the channel and could not join it again, because Discord would not send the
//! voice server's address a second time. For the same reason, the bot first leaves a channel that another process holds
//! when a new process joins one in that guild.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use serde::Deserialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::proxy::connection::bot_payload::Command;
use crate::relay::leave_call;
use apolo_base::log::{debug, info};
use apolo_base::model::{GuildId, ShardId, ShardTotal, Unpoisoned as _, shard_for_guild};
use apolo_shards::agent::ShardRegistry;

/// Stands for a process that has ended while the bot could not leave its voice channel.
const ENDED: Uuid = Uuid::nil();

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

/// What a command means for the bot's calls.
#[derive(Debug)]
pub(super) enum CallChange {
    /// No call begins.
    None,
    /// The process begins a call in this guild. If another process has one there, `leave` must be sent first.
    Begins { guild: GuildId, leave: Option<Command> },
    /// The process ends its call in this guild.
    Ends(GuildId),
    /// The command must be dropped: a process that was replaced would end or take its successor's call.
    Disturbs,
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
    channel_id: Option<serde_json::Value>,
}

impl VoiceCalls {
    pub(super) fn process(&self, registry: &ShardRegistry) -> ProcessCalls {
        let (calls, registry) = (self.clone(), registry.clone());
        ProcessCalls { id: Uuid::new_v4(), calls, registry, total: None }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GuildId, Uuid>> {
        self.0.lock().unpoisoned()
    }
}

impl ProcessCalls {
    /// Records that the process joins or leaves a voice channel, if the command does this.
    pub(super) fn take(
        &mut self,
        command: &Command,
        total: ShardTotal,
        is_replaced: bool,
    ) -> CallChange {
        let &Command::Guild { guild, ref frame } = command else { return CallChange::None };
        let Ok(VoiceCommand { op: 4, d: Channel { channel_id } }) = serde_json::from_str(frame)
        else {
            return CallChange::None;
        };
        self.total = Some(total);
        let mut calls = self.calls.lock();
        if is_replaced && calls.get(&guild).is_some_and(|it| ![self.id, ENDED].contains(it)) {
            return CallChange::Disturbs;
        }
        if channel_id.is_none() {
            calls.remove(&guild);
            return CallChange::Ends(guild);
        }
        match calls.insert(guild, self.id) {
            Some(before) if before == self.id => CallChange::None,
            before => {
                let leave = before.map(|_| Command::Guild { guild, frame: leave_call(guild) });
                CallChange::Begins { guild, leave }
            }
        }
    }

    /// The guild as this process should see it. If the bot is in a voice channel that no running process has joined, it
    /// leaves the channel.
    pub(super) fn end_stray(
        &self,
        guild: GuildId,
        data: String,
        bot: &str,
        total: ShardTotal,
    ) -> String {
        // Most guilds have no members in voice channels.
        if !data.contains(r#""voice_states":[{"#)
            || self.calls.lock().get(&guild).is_some_and(|it| *it != ENDED)
        {
            return data;
        }
        let Some(silent) = without(&data, bot) else { return data };
        info!(%guild, "the bot leaves a voice channel, because the process that joined it has ended");
        self.leave(&mut self.calls.lock(), guild, total);
        silent
    }

    /// Forgets the voice channels of a shard that now runs on another node. The process there sees them.
    pub(super) fn forget(&self, shard: ShardId, total: ShardTotal) {
        self.calls.lock().retain(|guild, _| shard_for_guild(*guild, total) != shard);
    }

    fn leave(&self, calls: &mut BTreeMap<GuildId, Uuid>, guild: GuildId, total: ShardTotal) {
        let commands = self.registry.commands(shard_for_guild(guild, total));
        let sent = commands.map(|commands| commands.try_send(leave_call(guild)));
        if matches!(sent, Some(Ok(()))) {
            calls.remove(&guild);
        } else {
            debug!(%guild, "could not leave a voice channel: the shard is busy or not connected");
            calls.insert(guild, ENDED);
        }
    }
}

impl Drop for ProcessCalls {
    fn drop(&mut self) {
        let Some(total) = self.total else { return };
        let mut calls = self.calls.lock();
        let own: Vec<_> = calls.extract_if(.., |_, process| *process == self.id).collect();
        for (guild, _) in own {
            self.leave(&mut calls, guild, total);
        }
    }
}

/// Whether the data of a VOICE_STATE_UPDATE says that this user has left a channel.
pub(super) fn is_leave_of(state: &str, user: &str) -> bool {
    let state = serde_json::from_str::<VoiceState>(state);
    state.is_ok_and(|state| state.user_id == user && state.channel_id.is_none())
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
    use serde_json::{Value, json};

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
