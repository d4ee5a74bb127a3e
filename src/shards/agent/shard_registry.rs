//! Lists the shards that run on this node, for the API, the dashboard and other parts of the node.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use super::deliver::progress::Progress;
use super::tap::ShardTap;
use apolo_base::model::{Epoch, Sequence, ShardId, ShardStatus, Unpoisoned as _};
use apolo_discord::gateway::{
    Commands, ConnectionStatus, EventLoss, ReceivedSequence, ReplayRequests,
};
use apolo_discord::guilds::GuildReader;

/// The shards of this node. Clones share the same list.
#[derive(Clone, Debug, Default)]
pub struct ShardRegistry(Arc<Mutex<BTreeMap<ShardId, RegisteredShard>>>);

#[derive(Clone, Debug)]
pub struct RegisteredShard {
    pub(crate) epoch: Epoch,
    pub(super) key: ShardId,
    pub tap: Arc<ShardTap>,
    pub(super) progress: Arc<Mutex<Progress>>,
    pub status: watch::Receiver<ConnectionStatus>,
    pub received: ReceivedSequence,
    pub commands: Commands,
    pub guilds: GuildReader,
    /// Stops the shard. The agent then starts it again if the node still owns it.
    pub(super) stop: CancellationToken,
    pub(super) control: ReplayRequests,
    /// How often it reconnected in the last ten minutes, if that is too often.
    pub(super) connects_of_late: Option<usize>,
    /// Whether a fatal close code has stopped it. It is still listed, but does not run.
    pub(super) halted: bool,
}

/// A snapshot of a shard's state.
#[derive(Clone, Debug)]
pub struct ShardNow {
    /// The shard.
    pub shard: ShardId,
    /// The epoch under which it runs.
    pub epoch: Epoch,
    /// Its progress.
    pub progress: Progress,
    /// The state of its connection.
    pub status: ConnectionStatus,
    /// The last sequence that came from the socket.
    pub received: Sequence,
    /// How often it reconnected in the last ten minutes, if that is too often.
    pub connects_of_late: Option<usize>,
    /// Whether the node's copy of its guilds is incomplete.
    pub lacks_guilds: bool,
    /// Whether that copy is not kept up to date, because of the node's disk.
    pub guilds_suspended: bool,
}

impl ShardRegistry {
    /// All live shards that run here or that a fatal close code has stopped, in order.
    #[must_use]
    pub fn shards(&self) -> Vec<ShardNow> {
        let entries = self.0.lock().unpoisoned();
        entries
            .iter()
            .filter(|(shard, _)| !shard.is_side())
            .map(|(shard, entry)| ShardNow {
                shard: *shard,
                epoch: entry.epoch,
                progress: *entry.progress.lock().unpoisoned(),
                status: entry.status.borrow().clone(),
                received: entry.received.sequence(),
                connects_of_late: entry.connects_of_late,
                lacks_guilds: entry.guilds.is_lacking(),
                guilds_suspended: entry.guilds.is_suspended(),
            })
            .collect()
    }

    /// The epoch under which a shard runs here.
    #[must_use]
    pub fn epoch(&self, shard: ShardId) -> Option<Epoch> {
        self.with_live(shard, |entry| entry.epoch)
    }

    /// Sends gateway commands through a shard that runs here.
    #[must_use]
    pub fn commands(&self, shard: ShardId) -> Option<Commands> {
        self.with_live(shard, |entry| entry.commands.clone())
    }

    /// The copy of the guilds of a shard that runs here.
    #[must_use]
    pub fn guilds(&self, shard: ShardId) -> Option<GuildReader> {
        self.with_live(shard, |entry| entry.guilds.clone())
    }

    /// Whether a shard runs here, and has identified or resumed on its present connection.
    pub fn is_connected(&self, shard: ShardId) -> bool {
        self.with_live(shard, |entry| entry.status.borrow().shard) == Some(ShardStatus::Ready)
    }

    /// Restarts a shard that runs here: its handlers may finish, its connection is closed, and its session continues
    /// from the last checkpoint. Returns false if the shard does not run here or is already stopping.
    #[must_use]
    pub fn respawn(&self, shard: ShardId) -> bool {
        let entries = self.0.lock().unpoisoned();
        let runs = entries.get(&shard).filter(|entry| !entry.halted && !entry.stop.is_cancelled());
        runs.map(|entry| entry.stop.cancel()).is_some()
    }

    /// Ends the session of a shard that runs here, so that it identifies anew. Returns false as [`Self::respawn`] does.
    pub fn end_session(&self, shard: ShardId) -> bool {
        let end = |shard: &RegisteredShard| {
            (!shard.stop.is_cancelled()).then(|| shard.control.end_session())
        };
        self.with_live(shard, end).flatten().is_some()
    }

    /// The epoch under which the shard with this key runs here, in either set.
    #[must_use]
    pub fn epoch_of_key(&self, key: ShardId) -> Option<Epoch> {
        self.with_key(key).map(|(_, entry)| entry.epoch)
    }

    /// The shard with this key and its id, if it runs here.
    pub fn with_key(&self, key: ShardId) -> Option<(ShardId, RegisteredShard)> {
        let entries = self.0.lock().unpoisoned();
        let mut found =
            [key.number(), key.side()].into_iter().filter_map(|id| entries.get_key_value(&id));
        found
            .find(|(_, shard)| shard.key == key && !shard.halted)
            .map(|(id, entry)| (*id, entry.clone()))
    }

    /// When the live shards that run here have last lost events, for each cause.
    pub fn losses(&self) -> Vec<(ShardId, EventLoss, Instant)> {
        let entries = self.0.lock().unpoisoned();
        let live = entries.iter().filter(|(shard, _)| !shard.is_side());
        let of = |(shard, entry): (&ShardId, &RegisteredShard)| {
            let shard = *shard;
            entry.received.losses().into_iter().map(move |(loss, at)| (shard, loss, at))
        };
        live.flat_map(of).collect()
    }

    /// The shards of both sets that run here.
    pub fn running(&self) -> Vec<(ShardId, RegisteredShard)> {
        let entries = self.0.lock().unpoisoned();
        entries
            .iter()
            .filter(|(_, shard)| !shard.halted)
            .map(|(id, entry)| (*id, entry.clone()))
            .collect()
    }

    fn with_live<T>(&self, shard: ShardId, read: impl FnOnce(&RegisteredShard) -> T) -> Option<T> {
        let entries = self.0.lock().unpoisoned();
        entries.get(&shard).filter(|entry| !entry.halted && !shard.is_side()).map(read)
    }

    pub(super) fn put(&self, shard: ShardId, entry: RegisteredShard) {
        self.0.lock().unpoisoned().insert(shard, entry);
    }

    pub(super) fn set_connects_of_late(&self, shard: ShardId, count: Option<usize>) {
        let mut entries = self.0.lock().unpoisoned();
        if let Some(entry) = entries.get_mut(&shard) {
            entry.connects_of_late = count;
        }
    }

    pub(super) fn halt(&self, shard: ShardId) {
        let mut entries = self.0.lock().unpoisoned();
        if let Some(entry) = entries.get_mut(&shard) {
            entry.halted = true;
        }
    }

    pub(super) fn remove(&self, shard: ShardId) {
        self.0.lock().unpoisoned().remove(&shard);
    }
}
