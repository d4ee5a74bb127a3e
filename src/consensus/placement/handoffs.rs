//! Decides which shards are handed off to another node: those of nodes that are being drained or don't reach Discord,
//! those that their node can't connect, those of nodes that lack a consumer group, and those of nodes with too many. They
//! are planned in this order, and each shard for one reason only.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    GatewayReach, MOVES_MAX, NodeGroups, balance::balance, groups, load::Load, nodes, reach,
};
use crate::state::{Drain, NodeRecord, Shard, ShardMove, State};
use apolo_base::model::{NodeId, ShardId, ShardStatus};

/// How many handoffs may be in progress before no others are started, except for drains. Each interrupts a shard until
/// it has resumed.
pub const HANDOFFS_MAX: usize = 64;

/// How long after the last handoffs the shards are balanced again. In a rolling update, nodes restart one by one, and
/// the shards of the next one fill the last one. Balancing earlier would move shards twice.
pub const COOL_DOWN: Duration = Duration::from_secs(30);

/// How long a shard must have been without a connection before it is moved. By then, its node has failed to reconnect
/// it several times, and another node may do better.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);

/// What the leader has observed and the log does not contain.
#[derive(Clone, Debug, Default)]
pub struct LeaderObservations {
    /// The time since handoffs were last planned, for any reason, or since this node became the leader.
    pub since_handoffs: Duration,
    /// How long each shard has had no connection with its present epoch. Shards that wait to identify are not included,
    /// because they would wait as long on any node.
    pub disconnected: BTreeMap<ShardId, Duration>,
    /// The nodes that were [`troubled`] recently. They get no healthy shards, which might lose their connection there.
    pub avoid: BTreeSet<NodeId>,
    /// The consumer groups of the nodes that have reported them.
    pub groups: BTreeMap<NodeId, NodeGroups>,
    /// Which nodes reach Discord's gateway.
    pub reach: GatewayReach,
}

/// The nodes that can't connect one of their shards, while most shards of other nodes are connected.
#[must_use]
pub fn troubled(state: &State, seen: &LeaderObservations) -> BTreeSet<NodeId> {
    stuck(state, seen).into_iter().map(|(_, node)| node).collect()
}

/// The handoffs that should begin now. Each goes to a node that accepts shards.
#[must_use]
pub fn handoffs(state: &State, seen: &LeaderObservations) -> Vec<ShardMove> {
    let mut takers = nodes(state, NodeRecord::takes_shards);
    let under_way = state.shards().values().filter(|shard| shard.handoff().is_some()).count();

    let lacking = groups::lacking(&seen.groups, &takers);
    let avoid = &(&seen.avoid | &lacking) | &seen.reach.lost;
    let mut moves = drains(state, &avoid, &takers);
    let side = state.of_side_set();
    moves.extend(side.iter().flat_map(|side| drains(side, &avoid, &takers)));
    takers.retain(|node| !lacking.contains(node) && !seen.reach.lost.contains(node));
    let rescue = |set: &State| reach::moves(set, &seen.reach, &takers, &avoid);
    moves.extend(rescue(state));
    moves.extend(side.iter().flat_map(rescue));
    moves.truncate(MOVES_MAX);
    let mut stuck = stuck(state, seen);
    stuck.retain(|(_, node)| !seen.reach.lost.contains(node) || moves.is_empty());
    let troubled = stuck.iter().map(|(_, node)| *node);
    let avoided: BTreeSet<NodeId> = avoid.into_iter().chain(troubled).collect();
    let sound: Vec<NodeId> =
        takers.iter().copied().filter(|node| !avoided.contains(node)).collect();
    let room = HANDOFFS_MAX.saturating_sub(under_way + moves.len());
    let mut load = Load::of(state, &sound);
    for step in &moves {
        load.give_to(step.to);
    }
    let elsewhere = stuck.into_iter().take(room).map_while(|(id, _)| {
        let from = state.shards().get(&id)?.epoch();
        Some(ShardMove { shard: id, from, to: load.give()? })
    });
    moves.extend(elsewhere);
    if moves.is_empty() {
        moves = groups::moves(state, &seen.groups, &takers, &avoided, room);
    }
    if moves.is_empty() && seen.since_handoffs >= COOL_DOWN && !process_is_starting(state) {
        moves = balance(state, load, room);
    }
    moves
}

/// Whether a process of the bot has a claim, but is not ready yet. A handoff would wait for it, and so would the shard's
/// commands. In a deploy, the old process would get no events of a shard that has moved, also just after the new one's end.
fn process_is_starting(state: &State) -> bool {
    state.claims().granted().any(|claim| !claim.is_resumable)
}

/// Moves all shards of nodes that are being drained. If no other node accepts shards, they stay.
fn drains(state: &State, avoid: &BTreeSet<NodeId>, takers: &[NodeId]) -> Vec<ShardMove> {
    let sound: Vec<NodeId> = takers.iter().copied().filter(|node| !avoid.contains(node)).collect();
    let mut load = Load::of(state, if sound.is_empty() { takers } else { &sound });
    let emptied =
        |node: &NodeId| state.nodes().get(node).is_some_and(|node| node.drain != Drain::No);
    let shards = state.shards().iter().filter(|(_, shard)| {
        shard.handoff().is_none()
            && shard.assignment().is_some_and(|assigned| emptied(&assigned.node))
    });
    let moves = shards.map_while(|(id, shard)| {
        Some(ShardMove { shard: *id, from: shard.epoch(), to: load.give()? })
    });
    moves.take(MOVES_MAX).collect()
}

/// The shards that their nodes can't connect, and these nodes. Returns none if the fault is probably Discord's: if most
/// shards of other nodes are not connected either, or if a fatal close code has halted all of them.
fn stuck(state: &State, seen: &LeaderObservations) -> Vec<(ShardId, NodeId)> {
    if state.ledger().halted().is_some() {
        return Vec::new();
    }
    let is_ready = |shard: &Shard| shard.health().status == ShardStatus::Ready;
    let mut counts: BTreeMap<NodeId, [usize; 2]> = BTreeMap::new();
    let mut all = [0, 0];
    for shard in state.shards().values() {
        if let Some(assigned) = shard.assignment() {
            let of_node = counts.entry(assigned.node).or_default();
            for counted in [of_node, &mut all] {
                counted[0] += 1;
                counted[1] += usize::from(is_ready(shard));
            }
        }
    }
    let others_are_connected = |node: &NodeId| {
        let [owned, ready] = counts.get(node).copied().unwrap_or_default();
        all[0] > owned && (all[1] - ready) * 2 >= all[0] - owned
    };
    let overdue = seen.disconnected.iter().filter(|(_, span)| **span >= STUCK_AFTER);
    let stuck = overdue.filter_map(|(id, _)| {
        let shard = state.shards().get(id)?;
        let owner = shard.assignment()?.node;
        let takes = state.nodes().get(&owner).is_some_and(NodeRecord::takes_shards);
        let stays = takes && shard.handoff().is_none() && !is_ready(shard);
        (stays && others_are_connected(&owner)).then_some((*id, owner))
    });
    stuck.collect()
}
