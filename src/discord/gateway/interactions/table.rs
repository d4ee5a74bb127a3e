//! The stages of recent interactions. Tables that have merged each other's rows are equal, in whatever order. Pure.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::gateway::clock::BELOW_TIME;
use apolo_base::model::whole_millis;

/// How many interactions of each second are followed. These are the lowest ids, so all nodes choose the same ones.
const PER_SECOND_MAX: usize = 50;

/// The most interactions in a table: the window's, and as many again from a replay.
const ENTRIES_MAX: usize = 8_192;

/// The most rows in one message, which then has about 30 kB.
const ROWS_MAX: usize = 512;

/// How long Discord accepts the first answer.
const ANSWERABLE_MS: u32 = 3_000;

/// After this time, an interaction is judged: 3 s for the answer, and as long to hear of it from another node.
const SETTLED_AFTER: Duration = Duration::from_secs(6);

/// For how long it counts after that.
const WINDOW: Duration = Duration::from_secs(60);

/// A point on an interaction's way.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum InteractionStage {
    /// A shard has read it from Discord.
    Received,
    /// The cluster's gateway has written it to a process.
    Written,
    /// The bot's callback has reached a node.
    Answered,
    /// Discord has accepted the callback.
    Accepted,
}

/// The age in milliseconds at which an interaction first reached each stage.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct StageAges(pub [Option<u32>; 4]);

impl StageAges {
    pub const fn at(self, stage: InteractionStage) -> Option<u32> {
        self.0[stage as usize]
    }

    pub(super) const fn with(mut self, stage: InteractionStage, age_ms: u32) -> Self {
        self.0[stage as usize] = Some(age_ms);
        self
    }

    fn earliest(self, other: Self) -> Self {
        Self(std::array::from_fn(|nth| self.0[nth].into_iter().chain(other.0[nth]).min()))
    }
}

/// An interaction as nodes tell each other of it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct InteractionRow {
    id: u64,
    ages: StageAges,
    /// For how long it has been known.
    known_ms: u64,
}

#[derive(Debug, Default)]
pub struct InteractionTable {
    entries: BTreeMap<u64, TableEntry>,
    /// Counts the changes.
    revision: u64,
}

#[derive(Debug)]
struct TableEntry {
    ages: StageAges,
    known_since: Instant,
    revision: u64,
}

impl InteractionTable {
    pub(super) fn merge(&mut self, id: u64, ages: StageAges, known_since: Instant) {
        self.revision += 1;
        if let Some(entry) = self.entries.get_mut(&id) {
            let merged = entry.ages.earliest(ages);
            if merged != entry.ages {
                entry.ages = merged;
                entry.revision = self.revision;
            }
        } else if self.entries.len() < ENTRIES_MAX {
            self.entries.insert(id, TableEntry { ages, known_since, revision: self.revision });
            let second = 1_000 << BELOW_TIME;
            let first = id - id % second;
            let mut same_second = self.entries.range(first..=first.saturating_add(second - 1));
            if let Some((&surplus, _)) = same_second.nth(PER_SECOND_MAX) {
                self.entries.remove(&surplus);
            }
        }
    }

    /// The first rows that have changed after `revision`, and the revision to continue from.
    pub fn rows_after(&self, revision: u64, now: Instant) -> (Vec<InteractionRow>, u64) {
        let mut changed: Vec<_> =
            self.entries.iter().filter(|(_, entry)| entry.revision > revision).collect();
        changed.sort_unstable_by_key(|(_, entry)| entry.revision);
        changed.truncate(ROWS_MAX);
        let last = changed.last().map_or(revision, |(_, entry)| entry.revision);
        let rows = changed.into_iter().map(|(id, entry)| InteractionRow {
            id: *id,
            ages: entry.ages,
            known_ms: whole_millis(now.duration_since(entry.known_since)),
        });
        (rows.collect(), last)
    }

    /// Merges the rows of another node, which was asked at `asked`.
    pub fn take_rows(&mut self, rows: &[InteractionRow], asked: Instant) {
        for row in rows {
            let known = Duration::from_millis(row.known_ms);
            // An older one may have expired here already, and would count twice.
            if known < WINDOW
                && let Some(since) = asked.checked_sub(known)
            {
                self.merge(row.id, row.ages, since);
            }
        }
    }

    /// Removes and returns the interactions that have left the window.
    pub fn expire(&mut self, now: Instant) -> Vec<StageAges> {
        let mut expired = Vec::new();
        self.entries.retain(|_, entry| {
            let stays = now.duration_since(entry.known_since) < SETTLED_AFTER + WINDOW;
            if !stays {
                expired.push(entry.ages);
            }
            stays
        });
        expired
    }

    /// The interactions whose time for an answer is over.
    pub fn settled(&self, now: Instant) -> Vec<StageAges> {
        let is_settled =
            |entry: &&TableEntry| now.duration_since(entry.known_since) >= SETTLED_AFTER;
        self.entries.values().filter(is_settled).map(|entry| entry.ages).collect()
    }

    /// How far this interaction has come. `None` unless it is followed.
    pub fn stages(&self, id: u64) -> Option<StageAges> {
        self.entries.get(&id).map(|entry| entry.ages)
    }

    /// Whether the bot is known to have answered this interaction in time.
    pub fn is_answered(&self, id: u64) -> bool {
        self.entries.get(&id).is_some_and(|TableEntry { ages, .. }| {
            ages.at(InteractionStage::Accepted).is_some()
                || ages.at(InteractionStage::Answered).is_some_and(|age| age < ANSWERABLE_MS)
        })
    }

    /// Forgets all interactions.
    pub fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::InteractionStage::{Answered, Received};
    use super::*;

    fn table(
        ids: impl Iterator<Item = u64>,
        stage: InteractionStage,
        now: Instant,
    ) -> InteractionTable {
        let mut table = InteractionTable::default();
        ids.for_each(|id| table.merge(id, StageAges::default().with(stage, 7), now));
        table
    }

    fn copy(from: &InteractionTable, to: &mut InteractionTable, now: Instant) -> u64 {
        let mut revision = 0;
        loop {
            let (rows, next) = from.rows_after(revision, now);
            if rows.is_empty() {
                return revision;
            }
            to.take_rows(&rows, now);
            revision = next;
        }
    }

    #[test]
    fn under_a_flood_all_nodes_follow_the_same_interactions() {
        let now = Instant::now();
        let ids = || (0..12_000_u32).map(|ms| u64::from(ms) << BELOW_TIME);
        let owners = [0, 1].map(|nth| table(ids().skip(nth).step_by(2), Received, now));
        let mut entry = table(ids().rev(), Answered, now);

        for owner in &owners {
            copy(owner, &mut entry, now);
        }

        let whole = StageAges([Some(7), None, Some(7), None]);
        assert_eq!(entry.settled(now + SETTLED_AFTER), [whole; 12 * PER_SECOND_MAX]);
    }

    #[test]
    fn a_row_that_comes_back_counts_once_and_is_not_sent_again() {
        let now = Instant::now();
        let mut one = table(1..2, Received, now);
        let mut other = InteractionTable::default();

        let revision = copy(&one, &mut other, now);
        copy(&other, &mut one, now);

        assert_eq!(one.rows_after(revision, now).0, []);
        assert_eq!(one.settled(now), [], "it can still be answered");
        assert_eq!(one.expire(now + SETTLED_AFTER + WINDOW).len(), 1);
        assert!(one.entries.is_empty());
    }

    #[test]
    fn ids_of_any_time_take_bounded_memory() {
        let ids = (0..10_000).map(|nth| u64::MAX - (nth << 40));

        assert_eq!(table(ids, Answered, Instant::now()).entries.len(), ENTRIES_MAX);
    }
}
