//! Watches report changes as they happen.

use std::{collections::VecDeque, sync::Arc};

use tokio::sync::watch;

use super::{KeyChange, Kv, KvError};
use apolo_consensus::state::State;

/// How many changes are taken from a state at a time. This limits the memory that a slow reader needs.
const PAGE: usize = 256;

/// A change of a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    /// The change's revision. To continue after it, watch from the next one.
    pub revision: u64,
    /// The key.
    pub key: Arc<str>,
    /// What has changed.
    pub change: KeyChange,
}

/// The changes of some keys, in order and without gaps.
#[derive(Debug)]
pub struct Watch {
    kv: Kv,
    states: watch::Receiver<Arc<State>>,
    namespace: Arc<str>,
    prefix: Arc<str>,
    next: u64,
    found: VecDeque<Change>,
}

impl Watch {
    pub(super) fn new(kv: Kv, namespace: Arc<str>, prefix: Arc<str>, next: u64) -> Self {
        let states = kv.states.clone();
        Self { kv, states, namespace, prefix, next, found: VecDeque::new() }
    }

    /// Waits for the next change. You may drop the future without losing a change.
    ///
    /// # Errors
    ///
    /// [`KvError::Compacted`] if the next changes are no longer stored, and [`KvError::Stopped`].
    pub async fn next(&mut self) -> Result<Change, KvError> {
        loop {
            if let Some(change) = self.found.pop_front() {
                return Ok(change);
            }
            self.read_changes()?;
            if self.found.is_empty() {
                tokio::select! {
                    changed = self.states.changed() => changed.map_err(|_| KvError::Stopped)?,
                    () = self.kv.writes.closed() => return Err(KvError::Stopped),
                }
            }
        }
    }

    /// The revision from which a new watch would continue.
    #[must_use]
    pub fn next_revision(&self) -> u64 {
        self.found.front().map_or(self.next, |change| change.revision)
    }

    fn read_changes(&mut self) -> Result<(), KvError> {
        let state = Arc::clone(&self.states.borrow_and_update());
        for (revision, event) in state.kv().changes(self.next)? {
            if self.found.len() >= PAGE {
                return Ok(());
            }
            self.next = revision + 1;
            if event.path.namespace == self.namespace && event.path.key.starts_with(&*self.prefix) {
                let key = Arc::clone(&event.path.key);
                let change = event.change.clone();
                self.found.push_back(Change { revision, key, change });
            }
        }
        Ok(())
    }
}
