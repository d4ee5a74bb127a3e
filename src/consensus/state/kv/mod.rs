//! Key-value data in the replicated state: values with a time to live (TTL), counters, leaderboards and locks.
//!
//! It promises:
//!
//! - Every change gets the next revision. So of two tokens of the same lock, the later one is higher. A recovery and a
//!   restore skip 2³² revisions, because the lost data may have used later ones.
//! - A key disappears as soon as the logical time has reached its end. This happens at the same log entry on all
//!   replicas.
//! - A node's batch takes effect once, however often it was proposed.
//! - A restore replaces everything in one step, or changes nothing.
//! - The data never exceeds its limits ([`TOTAL_BYTES_MAX`] and others), and its size is counted exactly.
//!
//! This code has no clock. Each batch contains the leader's logical time, which only increases, and stands still while
//! there is no leader. So a change of leader may prolong a TTL, but never shortens it.
//!
//! The maps are persistent data structures. The state is copied with every batch of entries, and a copy shares
//! everything that has not changed.
//!
//! ```text
//!   KvBatch { now_ms, ops } ──▶ time, expiry ──▶ each op: check, count, change, record ──▶ its KvOutcome
//! ```

mod apply;
mod history;
mod item;
mod leaderboard;
mod limits;
mod operation;
mod path;
mod restore;
mod staging;
mod table;
#[cfg(test)]
mod tests;
mod value;

pub use super::batches::BatchSender;
pub use history::{Compacted, KeyChange, KvEvent};
pub use item::{BackupItem, CHUNK_BYTES_MAX, CHUNK_ITEMS_MAX, ChunkError, chained, decode_chunk};
pub use leaderboard::Scores;
pub use limits::{
    BATCH_BYTES_MAX, BATCH_OPS_MAX, ENTRY_BYTES, EXPIRED_MAX, HISTORY_BYTES_MAX, HISTORY_MAX,
    KEY_BYTES_MAX, MEMBER_BYTES, MEMBERS_MAX, NAME_BYTES_MAX, NAMESPACE_BYTES_MAX, TOTAL_BYTES_MAX,
    TTL_MS_MAX, VALUE_BYTES_MAX,
};
pub use operation::{Condition, KvBatch, KvOperation, KvOutcome, KvRefusal};
pub use path::KeyPath;
pub use restore::{
    RESTORE_MS_MAX, Restore, RestoreId, RestorePlan, RestoreRefusal, RestoreStep, Restored,
};
pub use value::{KeyEntry, Value, ValueKind};

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::batches::LastBatches;
use apolo_base::model::NodeId;
use history::ChangeHistory;
use staging::RestoreState;
use table::KeyTable;

/// All key-value data. Cheap to clone.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct KvState {
    revision: u64,
    now_ms: u64,
    table: KeyTable,
    history: ChangeHistory,
    senders: LastBatches<KvOutcome>,
    /// Version 4 of the state does not have this field.
    restoring: RestoreState,
}

impl KvState {
    /// The number of the last change. The first change is 1.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The logical time, in milliseconds: how long the cluster has had a leader, as far as the log says.
    #[must_use]
    pub const fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// The size of all data, in bytes, which is limited by [`TOTAL_BYTES_MAX`]. It includes keys, values and names, and
    /// a fixed cost for each.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.table.bytes()
    }

    /// The content of a key, unless the key has expired.
    #[must_use]
    pub fn get(&self, path: &KeyPath) -> Option<&KeyEntry> {
        self.table.get(path).filter(|entry| !entry.is_over(self.now_ms))
    }

    /// The keys of a namespace that begin with `prefix`, in order. With `after`, only the keys after it.
    pub fn scan<'a>(
        &'a self,
        namespace: &'a str,
        prefix: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a KeyPath, &'a KeyEntry)> {
        let start = match after.filter(|after| *after >= prefix) {
            Some(after) => Bound::Excluded(KeyPath::new(namespace, after)),
            None => Bound::Included(KeyPath::new(namespace, prefix)),
        };
        self.table
            .entries()
            .range((start, Bound::Unbounded))
            .take_while(move |(path, _)| {
                &*path.namespace == namespace && path.key.starts_with(prefix)
            })
            .filter(|(_, entry)| !entry.is_over(self.now_ms))
    }

    /// All keys that have not expired, in order.
    pub fn all(&self) -> impl Iterator<Item = (&KeyPath, &KeyEntry)> {
        self.table.entries().iter().filter(|(_, entry)| !entry.is_over(self.now_ms))
    }

    /// The changes from revision `from` on.
    ///
    /// # Errors
    ///
    /// [`Compacted`] if some of these changes are no longer stored.
    pub fn changes(&self, from: u64) -> Result<impl Iterator<Item = (u64, &KvEvent)>, Compacted> {
        self.history.since(from)
    }

    /// The logical time, in milliseconds, at which the next key expires or an unfinished restore reaches its deadline.
    #[must_use]
    pub fn next_due(&self) -> Option<u64> {
        let key = self.table.next_due().map(|(at, _)| *at);
        key.into_iter().chain(self.restoring.until_ms()).min()
    }

    /// The approximate size of all data when it is encoded, in bytes. This includes the data of an unfinished restore.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.bytes() + self.restoring.bytes()
    }

    /// Skips revisions after a recovery, because the nodes that were lost may have used some that the survivor does not
    /// know. So no two locks ever get the same token.
    pub(super) fn leap(&mut self) {
        self.restoring.abandon();
        self.revision += LEAP;
        self.history.forget(self.revision);
    }

    /// Forgets the last batch of a node that was removed for good.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.senders.forget(node);
    }
}

/// How many revisions are skipped. A cluster can't make as many changes between two messages to one of its voters.
const LEAP: u64 = 1 << 32;
