//! The store on disk.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Sender, channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use tokio::sync::{Semaphore, watch};

use super::{
    Backend, DirectoryIdentity, LogPosition, Pulse, SnapshotWriter, StoreWrite, StoredSnapshot,
    WriteDone, WriteError,
    database::{Database, Purged},
    identity::IdentityFile,
    room::{Room, is_lack_of_room},
    snapshot,
    writer::{StoreWriter, WriteJob, note_failure},
};
use apolo_base::log::{error, warn};

/// The most bytes of queued writes. Raft's log holds as much again. Checkpoints alone take hours to fill this. Beyond it
/// the store fails, so the node ends with the cause instead of running out of memory.
pub(super) const QUEUED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// About how much memory a queued write needs besides its content.
const JOB_BYTES: usize = 256;

/// The wait before a snapshot that did not fit is tried again. Each attempt encodes the whole state.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);

/// An open and locked data directory. Dropping it writes everything that is still queued, and unlocks the directory.
pub struct DiskStore {
    directory: PathBuf,
    queue: Option<Sender<WriteJob>>,
    /// Has a permit for each byte that may still be queued.
    memory: Arc<Semaphore>,
    room: Room,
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
        let (queue, jobs) = channel();
        let chains: BTreeMap<_, _> = chains
            .into_iter()
            .map(|(position, chain)| (position.index, (position.term, chain)))
            .collect();
        let panicked = failure.clone();
        let failed = failure.clone();
        let pulse = Pulse::default();
        let room = Room::new(directory, pulse.clone());
        let writer = StoreWriter {
            room: room.clone(),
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
                note_failure(&panicked, WriteError::io("write", error));
            }
        })?;
        Ok(Self {
            directory: directory.to_owned(),
            queue: Some(queue),
            memory: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
            room,
            thread: Some(thread),
            failure,
            pulse,
            _lock: lock,
        })
    }

    /// Repeats `save` while the disk has no room. That is safe, because each attempt writes a new file.
    fn keep_snapshot(&self, save: impl Fn(&Path) -> io::Result<()>) -> Result<(), WriteError> {
        let mut has_warned = false;
        while self.failure.borrow().is_none() {
            match save(&self.directory) {
                Ok(()) => return Ok(()),
                Err(error) if is_lack_of_room(&error) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        warn!("the disk has no room for a snapshot, so the log grows until it has");
                    }
                    // If this fails, the next attempt overwrites the file.
                    let _ = snapshot::remove_unfinished(&self.directory);
                    self.room.wait()?;
                    thread::sleep(SNAPSHOT_RETRY);
                }
                Err(error) => {
                    note_failure(&self.failure, WriteError::io("save the snapshot", error))
                }
            }
        }
        Err(self.error())
    }

    fn error(&self) -> WriteError {
        self.failure.borrow().clone().unwrap_or(WriteError::Closed)
    }
}

impl Backend for DiskStore {
    fn submit(&self, write: StoreWrite, done: WriteDone) {
        let Some(queue) = &self.queue else { return done(Err(self.error())) };
        let bytes = u32::try_from(write.len() + JOB_BYTES).unwrap_or(u32::MAX);
        let Ok(memory) = Arc::clone(&self.memory).try_acquire_many_owned(bytes) else {
            let mib = QUEUED_BYTES_MAX >> 20;
            let why = format!("{mib} MiB of writes are waiting for a disk that is full or stalled");
            note_failure(&self.failure, WriteError::io("queue a write", io::Error::other(why)));
            return done(Err(self.error()));
        };
        let (waits, now) = if write.is_durable() { (Some(done), None) } else { (None, Some(done)) };
        let refused = queue.send(WriteJob { write, done: waits, _memory: memory }).err();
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
        self.room.close();
        if let Some(thread) = self.thread.take() {
            // The panic has already been reported as a failure.
            let _panicked = thread.join();
        }
    }
}
