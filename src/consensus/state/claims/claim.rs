//! The records of the bot's processes: those that have a bot shard, and those that wait for one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use apolo_base::model::{BotShard, Epoch, GuildId, NodeId, SessionId};

/// Identifies one wait for a bot shard, and the claim that follows from it. The entry node chooses it at random.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct Ticket(pub u64);

/// A process of the bot, as its IDENTIFY shows it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct BotProcess {
    /// The bot shard that it has asked for.
    pub bot_shard: BotShard,
    /// The id in its READY.
    pub session: SessionId,
    /// Its IP address. A loopback address is followed by `@` and the name of the machine.
    pub address: String,
    /// The name of its library.
    pub library: String,
    /// The intents that it has asked for.
    pub intents: u64,
    /// The presence in its IDENTIFY, as JSON.
    pub presence: Option<String>,
}

/// The committed fact that a process has a bot shard.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Claim {
    /// The ticket with which the process has waited.
    pub ticket: Ticket,
    /// The entry node, which has the process's connection.
    pub node: NodeId,
    /// The fencing number. Owners send events only to the highest one.
    pub epoch: Epoch,
    /// The process.
    pub process: BotProcess,
    /// How the process has got the claim.
    pub origin: ClaimOrigin,
    /// Whether the claim before this one was lost with its node, so that nothing is known about its last events.
    pub follows_loss: bool,
    /// What has become of the connection.
    pub status: ClaimStatus,
    /// Whether the process has all its guilds, so that it may continue with a RESUME.
    pub is_resumable: bool,
    /// Whether another process has waited with the same address. The address then says nothing about the process.
    pub shares_address: bool,
    /// The guilds in which the process has joined a voice channel.
    pub calls: BTreeSet<GuildId>,
}

/// How a process has got its claim.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ClaimOrigin {
    /// By an IDENTIFY.
    NewProcess,
    /// By an IDENTIFY from the address of a process that had lost its entry node.
    SameProcess {
        /// Whether the presence in the IDENTIFY is the same as last time.
        has_same_presence: bool,
    },
    /// By a RESUME.
    Resumed,
    /// The process that had displaced it has ended.
    Fallback,
}

/// What has become of a claim's connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ClaimStatus {
    /// The process is connected.
    Connected,
    /// The connection has broken. The entry node still knows which events it has sent.
    Broken,
    /// The entry node has told the owners which events the process has, and sends no more.
    Released,
    /// The entry node is lost, or has restarted.
    Lost,
}

/// A process that waits for a bot shard.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Waiter {
    /// Identifies this wait.
    pub ticket: Ticket,
    /// The entry node, which has the process's connection.
    pub node: NodeId,
    /// The process.
    pub process: BotProcess,
    /// What it waits for.
    #[serde(rename = "wish")]
    pub request: ClaimRequest,
}

/// What a process waits for.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ClaimRequest {
    /// To continue its own session. It has the payloads up to this sequence number.
    Resume(u64),
    /// To take over from the process that has the bot shard.
    Takeover,
    /// For the end of the process that has displaced it.
    Fallback,
    /// For the end of the process that has the bot shard.
    Spare,
    /// For its shards to know their guilds. It gets no claim before that.
    Guilds,
}

impl Claim {
    /// Whether the entry node may still send events. Only that node can then let the claim move.
    #[must_use]
    pub const fn is_at_its_node(&self) -> bool {
        matches!(self.status, ClaimStatus::Connected | ClaimStatus::Broken)
    }

    /// Whether an IDENTIFY probably comes from the claim's own process.
    #[must_use]
    pub fn is_of(&self, process: &BotProcess) -> bool {
        let own = &self.process;
        !self.shares_address
            && (own.bot_shard, &own.address) == (process.bot_shard, &process.address)
    }
}
