//! The commands of a resharding.

use serde::{Deserialize, Serialize};

use super::SkippedEvents;
use crate::state::ClusterConfig;
use apolo_base::model::{
    Epoch, GuildId, LogIndex, Sequence, SessionNumber, ShardId, ShardSet, UnixMillis,
};

/// A step of a resharding. New variants go to the end.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ReshardCommand {
    /// Creates the side set, unless there is one.
    Begin {
        /// The configuration that the operator saw when deciding.
        from: ClusterConfig,
        /// The configuration of the side set.
        to: ClusterConfig,
        /// The operator's settings.
        options: ReshardOptions,
        /// The leader's time.
        at: UnixMillis,
    },
    /// Tells operators at every node how far the comparison is.
    NoteProgress(ShardSet, ReshardProgress),
    /// A side shard has seen voice calls of the old sessions begin or end.
    NoteCalls(ShardId, Epoch, CallChanges),
    /// Asks the live shards to finish their events, and to take no more.
    Pause(ShardSet),
    /// Ends the pause that began with this entry. The live shards continue.
    CancelPause(LogIndex),
    /// Makes the side set live.
    Switch(Switch),
    /// Removes the side set. Before the switch, this aborts the resharding for the given reason.
    Close(ShardSet, String),
    /// Removes those of these old shards that have no voice call.
    CloseIdle(ShardSet, Vec<ShardId>),
    /// A stopping live shard adds these events of its session to those that it skips. It needs no resharding: during a
    /// deploy, the bot's old process handles events that overtake others.
    Skip(ShardId, Epoch, SessionNumber, Vec<Sequence>),
    /// Replaces the live set at once by shards without sessions, and ends the halt, after Discord has closed a shard for
    /// having too many guilds or a wrong total. Not read below data format 10.
    Replace {
        /// The configuration that Discord has refused.
        from: ClusterConfig,
        /// The configuration of the new shards.
        to: ClusterConfig,
    },
    /// Removes intents from later identifies. The sessions stay, and still bring their events. Not read below data
    /// format 11.
    Narrow {
        /// The configuration that Discord has refused.
        from: ClusterConfig,
        /// The intents to remove.
        removed: u64,
    },
}

/// The operator's settings for a resharding.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ReshardOptions {
    /// The longest pause, in milliseconds.
    pub pause_ms_max: u64,
    /// When to abort, in milliseconds after the beginning.
    pub timeout_ms: u64,
    /// Whether to switch although some events have no pair.
    pub allows_repeats: bool,
}

/// How far the comparison of the two sets is.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ReshardProgress {
    /// How many events both sets have got since the comparison last began.
    pub paired: u64,
    /// What keeps the switch from happening.
    pub problem: Option<String>,
}

/// The guilds in which a voice call of an old session has begun or ended.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct CallChanges {
    /// The id of the bot's user, or 0 if it is not known.
    pub user: u64,
    /// Each guild, and whether the bot is in a call there.
    pub calls: Vec<(GuildId, bool)>,
}

/// Where the old shards have stopped, and where the new ones continue.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Switch {
    /// The entry with which the pause began.
    pub pause: LogIndex,
    /// The last event of each live shard, in the order of the shards.
    pub delivered: Vec<Sequence>,
    /// The events of each side shard that the live set has delivered, in the order of the shards.
    pub skipped: Vec<SkippedEvents>,
    /// The leader's time.
    pub at: UnixMillis,
}
