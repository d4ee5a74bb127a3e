//! The consumers of a group, and the shards that each of them gets.

use std::collections::{BTreeMap, BTreeSet};

use tokio_util::sync::CancellationToken;

use super::pool::{ConsumerId, Handed};
use apolo_base::model::ShardId;

/// The types of events that a consumer wants.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum WantedEvents {
    All,
    Named(BTreeSet<Box<str>>),
}

#[derive(Debug)]
pub(crate) struct GroupMembers {
    /// The events that all consumers of the group want. They must want the same ones, because a shard can move from one
    /// consumer to another.
    pub(crate) wanted: WantedEvents,
    pub(crate) consumers: BTreeSet<ConsumerId>,
    /// The consumer that gets each shard's events.
    pub(crate) shards: BTreeMap<ShardId, RoutedShard>,
    /// Counts how often a shard was given to a consumer.
    turns: u64,
    /// Events that wait for a consumer to connect, by number.
    pub(crate) waiting: BTreeMap<u64, Handed>,
    /// The number of events that the group's consumers have missed.
    pub(crate) missed: u64,
}

/// A shard whose events go to one consumer.
#[derive(Debug)]
pub(crate) struct RoutedShard {
    pub(crate) holder: ConsumerId,
    /// Changes each time the shard is given to a consumer.
    pub(crate) turn: u64,
    /// Cancelled when the shard no longer runs on this node.
    over: CancellationToken,
}

/// Shards that were moved to another consumer of the group.
#[derive(Debug, Default, Eq, PartialEq)]
pub(crate) struct MovedShards {
    pub(crate) shards: Vec<ShardId>,
    /// The consumers that had them before.
    pub(crate) from: BTreeMap<ConsumerId, Vec<ShardId>>,
}

impl WantedEvents {
    pub(crate) fn wants(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Named(names) => names.contains(name),
        }
    }
}

impl GroupMembers {
    pub(crate) fn of(wanted: WantedEvents) -> Self {
        Self {
            wanted,
            consumers: BTreeSet::new(),
            shards: BTreeMap::new(),
            turns: 0,
            waiting: BTreeMap::new(),
            missed: 0,
        }
    }

    /// The consumer that gets a shard's events: the one that had them before, or else the one with the fewest shards.
    /// `None` if the group has no consumer.
    pub(crate) fn holder(
        &mut self,
        shard: ShardId,
        over: &CancellationToken,
    ) -> Option<(ConsumerId, u64)> {
        if let Some(routed) = self.shards.get_mut(&shard) {
            routed.over = over.clone();
            return Some((routed.holder, routed.turn));
        }
        self.forget_the_gone();
        let holder = self.loads().into_iter().min_by_key(|(id, load)| (*load, *id))?.0;
        self.turns += 1;
        let turn = self.turns;
        self.shards.insert(shard, RoutedShard { holder, turn, over: over.clone() });
        Some((holder, turn))
    }

    /// Moves shards to a new consumer until their number is even. Moves no more than necessary.
    pub(crate) fn balance(&mut self, newcomer: ConsumerId) -> MovedShards {
        self.forget_the_gone();
        let mut moved = MovedShards::default();
        loop {
            let loads = self.loads();
            let Some((most, high)) = loads.iter().max_by_key(|(_, load)| **load) else { break };
            if high - loads.get(&newcomer).unwrap_or(high) <= 1 {
                break;
            }
            let routed = self.shards.iter_mut().find(|(_, routed)| routed.holder == *most);
            let (shard, routed) = routed.expect("it holds the most");
            self.turns += 1;
            routed.holder = newcomer;
            routed.turn = self.turns;
            moved.shards.push(*shard);
            moved.from.entry(*most).or_default().push(*shard);
        }
        moved
    }

    fn forget_the_gone(&mut self) {
        self.shards.retain(|_, routed| !routed.over.is_cancelled());
    }

    fn loads(&self) -> BTreeMap<ConsumerId, usize> {
        let mut loads: BTreeMap<_, _> = self.consumers.iter().map(|id| (*id, 0)).collect();
        for routed in self.shards.values() {
            *loads.entry(routed.holder).or_default() += 1;
        }
        loads
    }
}
