//! What the store holds, and the [`Backend`] trait that stores it.

use std::{fmt, io};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use apolo_base::model::ClusterId;

use super::{Promise, Pulse, WriteError};

/// The position of an entry in the log. Entries of a later term replace those of an earlier one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct LogPosition {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The entry's index. Indices are consecutive.
    pub index: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.term, self.index)
    }
}

/// One log entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Record {
    /// Its position in the log.
    pub position: LogPosition,
    /// The encoded entry.
    pub bytes: Vec<u8>,
}

/// An encoded vote, with the parts that are needed to compare two votes.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct StoredVote {
    /// The term of the vote.
    pub term: u64,
    /// Whether a quorum granted it.
    pub committed: bool,
    /// The encoded vote. It has at most [`StoredVote::BYTES_MAX`] bytes.
    pub bytes: Vec<u8>,
}

impl StoredVote {
    /// The longest vote, in bytes. It is limited because the slots of the identity file have a fixed size.
    pub const BYTES_MAX: usize = 128;

    /// The order of votes. The stored vote may only grow by it.
    pub(super) const fn rank(&self) -> (u64, bool) {
        (self.term, self.committed)
    }
}

/// A snapshot: the state after every entry up to `last`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StoredSnapshot {
    /// The last entry that the state includes.
    pub last: Option<LogPosition>,
    /// Raft's metadata of the snapshot.
    pub meta: Vec<u8>,
    /// The encoded state.
    pub state: Vec<u8>,
}

/// What the store held when it was opened.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Recovered {
    /// The last vote.
    pub vote: Option<StoredVote>,
    /// The last entry that was known to be committed. More may have been committed since.
    pub committed: Option<LogPosition>,
    /// The last entry that was purged.
    pub purged: Option<LogPosition>,
    /// The entries after the purged ones, in order and without gaps.
    pub records: Vec<Record>,
    /// The last snapshot.
    pub snapshot: Option<StoredSnapshot>,
    /// The promise to form a cluster, if there is no log yet. Once there is a log, the cluster has been formed.
    pub promise: Option<Promise>,
}

impl Recovered {
    /// Whether the log has never had an entry.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.records.is_empty() && self.purged.is_none() && self.snapshot.is_none()
    }
}

/// A change to the stored data.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum StoreWrite {
    /// Append entries to the end of the log, in order.
    Append(Vec<Record>),
    /// Replace the vote.
    Vote(StoredVote),
    /// Delete every entry after this one, or all entries.
    Truncate(Option<LogPosition>),
    /// Delete every entry up to this one. A crash may undo this; Raft repeats it after its next snapshot.
    Purge(LogPosition),
    /// Save the last entry that is known to be committed. A crash may undo this.
    Committed(Option<LogPosition>),
    /// Save the id of the cluster that this directory belongs to. It can't be changed later.
    Cluster(ClusterId),
    /// Save the promise to form a cluster. It can't be changed later, and from then on the directory belongs to that
    /// cluster.
    Promise(Promise),
}

impl StoreWrite {
    /// Whether [`WriteDone`] is called only when the write is durable. The other writes must not wait for the disk,
    /// because Raft's core awaits them inline.
    #[must_use]
    pub const fn is_durable(&self) -> bool {
        match self {
            Self::Append(_)
            | Self::Vote(_)
            | Self::Truncate(_)
            | Self::Cluster(_)
            | Self::Promise(_) => true,
            Self::Purge(_) | Self::Committed(_) => false,
        }
    }

    /// The approximate size of the write, in bytes.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Append(records) => records.iter().map(|record| record.bytes.len() + 64).sum(),
            Self::Vote(_)
            | Self::Truncate(_)
            | Self::Purge(_)
            | Self::Committed(_)
            | Self::Cluster(_)
            | Self::Promise(_) => 64,
        }
    }
}

/// Writes the state of a snapshot. It may be called several times, and must write the same bytes each time.
pub type SnapshotWriter<'a> = &'a dyn Fn(&mut dyn io::Write) -> io::Result<()>;

/// Called with the result of a write. It runs on the store's writer thread and must not block.
pub type WriteDone = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// Stores a Raft log: on disk ([`DiskStore`](super::DiskStore)), or in memory for tests and simulations
/// ([`MemoryStore`](super::MemoryStore)).
pub trait Backend: fmt::Debug + Send + Sync + 'static {
    /// Queues a write. Writes take effect in the order of these calls. If the write [must be
    /// durable](StoreWrite::is_durable), `done` is called once it is; otherwise as soon as it is queued. Never blocks.
    fn submit(&self, write: StoreWrite, done: WriteDone);

    /// Replaces the snapshot, and returns once the new one is durable. Blocks for as long as the disk takes.
    ///
    /// # Errors
    ///
    /// [`WriteError`]. The store accepts no writes after it.
    fn save_snapshot(&self, snapshot: &StoredSnapshot) -> Result<(), WriteError>;

    /// Like [`save_snapshot`](Self::save_snapshot), but `write` produces the state, so that a large state need not be
    /// in memory as bytes.
    ///
    /// # Errors
    ///
    /// [`WriteError`]. The store accepts no writes after it.
    fn write_snapshot(
        &self,
        last: Option<LogPosition>,
        meta: Vec<u8>,
        write: SnapshotWriter<'_>,
    ) -> Result<(), WriteError> {
        let mut state = Vec::new();
        write(&mut state).map_err(|source| WriteError::io("encode the snapshot", source))?;
        self.save_snapshot(&StoredSnapshot { last, meta, state })
    }

    /// Reads the last snapshot. Returns `None` if there is none or it is damaged. Raft then makes another one when a
    /// peer needs it.
    ///
    /// # Errors
    ///
    /// [`WriteError`].
    fn load_snapshot(&self) -> Result<Option<StoredSnapshot>, WriteError> {
        Ok(None)
    }

    /// The first error, if there was one. The node must stop then.
    fn failure(&self) -> watch::Receiver<Option<WriteError>>;

    /// How long the current write has been taking. A store without a disk never reports one.
    fn pulse(&self) -> Pulse {
        Pulse::default()
    }
}
