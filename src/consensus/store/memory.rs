//! The store in memory, for tests and simulated clusters.

use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use super::{Backend, Recovered, StoreWrite, StoredSnapshot, WriteDone, WriteError};
use apolo_base::model::Unpoisoned as _;

/// A store without a disk. Clones share their content, so a node can be restarted with its data.
#[derive(Clone, Debug)]
pub struct MemoryStore {
    content: Arc<Mutex<Recovered>>,
    failure: Arc<watch::Sender<Option<WriteError>>>,
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self { content: Arc::default(), failure: Arc::new(watch::Sender::new(None)) }
    }
}

impl MemoryStore {
    /// The current content.
    #[must_use]
    pub fn recovered(&self) -> Recovered {
        let mut content = self.content.lock().unpoisoned().clone();
        if !content.is_empty() {
            content.promise = None;
        }
        content
    }

    /// Deletes the snapshot, as if the disk had damaged it.
    #[cfg(test)]
    pub(crate) fn lose_snapshot(&self) {
        self.content.lock().unpoisoned().snapshot = None;
    }

    /// Makes every later write fail with `error`.
    pub fn fail(&self, error: WriteError) {
        self.failure.send_replace(Some(error));
    }
}

impl Backend for MemoryStore {
    fn submit(&self, write: StoreWrite, done: WriteDone) {
        if let Some(error) = self.failure.borrow().clone() {
            return done(Err(error));
        }
        let applied = {
            let mut content = self.content.lock().unpoisoned();
            apply(&mut content, write)
        };
        done(applied);
    }

    fn save_snapshot(&self, snapshot: &StoredSnapshot) -> Result<(), WriteError> {
        if let Some(error) = self.failure.borrow().clone() {
            return Err(error);
        }
        let mut content = self.content.lock().unpoisoned();
        content.snapshot = Some(snapshot.clone());
        Ok(())
    }

    fn load_snapshot(&self) -> Result<Option<StoredSnapshot>, WriteError> {
        Ok(self.content.lock().unpoisoned().snapshot.clone())
    }

    fn failure(&self) -> watch::Receiver<Option<WriteError>> {
        self.failure.subscribe()
    }
}

fn apply(content: &mut Recovered, write: StoreWrite) -> Result<(), WriteError> {
    match write {
        StoreWrite::Append(records) => content.records.extend(records),
        StoreWrite::Vote(vote) => content.vote = Some(vote),
        StoreWrite::Truncate(after) => {
            let from = after.map_or(0, |after| after.index + 1);
            content.records.retain(|record| record.position.index < from);
        }
        StoreWrite::Purge(to) => {
            content.purged = content.purged.max(Some(to));
            content.records.retain(|record| record.position.index > to.index);
        }
        StoreWrite::Committed(committed) => content.committed = committed,
        // Only a data directory has to remember its cluster.
        StoreWrite::Cluster(_) => {}
        StoreWrite::Promise(promise) => match &content.promise {
            Some(known) if *known != promise => {
                return Err(WriteError::OtherCluster(known.cluster));
            }
            _ => content.promise = Some(promise),
        },
    }
    Ok(())
}
