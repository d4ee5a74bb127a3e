//! The planner: decides which node should own which shard, and which should run the bot (`copies`).
//!
//! These are pure functions of the state and of the leader's observations. Only the leader runs them, and proposes the
//! result. Replicas never plan, so the rules can change without making replicas differ.
//!
//! Promises:
//!
//! - Every shard without an owner gets one, as long as a node is present ([`assign`], [`on_loss`]).
//! - Nodes get equally many shards. A shard that is being handed off counts for its next owner.
//! - During a resharding, each set of shards is spread by itself.
//! - Healthy shards move rarely, and never back and forth (`handoffs`).
//! - A node that lacks a required consumer group hands its shards to nodes that have it, and gets no others (`groups`).
//! - So does a node that does not reach Discord's gateway while others do (`reach`).
//!
//! The number of shards that a node should run is not a limit. If a node has more, this is shown ([`over_target`]), but
//! no shard is left without an owner.

mod balance;
mod copies;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), expect(dead_code, reason = "other crates use only a part of it"))]
pub mod fixtures;
mod groups;
mod handoffs;
mod load;
mod reach;
#[cfg(test)]
mod tests;

pub use copies::{HostMemory, HostNews, plan_copies};
pub use groups::{ABSENT_MAX, NodeGroups};
pub use handoffs::{COOL_DOWN, HANDOFFS_MAX, LeaderObservations, STUCK_AFTER, handoffs, troubled};
pub use reach::GatewayReach;

use std::collections::BTreeSet;

use crate::state::{NodeRecord, Shard, ShardMove, State};
use apolo_base::model::{Epoch, NodeId, ShardId};

use load::Load;

/// The most moves in one plan. Each takes at most 29 bytes, so they fill half of a log entry; the entry of a lost node
/// also contains reports. The rest is planned with the next state.
pub const MOVES_MAX: usize = 2_048;

/// The moves that give an owner to every shard that has none. Nodes get equally many shards.
#[must_use]
pub fn assign(state: &State) -> Vec<ShardMove> {
    let mut moves = assign_set(state);
    moves.extend(state.of_side_set().iter().flat_map(assign_set));
    moves.truncate(MOVES_MAX);
    moves
}

fn assign_set(state: &State) -> Vec<ShardMove> {
    let load = Load::of(state, &homes(state, None));
    let orphans = state.shards().iter().filter(|(_, shard)| shard.assignment().is_none());
    spread(orphans.map(|(id, _)| (*id, None)), load)
}

/// The members that have not started yet, as long as no shard has ever had an owner. The first shards of a new cluster
/// wait for these nodes, or the first node to start would get all of them. Empty in a cluster that has run before.
#[must_use]
pub fn missing_at_first(
    state: &State,
    members: impl IntoIterator<Item = NodeId>,
) -> BTreeSet<NodeId> {
    let never_owned = |shard: &Shard| *shard == Shard::default();
    if state.shards().is_empty() || !state.shards().values().all(never_owned) {
        return BTreeSet::new();
    }
    members.into_iter().filter(|member| !state.nodes().contains_key(member)).collect()
}

/// Where the shards of `lost` go when its loss is committed. A shard without a move has no owner then.
#[must_use]
pub fn on_loss(state: &State, lost: NodeId) -> Vec<ShardMove> {
    let mut moves = on_loss_in_set(state, lost);
    moves.extend(state.of_side_set().iter().flat_map(|side| on_loss_in_set(side, lost)));
    moves.truncate(MOVES_MAX);
    moves
}

fn on_loss_in_set(state: &State, lost: NodeId) -> Vec<ShardMove> {
    let mut load = Load::of(state, &homes(state, Some(lost)));
    for (_, shard) in state.owned_by(lost) {
        // The shard gets a new owner from this plan, even if it was being handed off to another one.
        if let Some(to) = shard.handoff() {
            load.take_from(to);
        }
    }
    spread(state.owned_by(lost).map(|(id, shard)| (id, shard.epoch())), load)
}

/// Gives each of these shards to the node that has the fewest shards at that point. Of equal nodes, the one with the
/// lower id is first.
///
/// Each node gets neighbouring shards. A bot shard has every n-th shard, so its events come from all nodes about evenly.
fn spread(
    shards: impl Iterator<Item = (ShardId, Option<Epoch>)>,
    mut load: Load,
) -> Vec<ShardMove> {
    let shards: Vec<_> = shards.take(MOVES_MAX).collect();
    let mut homes: Vec<_> = shards.iter().map_while(|_| load.give()).collect();
    homes.sort_unstable();
    let moves = shards.into_iter().zip(homes);
    moves.map(|((shard, from), to)| ShardMove { shard, from, to }).collect()
}

/// The nodes that own more shards than `soft_target`, and how many they own.
#[must_use]
pub fn over_target(state: &State, soft_target: u32) -> Vec<(NodeId, usize)> {
    let owned = load::owned(state);
    let target = usize::try_from(soft_target).unwrap_or(usize::MAX);
    owned.into_iter().filter(|(_, shards)| *shards > target).collect()
}

/// The nodes that can take shards without an owner. Nodes that an operator is draining are used only if there are no
/// others.
fn homes(state: &State, lost: Option<NodeId>) -> Vec<NodeId> {
    let but_lost = |suits: fn(&NodeRecord) -> bool| {
        let mut nodes = nodes(state, suits);
        nodes.retain(|node| Some(*node) != lost);
        nodes
    };
    let takers = but_lost(NodeRecord::takes_shards);
    if takers.is_empty() { but_lost(NodeRecord::takes_orphans) } else { takers }
}

/// The nodes for which `suits` returns true.
fn nodes(state: &State, suits: fn(&NodeRecord) -> bool) -> Vec<NodeId> {
    state.nodes().iter().filter(|(_, node)| suits(node)).map(|(id, _)| *id).collect()
}
