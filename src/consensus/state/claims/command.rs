//! The commands that change claims.

use serde::{Deserialize, Serialize};

use super::{BacklogNote, Mailbox, TakeoverPause, Ticket, Waiter};
use apolo_base::model::{BootEpoch, Epoch, GuildId, IdentifyFields, NodeId, SessionId, ShardId};

/// A change of the claims. Each may be proposed twice. New variants go to the end.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ClaimCommand {
    /// A process has identified, or now waits for something else.
    Wait {
        /// The process.
        waiter: Waiter,
        /// The boot epoch of its entry node.
        boot: BootEpoch,
    },
    /// A process wants to resume a session. If that is impossible, it neither waits nor gets a claim.
    Resume {
        /// Identifies this wait.
        ticket: Ticket,
        /// The entry node.
        node: NodeId,
        /// Its boot epoch.
        boot: BootEpoch,
        /// The session.
        session: SessionId,
        /// The last sequence number that the process has got.
        sequence: u64,
    },
    /// The entry node changes a claim that it still has.
    Change(Ticket, ClaimChange),
    /// A claim or a wait ends. Stale if there is none with this ticket.
    End(Ticket),
    /// A spare gets a free bot shard, although its address still waits for a lower one.
    Admit(Ticket),
    /// Takeovers are allowed again.
    Unpause(TakeoverPause),
    /// Another kind of process has joined the group `bot`. Stale while there are claims or waiting processes.
    Withdraw,
    /// Owners note which events of their shards a RESUME at Discord would not bring again.
    NoteBacklogs(Vec<(ShardId, Epoch, Option<BacklogNote>)>),
    /// The cluster's next sessions identify with these fields. Needs format 10.
    NoteIdentify(IdentifyFields),
    /// A process takes the messages for the bot shards with these indexes. Needs format 10.
    OpenMailboxes(Vec<(u32, Mailbox)>),
    /// A stopping node takes no more messages. Needs format 10.
    CloseMailboxes(NodeId),
}

/// What an entry node reports about a claim.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ClaimChange {
    /// The process has read all its guilds.
    Resumable,
    /// The connection has broken.
    Broken,
    /// Another process waits with the same address.
    SharesAddress,
    /// The process has joined or left voice channels.
    Calls {
        /// The guilds in which it has joined one.
        joined: Vec<GuildId>,
        /// The guilds in which it has left one.
        left: Vec<GuildId>,
    },
    /// The entry node sends no more events. The process may come back at any node.
    Release {
        /// Whether it may do so with a RESUME.
        is_resumable: bool,
    },
    /// The entry node sends no more events, because another process takes over. This one waits as a fallback.
    HandOver,
}
