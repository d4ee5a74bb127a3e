//! Moves shards away from nodes that do not reach Discord's gateway, to nodes that are known to reach it.

use std::collections::BTreeSet;

use super::load::Load;
use crate::state::{Drain, ShardMove, State};
use apolo_base::model::NodeId;

/// Which nodes reach Discord's gateway. Of a node that is in neither set, this is not known.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct GatewayReach {
    /// The nodes that get no answer from it.
    pub lost: BTreeSet<NodeId>,
    /// The nodes that have just got one.
    pub confirmed: BTreeSet<NodeId>,
    /// The lost nodes whose shards can't wait. The confirmed ones have then got their answers since these were lost.
    pub urgent: BTreeSet<NodeId>,
}

/// Moves all shards of the lost nodes at once, because they are silent anyway. Those of a node that is being drained
/// move already. The `takers` in `avoid` get shards only if no other one is confirmed.
pub(super) fn moves(
    state: &State,
    reach: &GatewayReach,
    takers: &[NodeId],
    avoid: &BTreeSet<NodeId>,
) -> Vec<ShardMove> {
    if reach.lost.is_empty() {
        return Vec::new();
    }
    let homes = takers.iter().copied().filter(|node| reach.confirmed.contains(node));
    let (last, first): (Vec<_>, Vec<_>) = homes.partition(|node| avoid.contains(node));
    let mut load = Load::of(state, if first.is_empty() { &last } else { &first });
    let stays =
        |node: &&NodeId| state.nodes().get(node).is_some_and(|node| node.drain == Drain::No);
    let shards = reach.lost.iter().filter(stays).flat_map(|node| state.owned_by(*node));
    shards
        .filter(|(_, shard)| shard.handoff().is_none())
        .map_while(|(id, shard)| {
            Some(ShardMove { shard: id, from: shard.epoch(), to: load.give()? })
        })
        .collect()
}
