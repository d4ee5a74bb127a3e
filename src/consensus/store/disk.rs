//! The store on disk.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::mpsc::{SyncSender, sync_channel},
    thread::{self, JoinHandle},
};

use tokio::sync::watch;

use super::{
    Backend, DirectoryIdentity, LogPosition, Pulse, SnapshotWriter, StoreWrite, StoredSnapshot,
    WriteDone, WriteError,
    database::{Database, Purged},
    identity::IdentityFile,
    snapshot,
    writer::{StoreWriter, WriteJob},
};
use crate::log::error;

/// The most writes that may be queued. Raft limits what is in flight to far less. If the queue is full, callers block.
const QUEUE_MAX: usize = 4096;

/// An open and locked data directory. Dropping it writes everything that is still queued, and unlocks the directory.
pub struct DiskStore {
    directory: PathBuf,
    queue: Option<SyncSender<WriteJob>>,
    thread: Option<JoinHandle<()>>,
    pulse: Pulse,
    /// Never read. The directory stays locked until this file is dropped.
    _lock: File,
    /// Dropped after the lock. So when this channel closes, its receivers know that the directory is unlocked.
    failure: watch::Sender<Option<WriteError>>,
}

impl fmt::Debug for DiskStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskStore").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl DiskStore {
    pub(super) fn start(
        directory: &Path,
        lock: File,
        log: Database,
        file: IdentityFile,
        identity: DirectoryIdentity,
        chains: Vec<(LogPosition, u32)>,
        purged: Option<Purged>,
    ) -> io::Result<Self> {
        let failure = watch::Sender::new(None);
        let (queue, jobs) = sync_channel(QUEUE_MAX);
        let chains: BTreeMap<_, _> = chains
            .into_iter()
            .map(|(position, chain)| (position.index, (position.term, chain)))
            .collect();
        let (panicked, failed, pulse) = (failure.clone(), failure.clone(), Pulse::default());
        let writer = StoreWriter {
            directory: directory.to_owned(),
            log,
            file,
            identity,
            chains,
            purged,
            deleting: None,
            failure: failed,
            pulse: pulse.clone(),
        };
        let thread = thread::Builder::new().name("store-writer".to_owned()).spawn(move || {
            // sled panics if it finds that its files are damaged. Waiting callers notice it because their channel is
            // closed.
            if catch_unwind(AssertUnwindSafe(|| writer.run(&jobs))).is_err() {
                let error = io::Error::other("the writer panicked");
                panicked.send_if_modified(|failure| {
                    let first = failure.is_none();
                    failure.get_or_insert_with(|| WriteError::io("write", error));
                    first
                });
            }
        })?;
        Ok(Self {
            directory: directory.to_owned(),
            queue: Some(queue),
            thread: Some(thread),
            failure,
            pulse,
            _lock: lock,
        })
    }

    fn keep_snapshot(&self, save: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), WriteError> {
        if let Some(error) = self.failure.borrow().clone() {
            return Err(error);
        }
        save(&self.directory).map_err(|source| {
            let error = WriteError::io("save the snapshot", source);
            self.failure.send_if_modified(|failure| {
                let first = failure.is_none();
                failure.get_or_insert_with(|| error.clone());
                first
            });
            error
        })
    }

    fn error(&self) -> WriteError {
        self.failure.borrow().clone().unwrap_or(WriteError::Closed)
    }
}

impl Backend for DiskStore {
    fn submit(&self, write: StoreWrite, done: WriteDone) {
        let Some(queue) = &self.queue else { return done(Err(self.error())) };
        let (waits, now) = if write.is_durable() { (Some(done), None) } else { (None, Some(done)) };
        let refused = queue.send(WriteJob { write, done: waits }).err();
        match (refused, now) {
            (None, Some(done)) => done(Ok(())),
            (None, None) => {}
            (Some(refused), now) => {
                if let Some(done) = now.or(refused.0.done) {
                    done(Err(self.error()));
                }
            }
        }
    }

    fn save_snapshot(&self, snapshot: &StoredSnapshot) -> Result<(), WriteError> {
        self.keep_snapshot(|directory| snapshot::save(directory, snapshot))
    }

    fn write_snapshot(
        &self,
        last: Option<LogPosition>,
        meta: Vec<u8>,
        write: SnapshotWriter<'_>,
    ) -> Result<(), WriteError> {
        self.keep_snapshot(|directory| snapshot::save_written(directory, last, &meta, write))
    }

    fn load_snapshot(&self) -> Result<Option<StoredSnapshot>, WriteError> {
        let read = |source| WriteError::io("read the snapshot", source);
        match snapshot::load(&self.directory).map_err(read)? {
            snapshot::FoundSnapshot::Nothing => Ok(None),
            snapshot::FoundSnapshot::Snapshot(snapshot) => Ok(Some(snapshot)),
            snapshot::FoundSnapshot::Unreadable | snapshot::FoundSnapshot::Newer(_) => {
                error!(directory = %self.directory.display(), "the snapshot is damaged; the next one replaces it");
                Ok(None)
            }
        }
    }

    fn failure(&self) -> watch::Receiver<Option<WriteError>> {
        self.failure.subscribe()
    }

    fn pulse(&self) -> Pulse {
        self.pulse.clone()
    }
}

impl Drop for DiskStore {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            // The panic has already been reported as a failure.
            let _panicked = thread.join();
        }
    }
}
