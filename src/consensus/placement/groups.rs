//! Moves shards away from nodes that lack a required consumer group. Their events would wait there until Discord's
//! buffer overflows.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::load::Load;
use crate::state::{ShardMove, State};
use apolo_base::model::NodeId;

/// How long a node may lack a required group before its shards move. A restart of the bot takes less time.
pub const ABSENT_MAX: Duration = Duration::from_secs(30);

/// A node's consumer groups, by name.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeGroups {
    /// The groups that are connected.
    pub present: BTreeSet<String>,
    /// The required groups that are not, and for how long.
    pub absent: BTreeMap<String, Duration>,
}

/// The nodes that lack a group which one of `takers` has. They must get no shards.
pub(super) fn lacking(
    groups: &BTreeMap<NodeId, NodeGroups>,
    takers: &[NodeId],
) -> BTreeSet<NodeId> {
    let lacks = |own: &NodeGroups| homes(groups, takers, own).next().is_some();
    let lacking = groups.iter().filter(|(_, own)| !own.absent.is_empty() && lacks(own));
    lacking.map(|(node, _)| *node).collect()
}

/// Plans at most `room` moves from one node that has lacked a group for [`ABSENT_MAX`]. The nodes in `avoided` get
/// shards only if no other node has the group.
pub(super) fn moves(
    state: &State,
    groups: &BTreeMap<NodeId, NodeGroups>,
    takers: &[NodeId],
    avoided: &BTreeSet<NodeId>,
    room: usize,
) -> Vec<ShardMove> {
    let plan = |(node, own): (&NodeId, &NodeGroups)| {
        let (last, first): (Vec<_>, Vec<_>) =
            homes(groups, takers, own).partition(|home| avoided.contains(home));
        let homes = [first, last].into_iter().find(|homes| !homes.is_empty())?;
        let mut shards =
            state.owned_by(*node).filter(|(_, shard)| shard.handoff().is_none()).peekable();
        shards.peek()?;
        let mut load = Load::of(state, &homes);
        let moves = shards.take(room).map_while(|(id, shard)| {
            Some(ShardMove { shard: id, from: shard.epoch(), to: load.give()? })
        });
        Some(moves.collect())
    };
    let is_overdue = |own: &NodeGroups| own.absent.values().any(|span| *span >= ABSENT_MAX);
    groups.iter().filter(|(_, own)| is_overdue(own)).find_map(plan).unwrap_or_default()
}

/// Those of `takers` that lack no group themselves, and have each one that `own` lacks. A node that merely does not
/// require such a group would let its events pass.
fn homes(
    groups: &BTreeMap<NodeId, NodeGroups>,
    takers: &[NodeId],
    own: &NodeGroups,
) -> impl Iterator<Item = NodeId> {
    let suits = move |other: &NodeGroups| {
        other.absent.is_empty() && own.absent.keys().all(|group| other.present.contains(group))
    };
    takers.iter().copied().filter(move |node| groups.get(node).is_some_and(suits))
}
