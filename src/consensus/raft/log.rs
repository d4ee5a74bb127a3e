//! openraft's log storage on top of the store.
//!
//! All entries that are not purged are also kept in memory. An entry can be read as soon as it is appended, so
//! replication does not wait for the leader's disk.

use std::{
    collections::BTreeMap,
    fmt::{self, Debug},
    io,
    ops::{Bound, RangeBounds},
    sync::{Arc, Mutex, MutexGuard, Weak},
};

use openraft::{
    EntryPayload, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::sync::{oneshot, watch};

use crate::store::{Backend, LogPosition, Recovered, StoreWrite};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::{codec::CodecError, model::NodeId};

use super::{
    codec::{decode_entry, decode_vote, encode_entry, encode_vote},
    durable::Appends,
    types::{Entry, LogId, Types, Vote, log_id, position},
};
use apolo_base::model::Unpoisoned as _;

/// The log. Clones share it.
#[derive(Clone)]
pub(super) struct RaftLog {
    node: NodeId,
    store: Arc<dyn Backend>,
    tail: Arc<Mutex<Tail>>,
    /// The bytes that were appended since this was last set to 0.
    appended: watch::Sender<u64>,
    pub(super) appends: Appends,
}

impl Debug for RaftLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftLog").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The most bytes of entries that are read for one request to a peer. This is half of what a frame may hold, so that
/// one more entry still fits.
pub(super) const READ_BYTES_MAX: usize = 512 * 1024;

/// The least number of bytes that an entry counts for when the log's size decides about a snapshot or a purge. A short
/// entry needs about half of this in memory, and takes as long to apply as a longer one.
const ENTRY_BYTES: usize = 1024;

/// An entry, and its encoded length.
#[derive(Debug)]
struct SizedEntry {
    entry: Entry,
    bytes: usize,
}

/// The entries that are not purged, and the vote. Snapshots and purges limit the size.
#[derive(Debug, Default)]
pub(super) struct Tail {
    entries: BTreeMap<u64, SizedEntry>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    vote: Option<Vote>,
    /// The last of the entries that is a membership.
    pub(super) membership: Option<LogId>,
}

impl Tail {
    fn push(&mut self, sized: SizedEntry) {
        let id = sized.entry.log_id;
        if let EntryPayload::Membership(_) = sized.entry.payload {
            self.membership = Some(id);
        }
        self.entries.insert(id.index, sized);
    }

    fn keep(&mut self, indexes: impl RangeBounds<u64>) {
        self.membership = None;
        for (index, sized) in std::mem::take(&mut self.entries) {
            if indexes.contains(&index) {
                self.push(sized);
            }
        }
    }

    pub(super) const fn vote(&self) -> Option<&Vote> {
        self.vote.as_ref()
    }

    /// The position of the last entry, even if it is purged.
    pub(super) fn last(&self) -> Option<LogPosition> {
        let last = self.entries.last_key_value().map(|(_, sized)| position(&sized.entry.log_id));
        last.or_else(|| self.purged.as_ref().map(position))
    }

    pub(super) fn is_purged(&self, index: u64) -> bool {
        self.purged.is_some_and(|purged| index <= purged.index)
    }

    /// The last index that may be purged after a snapshot that covers the log up to `covered`. About `kept` bytes of
    /// the covered entries remain, for peers that lag.
    pub(super) fn purgeable(&self, covered: u64, kept: usize) -> Option<u64> {
        let mut bytes = 0;
        let mut behind = self.entries.range(..=covered).rev();
        let (index, _) = behind.find(|(_, sized)| {
            bytes += sized.bytes.max(ENTRY_BYTES);
            bytes > kept
        })?;
        Some(*index)
    }
}

impl RaftLog {
    pub(super) fn new(
        store: Arc<dyn Backend>,
        recovered: Recovered,
        node: NodeId,
    ) -> Result<Self, CodecError> {
        let snapshot = recovered.snapshot.as_ref().and_then(|snapshot| snapshot.last);
        let mut behind = 0;
        let entries = recovered
            .records
            // Each record is freed as soon as it is decoded, because all records together may be as large as the state.
            .into_iter()
            .map(|record| {
                let index = record.position.index;
                let bytes = record.bytes.len();
                if snapshot.is_none_or(|at| index > at.index) {
                    behind += bytes.max(ENTRY_BYTES) as u64;
                }
                Ok((index, SizedEntry { entry: decode_entry(&record)?, bytes }))
            })
            .collect::<Result<_, CodecError>>()?;
        let mut tail = Tail {
            entries,
            purged: recovered.purged.map(log_id),
            committed: recovered.committed.map(log_id),
            vote: recovered.vote.as_ref().map(decode_vote).transpose()?,
            ..Tail::default()
        };
        tail.keep(..);
        let appended = watch::Sender::new(behind);
        let tail = Arc::new(Mutex::new(tail));
        Ok(Self { node, store, tail, appended, appends: Appends::default() })
    }

    /// A view of the log in memory that does not keep the store open.
    pub(super) fn reading(&self) -> Weak<Mutex<Tail>> {
        Arc::downgrade(&self.tail)
    }

    /// The bytes that were appended since the last snapshot. Each entry counts for at least [`ENTRY_BYTES`]. The task
    /// that triggers snapshots sets this back to 0.
    pub(super) fn appended(&self) -> watch::Sender<u64> {
        self.appended.clone()
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unpoisoned()
    }

    /// Submits a write, and returns once it is durable.
    async fn durably(&self, write: StoreWrite) -> Result<(), io::Error> {
        let (answer, answered) = oneshot::channel();
        self.store.submit(
            write,
            Box::new(move |result| {
                // Raft's core may have stopped in the meantime.
                let _unheard = answer.send(result);
            }),
        );
        let result = answered.await.map_err(|_| io::Error::other("the store's writer stopped"))?;
        result.map_err(io::Error::from)
    }

    /// Submits a write without waiting for it. Raft stays correct if this write is lost.
    fn eventually(&self, write: StoreWrite) {
        // If it fails, every later write fails too, and Raft waits for one of those.
        self.store.submit(write, Box::new(|_| {}));
    }
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let bounds: (Bound<u64>, Bound<u64>) =
            (range.start_bound().cloned(), range.end_bound().cloned());
        Ok(self.tail().entries.range(bounds).map(|(_, sized)| sized.entry.clone()).collect())
    }

    /// Returns as many entries as fit in one request to a peer, and at least one. Returns none if `start` is purged,
    /// because openraft would send later entries in its place.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let tail = self.tail();
        if tail.is_purged(start) {
            return Ok(Vec::new());
        }
        let mut bytes = 0;
        let fits = |(_, sized): &(&u64, &SizedEntry)| {
            let first = bytes == 0;
            bytes += sized.bytes;
            first || bytes <= READ_BYTES_MAX
        };
        Ok(tail
            .entries
            .range(start..end)
            .take_while(fits)
            .map(|(_, sized)| sized.entry.clone())
            .collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.tail().vote)
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let tail = self.tail();
        let last = tail.entries.last_key_value().map(|(_, sized)| sized.entry.log_id);
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: last.or(tail.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let write = StoreWrite::Vote(encode_vote(vote));
        if is_planted(PlantedFault::EarlyVote) {
            self.eventually(write);
        } else {
            self.durably(write).await?;
        }
        self.tail().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.eventually(StoreWrite::Committed(committed.as_ref().map(position)));
        self.tail().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.tail().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        {
            let mut tail = self.tail();
            for entry in entries {
                let record = encode_entry(&entry);
                tail.push(SizedEntry { entry, bytes: record.bytes.len() });
                records.push(record);
            }
        }
        let counted = records.iter().map(|record| record.bytes.len().max(ENTRY_BYTES) as u64);
        let bytes: u64 = counted.sum();
        self.appended.send_modify(|appended| *appended += bytes);
        if is_planted(PlantedFault::EarlyAppend) {
            self.eventually(StoreWrite::Append(records));
            flushed.io_completed(Ok(()));
            return Ok(());
        }
        let appends = self.appends.clone();
        appends.note_submitted();
        self.store.submit(
            StoreWrite::Append(records),
            Box::new(move |result| {
                if result.is_ok() {
                    appends.note_durable();
                }
                flushed.io_completed(result.map_err(io::Error::from));
            }),
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.tail().keep(..last.map_or(0, |last| last.index + 1));
        self.durably(StoreWrite::Truncate(last.as_ref().map(position))).await
    }

    async fn purge(&mut self, to: LogId) -> Result<(), io::Error> {
        {
            let mut tail = self.tail();
            tail.keep(to.index + 1..);
            tail.purged = tail.purged.max(Some(to));
        }
        self.eventually(StoreWrite::Purge(position(&to)));
        Ok(())
    }
}
