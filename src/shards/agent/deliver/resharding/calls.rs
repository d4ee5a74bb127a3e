//! Finds the voice calls that old sessions have joined. Pure.
//!
//! A call ends with the session that has joined it. The bot's voice state names that session.

use std::collections::BTreeSet;

use serde::Deserialize;

use apolo_base::model::{GuildId, SessionId, data_within};
use apolo_consensus::state::resharding::{CallChanges, SideSet};

/// The calls in the guilds of one side shard.
#[derive(Debug, Default)]
pub(super) struct OldCalls {
    guilds: BTreeSet<GuildId>,
    /// The changes that are not committed yet.
    changes: CallChanges,
}

#[derive(Deserialize)]
struct VoiceState {
    user_id: String,
    session_id: Option<String>,
    channel_id: Option<String>,
}

#[derive(Deserialize)]
struct Guild {
    unavailable: Option<bool>,
    #[serde(default)]
    voice_states: Vec<VoiceState>,
}

impl OldCalls {
    pub(super) fn new(side: &SideSet) -> Self {
        let changes = CallChanges { user: side.bot_user, calls: Vec::new() };
        Self { guilds: side.calls.clone(), changes }
    }

    /// Whether events with this name can begin or end a call.
    pub(super) fn follows(name: &str) -> bool {
        matches!(name, "VOICE_STATE_UPDATE" | "GUILD_CREATE" | "GUILD_DELETE")
    }

    /// Takes such an event. `session` is the old session that has its guild.
    pub(super) fn take(
        &mut self,
        name: &str,
        json: &str,
        guild: GuildId,
        session: Option<&SessionId>,
    ) {
        let session = session.map(|id| id.0.as_str());
        let was_in_call = self.guilds.contains(&guild);
        if !was_in_call && !session.is_some_and(|id| json.contains(id)) {
            return;
        }
        let data = data_within(json).unwrap_or_default();
        let states = if name == "VOICE_STATE_UPDATE" {
            let Ok(state) = serde_json::from_str::<VoiceState>(data) else { return };
            let is_bot = state.user_id.parse() == Ok(self.changes.user);
            if !is_bot && state.session_id.as_deref() != session {
                return;
            }
            vec![state]
        } else {
            match serde_json::from_str::<Guild>(data) {
                Ok(guild) if guild.unavailable != Some(true) => guild.voice_states,
                _ => return,
            }
        };
        let is_own =
            |state: &&VoiceState| session.is_some() && state.session_id.as_deref() == session;
        let call = states.iter().filter(is_own).find(|state| state.channel_id.is_some());
        if let Some(call) = call {
            self.changes.user = call.user_id.parse().unwrap_or_default();
            self.guilds.insert(guild);
        } else {
            self.guilds.remove(&guild);
        }
        if call.is_some() != was_in_call {
            self.changes.calls.push((guild, call.is_some()));
        }
    }

    /// Takes the changes that have to be committed.
    pub(super) fn take_changes(&mut self) -> Option<CallChanges> {
        let calls = std::mem::take(&mut self.changes.calls);
        (!calls.is_empty()).then_some(CallChanges { user: self.changes.user, calls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUILD: GuildId = GuildId(1);

    /// Returns whether the event has begun or ended a call.
    fn take(calls: &mut OldCalls, name: &str, data: &str) -> Option<bool> {
        calls.take(name, &format!(r#"{{"d":{data}}}"#), GUILD, Some(&SessionId("old".into())));
        calls.take_changes().map(|changes| changes.calls[0].1)
    }

    fn state(user: u64, session: &str, channel: &str) -> String {
        format!(r#"{{"user_id":"{user}","session_id":"{session}","channel_id":{channel}}}"#)
    }

    #[test]
    fn a_call_lasts_until_the_bot_leaves_it_or_joins_it_with_another_session() {
        for end in [state(7, "old", "null"), state(7, "new", r#""5""#)] {
            let calls = &mut OldCalls::default();
            let guild = format!(r#"{{"voice_states":[{}]}}"#, state(7, "old", r#""5""#));

            assert_eq!(take(calls, "GUILD_CREATE", &guild), Some(true));
            assert_eq!(take(calls, "VOICE_STATE_UPDATE", &state(8, "other", "null")), None);
            assert_eq!(take(calls, "GUILD_DELETE", r#"{"unavailable":true}"#), None);
            assert_eq!(take(calls, "VOICE_STATE_UPDATE", &end), Some(false));
        }
    }

    #[test]
    fn a_call_ends_when_the_bot_leaves_the_guild() {
        let calls = &mut OldCalls::default();

        assert_eq!(take(calls, "VOICE_STATE_UPDATE", &state(7, "old", r#""5""#)), Some(true));
        assert_eq!(take(calls, "GUILD_DELETE", r#"{"id":"1"}"#), Some(false));
    }
}
