//! The messages between an entry node and a shard's backlog.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use apolo_base::model::{BotShard, Checkpoint, Epoch, GuildId, Sequence};
use apolo_discord::gateway::EventName;

/// Asks for the events that a shard has for a bot shard.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Subscribe {
    pub bot_shard: BotShard,
    /// The epoch of the process's claim.
    pub claim: Epoch,
    pub needs: Needs,
    /// The process has got all events up to this one in its session, perhaps from an earlier owner.
    pub written: Checkpoint,
    /// It has handled all events up to this one.
    pub handled: Checkpoint,
    /// How many bytes of events may be on their way to the process.
    pub window: u32,
}

/// What an entry node needs before the events.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Needs {
    /// The guilds, because the process lacks them or has missed changes.
    Guilds,
    /// The ids of the guilds, because the process has resumed its session here.
    List,
    /// Nothing. It continues after the shard has moved, or after the link to its owner has broken.
    Nothing,
}

/// Says how far a process has come.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Acknowledgement {
    /// All events up to this one have been written to the process.
    pub written: Checkpoint,
    /// All events up to this one are handled.
    pub handled: Checkpoint,
    /// Later events that no process may get again.
    pub singles: Vec<Checkpoint>,
    /// How many bytes of events have left the entry node since the last acknowledgement.
    pub credit: u32,
}

/// What a backlog sends to an entry node.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Delivery {
    Event(WaitingEvent),
    /// The shard is stopping. Events count as handled as soon as the process has read them.
    Hurry,
    /// The successor has its guilds, so its predecessor gets no more events.
    Relieved,
    /// The process has read nothing while the backlog was full, and has lost its place.
    Overrun,
    /// The shard has stopped here, or another subscription has replaced this one.
    Ended,
    /// The backlog begins after this event, so earlier ones that the process has not handled can't be sent again.
    BeginsAfter(Checkpoint),
    /// The shard goes on after all, which ends a [`Delivery::Hurry`].
    GoesOn,
    /// A held command, with its marked token. It takes no part of the window.
    Held(WaitingEvent),
}

/// An event on its way to a process.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WaitingEvent {
    pub position: Checkpoint,
    #[serde(with = "by_name")]
    pub name: EventName,
    pub guild: Option<GuildId>,
    /// The whole payload.
    pub raw: Arc<String>,
    /// Whether it comes ahead of earlier events. It needs an acknowledgement of its own.
    pub is_early: bool,
    /// Whether a process may have got it before.
    pub is_repeated: bool,
    /// How long it has been in the backlog.
    pub waited_ms: u32,
}

/// A guild that a process has, or must get.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ListedGuild {
    pub guild: GuildId,
    /// The process needs the guild as it was before this event. `None` if Discord has not sent the guild yet.
    pub before: Option<Sequence>,
}

impl WaitingEvent {
    /// How much of the window it takes.
    pub fn bytes(&self) -> u32 {
        u32::try_from(self.raw.len()).unwrap_or(u32::MAX)
    }
}

mod by_name {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use apolo_discord::gateway::EventName;

    pub(super) fn serialize<S: Serializer>(name: &EventName, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(name.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<EventName, D::Error> {
        <&str>::deserialize(from).map(EventName::new)
    }
}
