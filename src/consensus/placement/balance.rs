//! Moves healthy shards from nodes that have too many. The number of shards comes first; only when that is even does
//! the number of guilds count.

use std::collections::{BTreeMap, BTreeSet};

use super::load::{Load, next_owner};
use crate::state::{Shard, ShardMove, State};
use apolo_base::model::{Epoch, NodeId, ShardId, ShardStatus};

/// How far a node's guilds may be from its fair share, in percent, before shards are moved. A smaller difference is not
/// worth a RESUME.
const WEIGHT_OFF_MAX_PERCENT: i128 = 5;

/// How much a step must improve the distribution, in percent of a node's average. Without this, shards that can't be
/// distributed any better would move each time a guild comes or goes.
const WEIGHT_STEP_MIN_PERCENT: i128 = 1;

/// A shard that may be moved.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Candidate {
    shard: ShardId,
    epoch: Option<Epoch>,
    guilds: i128,
}

impl Candidate {
    fn new(id: ShardId, shard: &Shard) -> Self {
        Self { shard: id, epoch: shard.epoch(), guilds: guilds(shard) }
    }

    const fn to(self, to: NodeId) -> ShardMove {
        ShardMove { shard: self.shard, from: self.epoch, to }
    }
}

/// Plans at most `room` moves that make the nodes of `load` more even. Returns none if they are even.
pub(super) fn balance(state: &State, mut load: Load, room: usize) -> Vec<ShardMove> {
    let Some([(fewest, _), (most, _)]) = load.ends() else {
        return Vec::new();
    };
    if most - fewest <= 1 { weights(state, &load, room) } else { counts(state, &mut load, room) }
}

/// Moves shards from the node with the most to the one with the fewest, until no two nodes differ by more than one.
fn counts(state: &State, load: &mut Load, room: usize) -> Vec<ShardMove> {
    let average = average_guilds(state);
    let mut movable: BTreeMap<NodeId, Vec<(bool, i128, Candidate)>> = BTreeMap::new();
    for (id, shard) in state.shards() {
        if let Some(node) = movable_from(state, *id, load) {
            // Connected shards move first, because a shard that waits to identify would lose its turn. Among them,
            // shards of average size come first, because that leaves the guilds evenly distributed.
            let off = (guilds(shard) - average).abs();
            let suits = (!is_ready(shard), off, Candidate::new(*id, shard));
            movable.entry(node).or_default().push(suits);
        }
    }
    for shards in movable.values_mut() {
        shards.sort_unstable_by(|one, other| other.cmp(one));
    }
    let mut moves = Vec::new();
    while moves.len() < room
        && let Some([(fewest, to), (most, from)]) = load.ends()
        && most - fewest > 1
    {
        let Some((_, _, candidate)) = movable.get_mut(&from).and_then(Vec::pop) else {
            load.leave_out(from);
            continue;
        };
        load.take_from(from);
        load.give_to(to);
        moves.push(candidate.to(to));
    }
    moves
}

/// Moves shards between the node with the most guilds above its fair share and the one with the most below it, as long
/// as one of them is too far off. It swaps shards, or moves single ones if the numbers of shards stay as even as they
/// are.
fn weights(state: &State, load: &Load, room: usize) -> Vec<ShardMove> {
    let Some(mut balance) = GuildBalance::of(state, load) else {
        return Vec::new();
    };
    let mut moves = Vec::new();
    // A swap takes two moves.
    while moves.len() + 2 <= room
        && let Some((light, heavy)) = balance.off()
        && let Some((down, up)) = balance.best_step(light, heavy)
    {
        for (candidate, from, to) in [(down, heavy, light), (up, light, heavy)] {
            if let Some(candidate) = candidate {
                balance.shift(candidate, from, to);
                moves.push(candidate.to(to));
            }
        }
    }
    moves
}

/// Compares the guilds of each node with its fair share, which depends on its number of shards. All values are
/// multiplied by the total number of shards, so that they are whole numbers.
struct GuildBalance {
    shards: i128,
    guilds: i128,
    nodes: BTreeMap<NodeId, NodeLoad>,
    /// How many guilds each node has above its fair share. Negative if it has fewer.
    sorted: BTreeSet<(i128, NodeId)>,
}

/// One node's shards and guilds.
#[derive(Default)]
struct NodeLoad {
    shards: i128,
    guilds: i128,
    movable: Vec<Candidate>,
}

impl GuildBalance {
    /// `None` if the guilds of some shard are not known yet.
    fn of(state: &State, load: &Load) -> Option<Self> {
        let mut nodes: BTreeMap<NodeId, NodeLoad> =
            load.nodes().map(|node| (node, NodeLoad::default())).collect();
        for (id, shard) in state.shards() {
            let Some(node_load) = next_owner(shard).and_then(|node| nodes.get_mut(&node)) else {
                continue;
            };
            shard.health().ready_at?;
            node_load.shards += 1;
            node_load.guilds += guilds(shard);
            if is_ready(shard) && movable_from(state, *id, load).is_some() {
                node_load.movable.push(Candidate::new(*id, shard));
            }
        }
        for node_load in nodes.values_mut() {
            node_load.movable.sort_unstable_by_key(|candidate| (candidate.guilds, candidate.shard));
        }
        let shards = nodes.values().map(|node_load| node_load.shards).sum();
        let guilds = nodes.values().map(|node_load| node_load.guilds).sum();
        let mut balance = Self { shards, guilds, nodes, sorted: BTreeSet::new() };
        balance.sorted =
            balance.nodes.iter().map(|(id, node_load)| (balance.excess(node_load), *id)).collect();
        Some(balance)
    }

    const fn excess(&self, node_load: &NodeLoad) -> i128 {
        node_load.guilds * self.shards - node_load.shards * self.guilds
    }

    /// The nodes furthest below and above their fair share, if one of them is too far off.
    fn off(&self) -> Option<(NodeId, NodeId)> {
        let [light, heavy] = [*self.sorted.first()?, *self.sorted.last()?];
        let is_off = |(excess, node): (i128, NodeId)| {
            let likely = self.nodes[&node].shards * self.guilds;
            excess.abs() * 100 > likely * WEIGHT_OFF_MAX_PERCENT
        };
        (is_off(light) || is_off(heavy)).then_some((light.1, heavy.1))
    }

    /// The best step: a shard that moves from `heavy` to `light`, a shard that moves back in exchange, or both. `None`
    /// if no step improves the distribution enough.
    fn best_step(
        &self,
        light: NodeId,
        heavy: NodeId,
    ) -> Option<(Option<Candidate>, Option<Candidate>)> {
        let low = &self.nodes[&light];
        let high = &self.nodes[&heavy];
        let gap = self.excess(high) - self.excess(low);
        // A move without an exchange counts as a swap with a shard of average size. This is possible only if the nodes'
        // numbers of shards differ by one. Afterwards they differ by one the other way.
        let average = self.guilds;
        let scaled = |candidate: &Candidate| candidate.guilds * self.shards;
        let mut steps = Vec::new();
        for down in &high.movable {
            // The best exchange is the shard that is closest to this one's size less half of the gap.
            let best = scaled(down) - gap / 2;
            let at = low.movable.partition_point(|up| scaled(up) < best);
            for up in low.movable.iter().skip(at.saturating_sub(1)).take(2) {
                steps.push((scaled(down) - scaled(up), Some(*down), Some(*up)));
            }
            if high.shards == low.shards + 1 {
                steps.push((scaled(down) - average, Some(*down), None));
            }
        }
        if low.shards == high.shards + 1 {
            steps.extend(low.movable.iter().map(|up| (average - scaled(up), None, Some(*up))));
        }
        let before = self.excess(high).abs().max(self.excess(low).abs());
        let left = |lifted: i128| {
            (self.excess(high) - lifted).abs().max((self.excess(low) + lifted).abs())
        };
        let nodes = i128::try_from(self.nodes.len()).unwrap_or(i128::MAX);
        let win_min = (self.guilds * self.shards * WEIGHT_STEP_MIN_PERCENT / (100 * nodes)).max(1);
        let (lifted, down, up) = steps.into_iter().min_by_key(|(lifted, down, up)| {
            let of = |candidate: &Option<Candidate>| candidate.map(|candidate| candidate.shard);
            (left(*lifted), of(down), of(up))
        })?;
        (before - left(lifted) >= win_min).then_some((down, up))
    }

    fn shift(&mut self, candidate: Candidate, from: NodeId, to: NodeId) {
        for (node, by) in [(from, -1), (to, 1)] {
            let Some(node_load) = self.nodes.get(&node) else { continue };
            self.sorted.remove(&(self.excess(node_load), node));
            if let Some(node_load) = self.nodes.get_mut(&node) {
                node_load.shards += by;
                node_load.guilds += by * candidate.guilds;
                node_load.movable.retain(|other| other.shard != candidate.shard);
            }
            self.sorted.insert((self.excess(&self.nodes[&node]), node));
        }
    }
}

/// The shard's owner, if the shard can be handed off and its owner is a node of `load`.
///
/// A shard that is reconnecting stays where it is, unless it must identify, which it can do anywhere. It may have been
/// moved here only just now. And if Discord is down for all shards, it would only start again elsewhere, and would no
/// longer be recognised there as one that has lost its connection.
///
/// A shard with a long backlog stays too, because it would lose the events that Discord can't repeat.
fn movable_from(state: &State, id: ShardId, load: &Load) -> Option<NodeId> {
    let is_behind = state
        .backlog_notes()
        .get(&id)
        .is_some_and(|note| note.behind.iter().any(|(_, lost)| *lost > 0));
    if is_behind {
        return None;
    }
    let shard = state.shards().get(&id)?;
    let owner = shard.assignment()?.node;
    let waits_to_identify = shard.session().is_none() && shard.health().status != ShardStatus::Dead;
    let movable = shard.handoff().is_none() && (is_ready(shard) || waits_to_identify);
    (movable && load.has(owner)).then_some(owner)
}

fn is_ready(shard: &Shard) -> bool {
    shard.health().status == ShardStatus::Ready
}

fn guilds(shard: &Shard) -> i128 {
    shard.health().guild_count.into()
}

fn average_guilds(state: &State) -> i128 {
    let shards = i128::try_from(state.shards().len()).unwrap_or(i128::MAX).max(1);
    state.shards().values().map(guilds).sum::<i128>() / shards
}
