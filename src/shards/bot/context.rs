//! The context of an event: where it came from, and what a handler can do.

use std::sync::{Arc, Mutex};

use serde::Serialize;
use thiserror::Error;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::lookup::GuildLookup;
use apolo_base::model::{
    ClusterId, Epoch, GuildId, Sequence, SessionNumber, ShardId, ShardTotal, SystemHealth,
    Unpoisoned as _, shard_for_guild,
};
use apolo_consensus::lease::Fence;
use apolo_consensus::state::{State, jobs::EventOrigin};
use apolo_discord::gateway::{CommandError, Commands};
use apolo_discord::guilds::GuildReader;
use apolo_services::ipc::Ipc;
use apolo_services::jobs::{JobQueue, Jobs};
use apolo_services::kv::Kv;

/// Where an event came from, and access to the shard, [messages](Self::ipc), [key-value data](Self::kv) and
/// [jobs](Self::jobs). Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    shared: Arc<ShardContext>,
    position: EventPosition,
}

/// The part of the context that all events of a running shard share. Each lease has its own.
#[derive(Clone, Debug)]
pub(crate) struct ShardContext {
    pub(crate) shard: ShardId,
    pub(crate) total: ShardTotal,
    pub(crate) epoch: Epoch,
    pub(crate) commands: Commands,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) fence: Fence,
    /// Cancelled when the shard accepts no more events. Handlers then have some seconds to finish.
    pub(crate) stopping: CancellationToken,
    pub(crate) cancelled: CancellationToken,
    /// Cancelled once the fence has been seen closed. Unlike `cancelled`, it is out of reach of handlers.
    pub(crate) lapsed: CancellationToken,
    /// The totals that the bot has reported. They replace the node's own.
    pub(crate) totals: Arc<Mutex<Option<GuildTotals>>>,
    pub(crate) ipc: Ipc,
    pub(crate) lookup: GuildLookup,
    pub(crate) kv: Kv,
    pub(crate) jobs: Jobs,
    /// The node's copy of the shard's guilds.
    pub(crate) guilds: GuildReader,
}

/// An event's place in its shard's session.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EventPosition {
    pub(crate) session: SessionNumber,
    pub(crate) sequence: Sequence,
    pub(crate) redelivered: bool,
}

/// The number of a shard's guilds and members, as the bot counts them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct GuildTotals {
    /// Number of guilds.
    pub guilds: u32,
    /// Number of members of all these guilds.
    pub members: u64,
}

/// Why a gateway command was not sent.
#[derive(Debug, Error)]
pub enum SendError {
    /// The command can't be written as JSON.
    #[error("could not send the gateway command: {0}")]
    Unserializable(#[from] serde_json::Error),
    /// The shard did not accept the command.
    #[error("could not send the gateway command: {0}")]
    Refused(#[from] CommandError),
}

impl Context {
    pub(crate) const fn new(shared: Arc<ShardContext>, position: EventPosition) -> Self {
        Self { shared, position }
    }

    /// The shard that the event belongs to.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shared.shard
    }

    /// The bot's number of shards.
    #[must_use]
    pub fn total(&self) -> ShardTotal {
        self.shared.total
    }

    /// The cluster that runs the shard. A new cluster has a new id, and counts the sessions from 1 again.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.shared
            .states
            .borrow()
            .cluster()
            .expect("a shard runs only after its cluster was formed")
    }

    /// The epoch under which this node owns the shard. It grows with every new owner. Send it along when you write to
    /// another system for the shard, so that the system can refuse writes with a lower epoch than it has seen.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.shared.epoch
    }

    /// The session that the event belongs to.
    #[must_use]
    pub const fn session(&self) -> SessionNumber {
        self.position.session
    }

    /// The event's number within its session. Shard, session and sequence number identify an event for good. Store them
    /// if a handler must not run twice, together with [`cluster`](Self::cluster) in a database that may outlive the
    /// cluster.
    #[must_use]
    pub const fn sequence(&self) -> Sequence {
        self.position.sequence
    }

    /// Whether the event may have been delivered before. After a crash, this is true for the first 2,112 sequence
    /// numbers after the last checkpoint, even if the earlier process had not delivered them. After an orderly stop, it
    /// is false.
    #[must_use]
    pub const fn redelivered(&self) -> bool {
        self.position.redelivered
    }

    /// Is cancelled when this node stops, or loses the shard or its lease. A handler that writes to other systems
    /// should stop then; it is not interrupted.
    #[must_use]
    pub fn cancelled(&self) -> &CancellationToken {
        &self.shared.cancelled
    }

    /// Whether this node may still act for the shard at this moment. The answer is right even just after the process
    /// was frozen.
    #[must_use]
    pub fn owns_shard(&self) -> bool {
        !self.shared.fence.is_down()
    }

    /// The fence, which closes when this node loses the shard or its lease.
    #[doc(hidden)]
    pub fn fence(&self) -> &Fence {
        &self.shared.fence
    }

    /// Cancelled when the shard accepts no more events, some seconds before [`cancelled`](Self::cancelled).
    #[doc(hidden)]
    pub fn stopping(&self) -> &CancellationToken {
        &self.shared.stopping
    }

    /// The node's copy of the shard's guilds.
    #[doc(hidden)]
    pub fn guilds(&self) -> &GuildReader {
        &self.shared.guilds
    }

    /// Sends a gateway command over this shard, such as one of `twilight_model::gateway::payload::outgoing`. Commands
    /// are queued to keep Discord's limit of 120 a minute.
    ///
    /// # Errors
    ///
    /// [`SendError::Refused`] if the command is longer than 4,096 bytes, the shard is not connected, or too many
    /// commands are already queued.
    pub fn send(&self, command: &impl Serialize) -> Result<(), SendError> {
        let json = serde_json::to_string(command)?;
        self.shared.commands.try_send(json)?;
        Ok(())
    }

    /// Sends requests and broadcasts to other shards, on behalf of this one.
    #[must_use]
    pub fn ipc(&self) -> &Ipc {
        &self.shared.ipc
    }

    /// Finds any guild of the bot, also those of other shards and nodes.
    #[must_use]
    pub fn lookup(&self) -> &GuildLookup {
        &self.shared.lookup
    }

    /// The key-value store: values, counters, leaderboards and locks that the whole bot shares.
    #[must_use]
    pub fn kv(&self) -> &Kv {
        &self.shared.kv
    }

    /// A queue of jobs, which survive this process. See [`jobs`](apolo_services::jobs).
    #[must_use]
    pub fn jobs(&self, queue: impl Into<Arc<str>>) -> JobQueue {
        let EventPosition { session, sequence, .. } = self.position;
        let shard = self.shard();
        let epoch = self.epoch();
        self.shared.jobs.queue(queue).for_event(EventOrigin { shard, epoch, session, sequence })
    }

    /// The shard that a guild belongs to.
    #[must_use]
    pub fn shard_for_guild(&self, guild: GuildId) -> ShardId {
        shard_for_guild(guild, self.shared.total)
    }

    /// The health of all shards, as the cluster knows it.
    #[must_use]
    pub fn system_health(&self) -> Option<SystemHealth> {
        self.shared.states.borrow().health()
    }

    /// Reports how many guilds and members this shard has, for a bot that counts them itself. It replaces apolo's own
    /// count.
    pub fn update_shard_health(&self, totals: GuildTotals) {
        *self.shared.totals.lock().unpoisoned() = Some(totals);
    }
}
