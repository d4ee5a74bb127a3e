//! A bot that records which events it gets, and counts them by type and by shard.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    sync::{Arc, Mutex},
};

use twilight_model::gateway::event::DispatchEvent;

use apolo_base::model::{Sequence, SessionNumber, ShardId, Unpoisoned as _};
use apolo_consensus::state::State;
use apolo_discord::gateway::EventTypeFlags;
use apolo_shards::bot::{Bot, Context, Event, HandlerResult, LostRange, Notice};

/// The recorder. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub(super) struct Recorder(Arc<Mutex<RecordedCounts>>);

/// Counts of the events that the bot has received.
#[derive(Clone, Debug, Default)]
pub(super) struct RecordedCounts {
    /// The number of events by type.
    pub(super) by_type: BTreeMap<String, u64>,
    /// The number of events by shard.
    pub(super) by_shard: BTreeMap<ShardId, u64>,
    /// The sequence numbers of the events, by session.
    pub(super) got: BTreeMap<(ShardId, SessionNumber), Sequences>,
    /// The sessions that began, by Discord's id.
    pub(super) sessions: BTreeMap<String, SessionNumber>,
    /// The number of events that were marked as redelivered.
    pub(super) redelivered: u64,
    /// The sessions that Discord has ended.
    pub(super) lost: Vec<(ShardId, LostRange)>,
}

impl RecordedCounts {
    /// Adds the events that the shards of a resharding skip, because the old shards have delivered them.
    pub(super) fn with_skipped(mut self, state: &State) -> Self {
        for (id, shard) in state.shards() {
            let Some((session, skipped)) = shard.session().zip(state.skipped_by(*id)) else {
                continue;
            };
            self.sessions.insert(session.id.0.clone(), session.number);
            let got = self.got.entry((*id, session.number)).or_default();
            (1..=skipped.last().0)
                .filter(|sequence| skipped.contains(Sequence(*sequence)))
                .for_each(|sequence| got.insert(sequence));
        }
        self
    }

    /// The number of events of all shards.
    pub(super) fn events(&self) -> u64 {
        self.by_shard.values().sum()
    }
}

impl Recorder {
    /// A copy of all counts.
    pub(super) fn counts(&self) -> RecordedCounts {
        self.0.lock().unpoisoned().clone()
    }

    /// The number of events by shard.
    pub(super) fn by_shard(&self) -> BTreeMap<ShardId, u64> {
        self.0.lock().unpoisoned().by_shard.clone()
    }
}

impl Bot for Recorder {
    async fn event(&self, context: Context, event: Event) -> HandlerResult {
        let mut counts = self.0.lock().unpoisoned();
        if let Some(DispatchEvent::Ready(ready)) = event.typed() {
            counts.sessions.insert(ready.session_id.clone(), context.session());
        }
        match counts.by_type.get_mut(event.name()) {
            Some(count) => *count += 1,
            None => drop(counts.by_type.insert(event.name().to_owned(), 1)),
        }
        *counts.by_shard.entry(context.shard()).or_default() += 1;
        counts.redelivered += u64::from(context.redelivered());
        let session = (context.shard(), context.session());
        counts.got.entry(session).or_default().insert(context.sequence().0);
        Ok(())
    }

    async fn notice(&self, context: Context, notice: Notice) {
        if let Notice::SessionLost(range) = notice {
            let mut counts = self.0.lock().unpoisoned();
            counts.lost.push((context.shard(), range));
        }
    }

    fn events(&self) -> EventTypeFlags {
        EventTypeFlags::all()
    }
}

/// A set of sequence numbers, stored as ranges. The numbers arrive nearly in order, so there are few ranges.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Sequences(Vec<RangeInclusive<u64>>);

impl Sequences {
    /// Adds a number.
    pub(super) fn insert(&mut self, sequence: u64) {
        let at = self.0.partition_point(|range| *range.end() < sequence);
        if self.0.get(at).is_some_and(|range| range.contains(&sequence)) {
            return;
        }
        let joins_next = self.0.get(at).is_some_and(|range| *range.start() == sequence + 1);
        let joins_last = at > 0 && *self.0[at - 1].end() + 1 == sequence;
        match (joins_last, joins_next) {
            (true, true) => {
                self.0[at - 1] = *self.0[at - 1].start()..=*self.0[at].end();
                self.0.remove(at);
            }
            (true, false) => self.0[at - 1] = *self.0[at - 1].start()..=sequence,
            (false, true) => self.0[at] = sequence..=*self.0[at].end(),
            (false, false) => self.0.insert(at, sequence..=sequence),
        }
    }

    /// How many numbers of the range `wanted` are missing.
    pub(super) fn missing(&self, wanted: &RangeInclusive<u64>) -> u64 {
        let length = |range: RangeInclusive<u64>| (range.end() + 1).saturating_sub(*range.start());
        let there: u64 = self
            .0
            .iter()
            .map(|range| {
                let start = *range.start().max(wanted.start());
                length(start..=*range.end().min(wanted.end()))
            })
            .sum();
        length(wanted.clone()) - there
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sequences_are_a_set(inserted in proptest::collection::vec(0_u64..30, 0..60)) {
            let mut sequences = Sequences::default();
            let mut set = std::collections::BTreeSet::new();
            for sequence in inserted {
                sequences.insert(sequence);
                set.insert(sequence);
            }
            let missing = (5..=20).filter(|sequence| !set.contains(sequence)).count() as u64;

            prop_assert_eq!(sequences.missing(&(5..=20)), missing);
            prop_assert!(sequences.0.windows(2).all(|pair| pair[0].end() + 1 < *pair[1].start()));
        }
    }
}
