//! The keys, with their total size and their expiry times.

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::{KeyEntry, KeyPath};

type Entries = RedBlackTreeMapSync<KeyPath, KeyEntry>;

/// The keys, and data that is derived from them. Only the keys are encoded.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(from = "Entries", into = "Entries")]
pub(super) struct KeyTable {
    entries: Entries,
    /// The keys that have a TTL, ordered by when they expire.
    due: RedBlackTreeSetSync<(u64, KeyPath)>,
    bytes: u64,
}

impl KeyTable {
    /// The size of all entries, in bytes.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) const fn entries(&self) -> &Entries {
        &self.entries
    }

    pub(super) fn get(&self, path: &KeyPath) -> Option<&KeyEntry> {
        self.entries.get(path)
    }

    /// The key that expires next, and when.
    pub(super) fn next_due(&self) -> Option<&(u64, KeyPath)> {
        self.due.first()
    }

    pub(super) fn place(&mut self, path: KeyPath, entry: KeyEntry) {
        self.uncount(&path);
        self.bytes += entry.bytes(&path);
        if let Some(at) = entry.expires_at {
            self.due.insert_mut((at, path.clone()));
        }
        self.entries.insert_mut(path, entry);
    }

    /// Removes a key. Returns whether it existed.
    pub(super) fn take(&mut self, path: &KeyPath) -> bool {
        self.uncount(path) && self.entries.remove_mut(path)
    }

    /// Removes a key from the derived data. Returns whether it exists.
    fn uncount(&mut self, path: &KeyPath) -> bool {
        let Some(entry) = self.entries.get(path) else { return false };
        self.bytes -= entry.bytes(path);
        if let Some(at) = entry.expires_at {
            self.due.remove_mut(&(at, path.clone()));
        }
        true
    }
}

impl From<Entries> for KeyTable {
    fn from(entries: Entries) -> Self {
        let bytes = entries.iter().map(|(path, entry)| entry.bytes(path)).sum();
        let due =
            entries.iter().filter_map(|(path, entry)| Some((entry.expires_at?, path.clone())));
        Self { due: due.collect(), bytes, entries }
    }
}

impl From<KeyTable> for Entries {
    fn from(table: KeyTable) -> Self {
        table.entries
    }
}
