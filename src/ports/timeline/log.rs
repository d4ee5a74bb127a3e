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

/// The latest entries. Clones share them.
#[derive(Clone, Debug)]
pub struct Timeline(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    kept: Mutex<KeptEntries>,
    last: watch::Sender<u64>,
    /// The start time of this process. Every id is higher, except those of restored entries.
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
            kept.add(Arc::new(fact.entry(id, at)));
        }
        if id > before {
            self.0.last.send_replace(id);
        }
    }

    /// Puts the entries of an earlier process before those of this one. They keep their ids, unless the clock has gone
    /// back since, as on a machine without a battery.
    pub fn restore(&self, earlier: Vec<TimelineEntry>) {
        let ahead =
            earlier.iter().map(|entry| entry.id.saturating_sub(self.0.first)).max().unwrap_or(0);
        let earlier = earlier
            .into_iter()
            .map(|entry| TimelineEntry { id: entry.id.saturating_sub(ahead), ..entry });
        let mut kept = self.kept();
        let own = std::mem::take(&mut *kept).entries;
        earlier.map(Arc::new).chain(own).for_each(|entry| kept.add(entry));
    }

    /// All entries, oldest first.
    #[must_use]
    pub fn entries(&self) -> Vec<Arc<TimelineEntry>> {
        self.since(0)
    }

    /// The id after which the entries of this process begin.
    #[must_use]
    pub fn first_id(&self) -> u64 {
        self.0.first
    }

    /// The entries after `id`, oldest first. If this process has not come to `id`, it is from another node, and all
    /// entries are returned.
    #[must_use]
    pub fn since(&self, id: u64) -> Vec<Arc<TimelineEntry>> {
        let kept = self.kept();
        let id = if id <= *self.0.last.borrow() { id } else { 0 };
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

impl KeptEntries {
    fn add(&mut self, entry: Arc<TimelineEntry>) {
        self.shards += entry.shards.len();
        self.entries.push_back(entry);
        while self.entries.len() > ENTRIES_MAX || self.shards > SHARDS_NAMED_MAX {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.shards -= oldest.shards.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_entries_come_first_and_a_reader_gets_each_once_even_if_the_clock_went_back() {
        for (started, expected) in [(500, [101, 102, 501]), (50, [49, 50, 51])] {
            let timeline = Timeline::new(UnixMillis(started));
            timeline.push([Fact::of_the_bot(true)], UnixMillis(0));

            timeline.restore(
                [101, 102].map(|id| Fact::of_the_bot(false).entry(id, UnixMillis(0))).to_vec(),
            );

            let ids = |after| Vec::from_iter(timeline.since(after).iter().map(|entry| entry.id));
            assert_eq!((ids(0), ids(expected[1])), (expected.to_vec(), vec![expected[2]]));
            assert_eq!(timeline.forgotten_since(0), 0);
        }
    }
}
