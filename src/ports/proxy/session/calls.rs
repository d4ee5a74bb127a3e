//! Keeps a process's voice calls through a change of its connection, and ends the calls of earlier processes. Pure.
//!
//! Without apolo, a bot that ends leaves its voice channels, because its session at Discord ends too. With apolo,
//! Discord's session continues, so the bot would stay in the channel. Discord sends no voice server for a join that
//! changes nothing, so a new process could never connect to that call. Therefore:
//!
//! - If a guild or an event shows a new process a call that the process has not asked for, the node leaves that call. The
//!   process sees neither the call nor the leave.
//! - A process that may have been connected before **adopts** the calls that its guilds show. If the process then repeats
//!   the join of an adopted call, it may be new after all, so the node leaves the call first.
//! - The join of a killed process may still wait as an event, so the next process's guilds do not show the call. If the
//!   next process joins before that event comes, its join has no effect. The node then leaves, and repeats the join.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use apolo_base::model::GuildId;
use apolo_consensus::state::claims::{Claim, ClaimChange, ClaimOrigin};

/// The voice calls of one process.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// Whether the process may have been connected before this session. If so, the calls in its guilds count as its own.
    adopts: bool,
    /// Whether the process may be new. A RESUME proves that it is not, but a known address does not.
    may_be_new: bool,
    /// The guilds for which the process has sent a voice command in this session.
    commanded: BTreeMap<GuildId, VoiceCommands>,
    joined: BTreeSet<GuildId>,
    /// The value of `joined` that was last reported to the cluster.
    reported: BTreeSet<GuildId>,
    /// Calls that count as the process's own although it has not joined them in this session. A new process would not
    /// know them.
    adopted: BTreeMap<GuildId, VoiceState>,
    /// Calls that the node has left on its own. The process did not ask for the leave, so the event of that leave is
    /// hidden.
    hidden: BTreeSet<GuildId>,
}

/// A process's voice commands in one guild.
#[derive(Debug)]
struct VoiceCommands {
    first_at: Instant,
    last: String,
    /// Whether the node has left the call and repeated `last`, and Discord's event for that leave has not come yet.
    awaits_leave: bool,
}

/// What to do with an event or a guild that may show the bot in a voice channel.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum CallVerdict {
    Show,
    Hide,
    /// The call belongs to no running process. Leave the call, and hide it from the process.
    Leave,
    /// Like `Leave`, but the process has sent a join since, which had no effect. After the leave, send this join again.
    Rejoin(String),
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
struct VoiceState {
    #[serde(default, deserialize_with = "id")]
    channel_id: Option<String>,
    #[serde(default)]
    self_mute: Option<bool>,
    #[serde(default)]
    self_deaf: Option<bool>,
}

/// Python libraries write ids as numbers.
fn id<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let id = Option::<serde_json::Value>::deserialize(from)?;
    Ok(id.map(|id| id.as_str().map_or_else(|| id.to_string(), str::to_owned)))
}

impl Calls {
    pub(super) fn new(claim: &Claim) -> Self {
        let adopts = claim.origin != ClaimOrigin::NewProcess;
        let may_be_new = claim.origin != ClaimOrigin::Resumed;
        Self {
            adopts,
            may_be_new,
            joined: claim.calls.clone(),
            reported: claim.calls.clone(),
            ..Self::default()
        }
    }

    /// For a process that gets a claim on a connection that already has its guilds, as after a failed deploy. The calls in
    /// the claim belong to another process, so none is adopted, and the next report lists them as left.
    pub(super) fn none(claim: &Claim) -> Self {
        Self { adopts: false, joined: BTreeSet::new(), ..Self::new(claim) }
    }

    /// For an extra client. The calls may belong to another client of the same start, so all are shown, and none is left.
    pub(super) fn of_others() -> Self {
        Self { adopts: true, ..Self::default() }
    }

    /// Records a command of the process. Returns `None` if `frame` is no voice command.
    ///
    /// Discord sends no voice server for a join that changes nothing. So if the command repeats an adopted call, the
    /// result is `Some(true)`: the node must leave the channel before it sends the command.
    pub(super) fn command(&mut self, guild: GuildId, frame: &str, now: Instant) -> Option<bool> {
        let state = voice_command(frame)?;
        let before = self.commanded.remove(&guild);
        if before.as_ref().is_some_and(|commands| commands.awaits_leave) {
            self.hidden.insert(guild);
        }
        let first_at = before.map_or(now, |commands| commands.first_at);
        let last = frame.to_owned();
        self.commanded.insert(guild, VoiceCommands { first_at, last, awaits_leave: false });
        if state.channel_id.is_some() {
            self.joined.insert(guild);
        } else {
            self.joined.remove(&guild);
        }
        let is_repeated = self.adopted.remove(&guild).is_some_and(|adopted| adopted == state);
        if is_repeated {
            self.hidden.insert(guild);
        }
        Some(is_repeated)
    }

    /// Decides what to do with a VOICE_STATE_UPDATE. `bot` is the id of the bot's user.
    ///
    /// An earlier process's join may still wait as an event, and would look like the answer to this process's join. So if
    /// the process may be new, an event that reached the owner before the process's first voice command in the guild is
    /// hidden. If such an event shows that the process's join had no effect, the node leaves and joins again. `arrived` is
    /// the latest time at which the event can have reached the owner.
    pub(super) fn event(
        &mut self,
        guild: GuildId,
        data: &str,
        bot: &str,
        arrived: Instant,
    ) -> CallVerdict {
        let Some(state) = own_state(data, bot) else { return CallVerdict::Show };
        let is_in_call = state.channel_id.is_some();
        let is_hidden = self.hidden.contains(&guild);
        if self.may_be_new
            && let Some(commands) = self.commanded.get_mut(&guild)
        {
            if arrived < commands.first_at {
                let is_in_vain = is_in_call && !is_hidden && self.joined.contains(&guild);
                let rejoins = is_in_vain && !std::mem::replace(&mut commands.awaits_leave, true);
                return if rejoins {
                    CallVerdict::Rejoin(commands.last.clone())
                } else {
                    CallVerdict::Hide
                };
            }
            if commands.awaits_leave {
                commands.awaits_leave = is_in_call;
                return CallVerdict::Hide;
            }
        }
        match (is_in_call, is_hidden) {
            (true, true) if !self.commanded.contains_key(&guild) => CallVerdict::Hide,
            (true, _) => {
                self.hidden.remove(&guild);
                self.found(guild, state)
            }
            (false, true) => {
                self.hidden.remove(&guild);
                CallVerdict::Hide
            }
            (false, false) => {
                self.adopted.remove(&guild);
                self.joined.remove(&guild);
                CallVerdict::Show
            }
        }
    }

    /// Looks for the bot's call in a GUILD_CREATE. If the node must leave that call, returns `data` without the bot's
    /// voice state. `None` means that the guild is shown unchanged.
    pub(super) fn guild(&mut self, guild: GuildId, data: &str, bot: &str) -> Option<String> {
        // Most guilds have no members in voice channels.
        if !data.contains(r#""voice_states":[{"#) {
            return None;
        }
        let mut fields: BTreeMap<&str, &RawValue> = serde_json::from_str(data).ok()?;
        let mut states: Vec<&RawValue> =
            serde_json::from_str(fields.get("voice_states")?.get()).ok()?;
        let (at, own) = states
            .iter()
            .enumerate()
            .find_map(|(at, state)| Some((at, own_state(state.get(), bot)?)))?;
        if self.found(guild, own) == CallVerdict::Show {
            return None;
        }
        states.remove(at);
        let others = serde_json::value::to_raw_value(&states).ok()?;
        fields.insert("voice_states", &others);
        serde_json::to_string(&fields).ok()
    }

    /// The guilds in which the process is in a voice channel.
    pub(super) fn joined(&self) -> Vec<GuildId> {
        self.joined.iter().copied().collect()
    }

    /// Returns the calls that were joined or left since the last report, and marks them as reported.
    pub(super) fn take_unreported(&mut self) -> Option<ClaimChange> {
        if self.joined == self.reported {
            return None;
        }
        let joined = self.joined.difference(&self.reported).copied().collect();
        let left = self.reported.difference(&self.joined).copied().collect();
        self.reported.clone_from(&self.joined);
        Some(ClaimChange::Calls { joined, left })
    }

    /// A guild or an event shows the bot in a voice channel. The call stays only if the process has sent a voice command
    /// in that guild, or adopts calls.
    fn found(&mut self, guild: GuildId, state: VoiceState) -> CallVerdict {
        let is_commanded = self.commanded.contains_key(&guild);
        if !is_commanded && !self.adopts {
            self.hidden.insert(guild);
            return CallVerdict::Leave;
        }
        self.joined.insert(guild);
        if !is_commanded && self.may_be_new {
            self.adopted.insert(guild, state);
        }
        CallVerdict::Show
    }
}

/// Whether a command joins or leaves a voice channel.
pub(super) fn is_voice_command(frame: &str) -> bool {
    voice_command(frame).is_some()
}

/// Whether a command joins a voice channel.
pub(super) fn joins_call(frame: &str) -> bool {
    voice_command(frame).is_some_and(|state| state.channel_id.is_some())
}

fn voice_command(frame: &str) -> Option<VoiceState> {
    #[derive(Deserialize)]
    struct Frame {
        op: u64,
        d: VoiceState,
    }
    serde_json::from_str(frame).ok().filter(|frame: &Frame| frame.op == 4).map(|frame| frame.d)
}

/// The voice state in this data, if it is the bot's.
fn own_state(data: &str, bot: &str) -> Option<VoiceState> {
    #[derive(Deserialize)]
    struct Owned<'a> {
        user_id: &'a str,
    }
    let is_own = data.contains(bot)
        && serde_json::from_str(data).is_ok_and(|state: Owned<'_>| state.user_id == bot);
    if is_own { serde_json::from_str(data).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUILD: GuildId = GuildId(5);
    const IN_CALL: &str = r#"{"user_id":"7","channel_id":"9","self_mute":false,"self_deaf":true}"#;
    const LEFT: &str = r#"{"user_id":"7","channel_id":null}"#;
    const JOIN: &str =
        r#"{"op":4,"d":{"guild_id":5,"channel_id":9,"self_mute":false,"self_deaf":true}}"#;

    fn guild() -> String {
        format!(r#"{{"voice_states":[{IN_CALL}]}}"#)
    }

    #[test]
    fn a_new_process_neither_sees_the_call_of_an_earlier_one_nor_its_end() {
        let mut calls = Calls::default();
        let now = Instant::now();

        assert_eq!(calls.guild(GUILD, &guild(), "7").as_deref(), Some(r#"{"voice_states":[]}"#));
        assert_eq!(calls.command(GUILD, JOIN, now), Some(false));

        assert_eq!(
            [LEFT, IN_CALL, LEFT].map(|state| calls.event(GUILD, state, "7", now)),
            [CallVerdict::Hide, CallVerdict::Show, CallVerdict::Show]
        );
    }

    #[test]
    fn a_join_of_an_earlier_process_that_still_waits_as_an_event_is_ended() {
        assert_eq!(Calls::default().event(GUILD, IN_CALL, "7", Instant::now()), CallVerdict::Leave);
    }

    #[test]
    fn a_join_is_repeated_once_if_that_of_an_earlier_process_comes_only_after_it() {
        let mut calls = Calls { may_be_new: true, ..Calls::default() };
        let before = Instant::now();
        let after = before + std::time::Duration::from_secs(1);
        calls.command(GUILD, JOIN, after);

        let earlier = [IN_CALL, LEFT, IN_CALL].map(|state| calls.event(GUILD, state, "7", before));
        let own = [IN_CALL, LEFT, IN_CALL].map(|state| calls.event(GUILD, state, "7", after));

        let rejoin = CallVerdict::Rejoin(JOIN.to_owned());
        assert_eq!(earlier, [rejoin, CallVerdict::Hide, CallVerdict::Hide]);
        assert_eq!(own, [CallVerdict::Hide, CallVerdict::Hide, CallVerdict::Show]);
        assert_eq!(calls.joined(), [GUILD]);
    }

    #[test]
    fn a_process_that_repeats_an_adopted_call_leaves_it_first_but_not_one_that_changes_it() {
        for (frame, leaves) in [(JOIN.to_owned(), true), (JOIN.replace("false", "true"), false)] {
            let mut calls = Calls { adopts: true, may_be_new: true, ..Calls::default() };
            assert_eq!(calls.guild(GUILD, &guild(), "7"), None);

            assert_eq!(calls.command(GUILD, &frame, Instant::now()), Some(leaves));
        }
    }
}
