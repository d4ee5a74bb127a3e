//! Notices about a bot's shards.

use apolo_base::model::{Sequence, SessionNumber, ShardTotal};
use apolo_discord::gateway::LostReason;
use serde_json::{Value, json};

/// Something that happened to a shard. [`Context::shard`](super::Context::shard) returns which one.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Notice {
    /// The shard is connected.
    ShardReady {
        /// Whether the session was resumed. If so, no GUILD_CREATE events follow.
        resumed: bool,
    },
    /// The shard lost its connection, and is reconnecting.
    ShardDisconnected {
        /// The reason, as text.
        reason: String,
    },
    /// The shard has had no connection for `SHARD_TIMEOUT`, or was closed with a fatal code.
    ShardDead {
        /// The reason, as text.
        reason: String,
    },
    /// Discord dropped the shard's session, so events may be missing. Read again what the bot has stored about these
    /// guilds.
    SessionLost(LostRange),
    /// The bot has new shards, with other guilds or other intents. Each of them is told this before its first event in
    /// this process. Discard what the bot keeps by shard number, and set the presence again.
    Resharded {
        /// The number of shards before.
        from: ShardTotal,
        /// The number of shards now.
        to: ShardTotal,
    },
}

impl Notice {
    /// Its fields in a frame of the WebSocket API.
    #[doc(hidden)]
    #[must_use]
    pub fn to_json(&self) -> Value {
        match self {
            Self::ShardReady { resumed } => {
                json!({ "notice": "shardReady", "resumed": resumed })
            }
            Self::ShardDisconnected { reason } => {
                json!({ "notice": "shardDisconnected", "reason": reason })
            }
            Self::Resharded { to, .. } => {
                json!({ "notice": "resharded", "totalShards": to })
            }
            Self::ShardDead { reason } => {
                json!({ "notice": "shardDead", "reason": reason })
            }
            Self::SessionLost(range) => json!({
                "notice": "sessionLost",
                "session": range.session,
                "after": range.after,
                "received": range.received,
                "reason": range.reason.to_string(),
            }),
        }
    }
}

/// The events that may be missing after a session was dropped.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LostRange {
    /// The session.
    pub session: SessionNumber,
    /// Sequence number of the last event that was delivered to the bot.
    pub after: Sequence,
    /// Sequence number of the last event that was received. Discord may have had more.
    pub received: Sequence,
    /// Why the session was dropped.
    pub reason: LostReason,
}

impl LostRange {
    /// Number of events that are known to be lost. There may be more that were never received.
    #[must_use]
    pub const fn known(&self) -> u64 {
        self.received.0.saturating_sub(self.after.0)
    }
}
