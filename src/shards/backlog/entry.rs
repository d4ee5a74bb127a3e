//! An event in a backlog.

use std::sync::Arc;

use serde_json::Value;
use tokio::time::Instant;

use super::WaitingEvent;
use crate::bot::guild_of;
use apolo_base::model::{Checkpoint, GuildId, Sequence, ShardId, field_of};
use apolo_discord::gateway::{EventName, Intents, intents_needed};
use apolo_discord::guilds::changes_guilds;

/// The memory of an entry besides its payload: the entry itself, room for it in a queue that has doubled, and the
/// payload's counter.
const ENTRY_BYTES: usize = 256;

/// An event as the deliverer takes it from Discord.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) position: Checkpoint,
    pub(crate) name: EventName,
    pub(crate) raw: Arc<String>,
    /// Whether an earlier owner may have delivered it.
    pub(crate) is_repeated: bool,
    pub(crate) at: Instant,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) position: Checkpoint,
    /// The event before it in its session. The checkpoint waits there for this one.
    pub(super) previous: Sequence,
    pub(super) name: EventName,
    pub(super) guild: Option<GuildId>,
    pub(super) kind: EntryKind,
    pub(super) stage: Stage,
    pub(super) is_repeated: bool,
    /// Cleared for an event that a process may have got, even if it waits again.
    pub(super) may_be_held: bool,
    pub(super) at: Instant,
    /// `None` once no process needs it.
    pub(super) raw: Option<Arc<String>>,
}

/// What an event means for a process that gets its guilds from the copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum EntryKind {
    /// Discord has begun a session, and names all guilds.
    Ready,
    /// A guild that the bot is in already. It contains all earlier changes.
    Whole,
    Join,
    Leave,
    /// Any other change of a guild.
    Change,
    /// It must be answered within seconds, and at most once.
    Interaction,
    /// The answer to a command. It is only for the process that has sent the command.
    Answer,
    /// It changes no guild, so any process can handle it.
    Other,
}

/// Where an event is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    Waiting,
    /// It was sent to the process that has the claim.
    Sent,
    /// It was sent to that process's predecessor.
    Lent,
    /// It was sent to a process with the former number of bot shards. Guilds that are shown later contain its change.
    LentToFormer,
}

/// The guild by which an event of `shard` finds its bot shard (Gateway docs, "Sharding" and "Rate Limited").
pub(super) fn routing_guild(name: &str, json: &str, shard: ShardId) -> Option<GuildId> {
    if name == "RATE_LIMITED" {
        let meta: Value = serde_json::from_slice(field_of(json, "meta")?).ok()?;
        return meta["guild_id"].as_str()?.parse().ok().map(GuildId);
    }
    // Purchases go to the first shard, even those that are made for a guild.
    let is_purchase = || name.starts_with("ENTITLEMENT_") || name.starts_with("SUBSCRIPTION_");
    if shard == ShardId(0) && is_purchase() { None } else { guild_of(name, json) }
}

impl EntryKind {
    /// Whether such an event may be handled before earlier ones.
    pub(super) const fn may_overtake(self) -> bool {
        matches!(self, Self::Other | Self::Interaction)
    }

    /// The kind of an event that is no READY, GUILD_CREATE or GUILD_DELETE.
    pub(super) fn of(name: &str) -> Self {
        match name {
            "INTERACTION_CREATE" => Self::Interaction,
            "RATE_LIMITED"
            | "GUILD_MEMBERS_CHUNK"
            | "SOUNDBOARD_SOUNDS"
            | "CHANNEL_INFO"
            | "VOICE_SERVER_UPDATE" => Self::Answer,
            _ if changes_guilds(name) => Self::Change,
            _ => Self::Other,
        }
    }

    pub(super) const fn changes_guilds(self) -> bool {
        matches!(self, Self::Ready | Self::Whole | Self::Join | Self::Leave | Self::Change)
    }
}

impl Entry {
    /// Whether a process still needs it.
    pub(super) const fn is_open(&self) -> bool {
        self.raw.is_some()
    }

    /// Whether an old process has it, and has not acknowledged it.
    pub(super) const fn is_lent(&self) -> bool {
        self.is_open() && matches!(self.stage, Stage::Lent | Stage::LentToFormer)
    }

    /// Whether Discord would send it to a process with these intents.
    pub(super) fn is_within(&self, intents: Intents) -> bool {
        let needed = intents_needed(self.name.as_str(), self.guild.is_some());
        needed.is_empty() || needed.intersects(intents)
    }

    /// Whether the next owner may skip it once it is closed, even if earlier events still wait.
    pub(super) const fn may_be_skipped(&self) -> bool {
        self.kind.may_overtake() || matches!(self.stage, Stage::LentToFormer)
    }

    /// How much memory it takes while it is open.
    pub(super) fn bytes(&self) -> usize {
        self.raw.as_ref().map_or(0, |raw| raw.capacity() + ENTRY_BYTES)
    }

    /// The event for a process. `None` unless it is open.
    pub(super) fn event(&self, is_early: bool, now: Instant) -> Option<WaitingEvent> {
        let waited = now.saturating_duration_since(self.at);
        Some(WaitingEvent {
            position: self.position,
            name: self.name.clone(),
            guild: self.guild,
            raw: Arc::clone(self.raw.as_ref()?),
            is_early,
            is_repeated: self.is_repeated,
            waited_ms: u32::try_from(waited.as_millis()).unwrap_or(u32::MAX),
        })
    }
}
