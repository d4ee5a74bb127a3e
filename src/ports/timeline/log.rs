//! Stores the latest entries of the timeline.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::watch;

use super::{Fact, TimelineEntry};
use apolo_base::model::{UnixMillis, Unpoisoned as _};

/// The most entries that are kept. This is about a day of a quiet cluster, or a whole failover of a large one.
pub const ENTRIES_MAX: usize = 1_024;

/// The most shard ids in all entries together. They take some megabytes as JSON. The oldest entries are dropped first.
const SHARDS_NAMED_MAX: usize = 256 * 1024;

/// The entries since this process has started. Clones share them.
#[derive(Clone, Debug)]
pub struct Timeline(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    kept: Mutex<KeptEntries>,
    last: watch::Sender<u64>,
    /// The start time of this process. Every id is higher.
    first: u64,
}

#[derive(Debug, Default)]
struct KeptEntries {
    entries: VecDeque<Arc<TimelineEntry>>,
    /// The number of shard ids in all entries.
    shards: usize,
}

impl Timeline {
    /// An empty timeline for a process that started at `started`. The ids begin there. So a reader that continues from
    /// an earlier process or from another node gets all entries that are new to it.
    #[must_use]
    pub fn new(started: UnixMillis) -> Self {
        let last = watch::Sender::new(started.0);
        Self(Arc::new(Inner { kept: Mutex::default(), last, first: started.0 }))
    }

    /// Adds facts that this node learned of at `at`.
    pub fn push(&self, facts: impl IntoIterator<Item = Fact>, at: UnixMillis) {
        let mut kept = self.kept();
        let before = *self.0.last.borrow();
        let mut id = before;
        for fact in facts {
            id += 1;
            let entry = fact.entry(id, at);
            kept.shards += entry.shards.len();
            kept.entries.push_back(Arc::new(entry));
            while kept.entries.len() > ENTRIES_MAX || kept.shards > SHARDS_NAMED_MAX {
                let Some(oldest) = kept.entries.pop_front() else { break };
                kept.shards -= oldest.shards.len();
            }
        }
        if id > before {
            self.0.last.send_replace(id);
        }
    }

    /// The entries after `id`, oldest first. If this process has not used `id`, it comes from another process, and all
    /// entries are returned.
    #[must_use]
    pub fn since(&self, id: u64) -> Vec<Arc<TimelineEntry>> {
        let kept = self.kept();
        let known = (self.0.first..=*self.0.last.borrow()).contains(&id);
        let id = if known { id } else { 0 };
        kept.entries.iter().filter(|entry| entry.id > id).cloned().collect()
    }

    /// How many entries after `id` have been dropped.
    #[must_use]
    pub fn forgotten_since(&self, id: u64) -> u64 {
        let oldest = self.kept().entries.front().map_or(0, |entry| entry.id);
        let known = (self.0.first..=*self.0.last.borrow()).contains(&id);
        let seen = if known { id } else { self.0.first };
        oldest.saturating_sub(seen + 1)
    }

    /// The id of the last entry, as a value to watch.
    #[must_use]
    pub fn last(&self) -> watch::Receiver<u64> {
        self.0.last.subscribe()
    }

    fn kept(&self) -> MutexGuard<'_, KeptEntries> {
        self.0.kept.lock().unpoisoned()
    }
}
