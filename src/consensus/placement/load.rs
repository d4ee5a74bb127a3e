//! The number of shards of each node, sorted, so that planning one move takes O(log nodes).

use std::collections::{BTreeMap, BTreeSet};

use crate::state::{Shard, State};
use apolo_base::model::NodeId;

/// The number of shards of each node, and the nodes sorted by it.
pub(super) struct Load {
    counts: BTreeMap<NodeId, usize>,
    sorted: BTreeSet<(usize, NodeId)>,
}

impl Load {
    /// Counts the shards that `nodes` will have once all present handoffs are done.
    pub(super) fn of(state: &State, nodes: &[NodeId]) -> Self {
        let mut counts: BTreeMap<NodeId, usize> = nodes.iter().map(|node| (*node, 0)).collect();
        for shard in state.shards().values() {
            if let Some(count) = next_owner(shard).and_then(|node| counts.get_mut(&node)) {
                *count += 1;
            }
        }
        let sorted = counts.iter().map(|(node, count)| (*count, *node)).collect();
        Self { counts, sorted }
    }

    /// Adds a shard to the node with the fewest, and returns that node. Of equal nodes, the lower id is first.
    pub(super) fn give(&mut self) -> Option<NodeId> {
        let (_, node) = *self.sorted.first()?;
        self.change(node, 1);
        Some(node)
    }

    /// Adds a shard to `node`, if it is included.
    pub(super) fn give_to(&mut self, node: NodeId) {
        self.change(node, 1);
    }

    /// Removes a shard from `node`, if it is included.
    pub(super) fn take_from(&mut self, node: NodeId) {
        self.change(node, -1);
    }

    /// Excludes `node` from the plan.
    pub(super) fn leave_out(&mut self, node: NodeId) {
        if let Some(count) = self.counts.remove(&node) {
            self.sorted.remove(&(count, node));
        }
    }

    /// The node with the fewest shards, and the one with the most.
    pub(super) fn ends(&self) -> Option<[(usize, NodeId); 2]> {
        Some([*self.sorted.first()?, *self.sorted.last()?])
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.counts.keys().copied()
    }

    pub(super) fn has(&self, node: NodeId) -> bool {
        self.counts.contains_key(&node)
    }

    fn change(&mut self, node: NodeId, by: isize) {
        if let Some(count) = self.counts.get_mut(&node) {
            self.sorted.remove(&(*count, node));
            *count = count.saturating_add_signed(by);
            self.sorted.insert((*count, node));
        }
    }
}

/// The node that owns the shard once its handoff, if there is one, is done.
pub(super) fn next_owner(shard: &Shard) -> Option<NodeId> {
    shard.handoff().or_else(|| shard.assignment().map(|assigned| assigned.node))
}

/// How many shards each node owns.
pub(super) fn owned(state: &State) -> BTreeMap<NodeId, usize> {
    let mut owned = BTreeMap::new();
    for assigned in state.shards().values().filter_map(Shard::assignment) {
        *owned.entry(assigned.node).or_insert(0) += 1;
    }
    owned
}
