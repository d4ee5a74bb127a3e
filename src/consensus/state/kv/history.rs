//! The latest changes, which watches read.

use std::sync::Arc;

use bytes::Bytes;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    KeyPath,
    limits::{CHANGE_BYTES, HISTORY_BYTES_MAX, HISTORY_MAX},
};

/// A change of a key.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct KvEvent {
    /// The key.
    pub path: KeyPath,
    /// What has changed.
    pub change: KeyChange,
}

/// How a key was changed.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum KeyChange {
    /// The key has this value now.
    Put(Bytes),
    /// The counter has this value now.
    Count(i64),
    /// A member has this score now, or was removed.
    Score(Arc<str>, Option<i64>),
    /// The lock was acquired by this holder.
    Acquired(Arc<str>),
    /// The lock was released by its holder.
    Released,
    /// The key was deleted.
    Deleted,
    /// The key has expired.
    Expired,
}

/// The requested changes are no longer stored.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq, Serialize, Deserialize)]
#[error(
    "changes before revision {oldest} are no longer available; read the current data, and watch from its revision"
)]
pub struct Compacted {
    /// The first revision from which a watch can start.
    pub oldest: u64,
}

/// The latest changes by their revision. There are at most [`HISTORY_MAX`], with at most [`HISTORY_BYTES_MAX`].
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredHistory", into = "StoredHistory")]
pub(super) struct ChangeHistory {
    events: RedBlackTreeMapSync<u64, KvEvent>,
    /// The last revision that is no longer stored.
    forgotten: u64,
    bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredHistory {
    events: RedBlackTreeMapSync<u64, KvEvent>,
    forgotten: u64,
}

impl ChangeHistory {
    /// The changes from revision `from` on.
    ///
    /// # Errors
    ///
    /// [`Compacted`] if the change at `from` is no longer stored.
    pub(super) fn since(
        &self,
        from: u64,
    ) -> Result<impl Iterator<Item = (u64, &KvEvent)>, Compacted> {
        if from <= self.forgotten {
            return Err(Compacted { oldest: self.forgotten + 1 });
        }
        Ok(self.events.range(from..).map(|(revision, event)| (*revision, event)))
    }

    pub(super) fn add(&mut self, revision: u64, event: KvEvent) {
        self.bytes += cost(&event);
        self.events.insert_mut(revision, event);
        while self.events.size() > HISTORY_MAX || self.bytes > HISTORY_BYTES_MAX {
            let Some((first, bytes)) = self.events.first().map(|(at, event)| (*at, cost(event)))
            else {
                return;
            };
            self.events.remove_mut(&first);
            self.bytes -= bytes;
            self.forgotten = first;
        }
    }

    /// Drops all changes up to `revision`, which must not be lower than the last one.
    pub(super) fn forget(&mut self, revision: u64) {
        *self = Self { forgotten: revision, ..Self::default() };
    }

    /// The number of stored changes, and their size in bytes.
    #[cfg(test)]
    pub(super) fn size(&self) -> (usize, u64) {
        (self.events.size(), self.bytes)
    }
}

fn cost(event: &KvEvent) -> u64 {
    let own = match &event.change {
        KeyChange::Put(value) => value.len(),
        KeyChange::Score(name, _) | KeyChange::Acquired(name) => name.len(),
        KeyChange::Count(_) | KeyChange::Released | KeyChange::Deleted | KeyChange::Expired => 0,
    };
    CHANGE_BYTES + (event.path.bytes() + own) as u64
}

impl From<StoredHistory> for ChangeHistory {
    fn from(StoredHistory { events, forgotten }: StoredHistory) -> Self {
        let bytes = events.values().map(cost).sum();
        Self { events, forgotten, bytes }
    }
}

impl From<ChangeHistory> for StoredHistory {
    fn from(ChangeHistory { events, forgotten, .. }: ChangeHistory) -> Self {
        Self { events, forgotten }
    }
}
