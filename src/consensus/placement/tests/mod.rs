//! Tests of the planner's promises, with single cases and with random ones.

mod assign;
mod groups;
mod handoffs;
mod random;
mod reach;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{fixtures::*, *};
use crate::state::{Command, Drain, NodePresence};
use apolo_base::model::{Epoch, ShardId, ShardStatus};

/// How many of the moves go to each node.
fn by_target(moves: &[ShardMove]) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for step in moves {
        *counts.entry(step.to).or_insert(0) += 1;
    }
    counts
}

fn shards_of(moves: &[ShardMove]) -> Vec<u32> {
    moves.iter().map(|step| step.shard.0).collect()
}
