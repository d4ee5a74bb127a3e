//! A disk that takes time, and loses in a crash what it has not made durable.

use std::{collections::VecDeque, fmt, sync::Arc, time::Duration};

use apolo::{
    BootEpoch, NodeId,
    store::{
        Backend, DirectoryIdentity, MemoryStore, OpenStore, StoreWrite, StoredSnapshot, WriteDone,
        WriteError,
    },
};
use tokio::sync::watch;

use super::plan::{any_span, millis};
use super::record;
use super::system::now;
use super::world::{Shared, World};

/// A data directory. It outlives the processes that use it.
pub(crate) struct Disk {
    world: &'static World,
    machine: usize,
    durable: MemoryStore,
    identity: Option<DirectoryIdentity>,
    waiting: VecDeque<WaitingWrite>,
    pub(crate) is_slow: bool,
    /// Whether it completes no write.
    pub(crate) is_stalled: bool,
    /// How long each sync takes, if that is long.
    pub(crate) sync: Option<Duration>,
}

struct WaitingWrite {
    write: StoreWrite,
    /// The time at which the write is durable, and its callback. `None` if it need not be durable.
    done: Option<(Duration, WriteDone)>,
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("machine", &self.machine).finish_non_exhaustive()
    }
}

impl Disk {
    pub(crate) fn new(world: &'static World, machine: usize) -> Self {
        let durable = MemoryStore::default();
        let waiting = VecDeque::new();
        Self {
            world,
            machine,
            durable,
            identity: None,
            waiting,
            is_slow: false,
            is_stalled: false,
            sync: None,
        }
    }

    /// Opens the disk for a process. `node` is the id that an empty disk gets.
    pub(crate) fn open(disk: &Arc<Shared<Self>>, node: NodeId) -> OpenStore<Arc<dyn Backend>> {
        let mut own = disk.lock();
        let identity = own.identity.get_or_insert_with(|| DirectoryIdentity::new(node, None));
        identity.boot = BootEpoch(identity.boot.0 + 1);
        let identity = identity.clone();
        let store = OpenDisk { disk: Arc::clone(disk), failure: watch::Sender::new(None) };
        let recovered = own.durable.recovered();
        OpenStore { store: Arc::new(store), identity, recovered, repairs: Vec::new() }
    }

    /// Completes the writes that are due, in their order. The others become durable with the next one that must be.
    pub(crate) fn advance(disk: &Shared<Self>) {
        loop {
            let mut own = disk.lock();
            if own.is_stalled {
                return;
            }
            let Some(at) = own.waiting.iter().position(|write| write.done.is_some()) else {
                return;
            };
            let due = own.waiting[at].done.take_if(|(due, _)| *due <= now());
            let Some((_, done)) = due else { return };
            own.keep(at + 1);
            drop(own);
            done(Ok(()));
        }
    }

    /// Keeps some of the first writes that were not durable yet, and loses the rest.
    pub(crate) fn crash(&mut self) {
        self.keep(rand::random_range(0..=self.waiting.len()));
        // A crash runs no destructors.
        std::mem::forget(std::mem::take(&mut self.waiting));
    }

    /// Writes everything, as a store does when it is closed.
    pub(crate) fn close(&mut self) {
        self.keep(self.waiting.len());
    }

    fn keep(&mut self, writes: usize) {
        for WaitingWrite { write, .. } in self.waiting.drain(..writes) {
            match (&write, &mut self.identity) {
                (StoreWrite::Vote(vote), _) => self.world.votes.lock().keep(self.machine, vote),
                (StoreWrite::Cluster(cluster), Some(identity)) => identity.cluster = Some(*cluster),
                (StoreWrite::Promise(it), Some(identity)) => identity.cluster = Some(it.cluster),
                _ => {}
            }
            let refused = |error| record::fail(format!("a disk has refused a write: {error}"));
            self.durable.submit(write, Box::new(move |result| result.unwrap_or_else(refused)));
        }
    }

    /// When a new write is durable. Writes that come during a long sync share the next one.
    fn durable_at(&self) -> Duration {
        let Some(sync) = self.sync else { return now() + self.delay() };
        let last = self.waiting.iter().rev().find_map(|write| Some(write.done.as_ref()?.0));
        let free_at = last.unwrap_or_default().max(now());
        if free_at >= now() + sync { free_at } else { free_at + sync }
    }

    fn delay(&self) -> Duration {
        match self.is_slow {
            true => any_span(Duration::from_millis(10), Duration::from_secs(2)),
            false => millis(0, 4),
        }
    }
}

/// One process's access to a disk.
#[derive(Debug)]
struct OpenDisk {
    disk: Arc<Shared<Disk>>,
    /// The node waits for its end when it stops.
    failure: watch::Sender<Option<WriteError>>,
}

impl Backend for OpenDisk {
    fn submit(&self, write: StoreWrite, done: WriteDone) {
        let mut disk = self.disk.lock();
        if let StoreWrite::Vote(vote) = &write {
            disk.world.votes.lock().check(vote);
        }
        if write.is_durable() {
            let done = Some((disk.durable_at(), done));
            disk.waiting.push_back(WaitingWrite { write, done });
        } else {
            disk.waiting.push_back(WaitingWrite { write, done: None });
            drop(disk);
            done(Ok(()));
        }
    }

    fn save_snapshot(&self, snapshot: &StoredSnapshot) -> Result<(), WriteError> {
        record::count(SNAPSHOTS);
        self.disk.lock().durable.save_snapshot(snapshot)
    }

    fn load_snapshot(&self) -> Result<Option<StoredSnapshot>, WriteError> {
        record::count(SENT_SNAPSHOTS);
        self.disk.lock().durable.load_snapshot()
    }

    fn failure(&self) -> watch::Receiver<Option<WriteError>> {
        self.failure.subscribe()
    }
}

pub(crate) const SNAPSHOTS: &str = "a snapshot is written";
pub(crate) const SENT_SNAPSHOTS: &str = "a snapshot is read for a peer";
