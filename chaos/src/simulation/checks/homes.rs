//! Checks that no copy of the bot changes its machine, unless the owner has allowed that or asked for it.

use std::collections::BTreeMap;

use apolo::{NodeId, model::BotShard, state::State};

use super::{Condition, check};
use crate::simulation::world::World;

/// The name of each copy's machine. A node that has lost its data directory keeps its name.
#[derive(Debug, Default)]
pub(super) struct Homes(BTreeMap<Option<BotShard>, String>);

impl Homes {
    /// Compares a state with an earlier one.
    pub(super) fn check(&mut self, world: &World, before: &State, state: &State) {
        if world.plan.lets_bot_move() {
            return;
        }
        let next_choice = |state: &State| state.choice_of(NodeId(0), None);
        if next_choice(before) != next_choice(state) {
            self.0.clear();
        }
        for copy in state.copies().placed.values() {
            let Some(node) = state.nodes().get(&copy.node) else { continue };
            let home = self.0.entry(copy.bot_shard).or_insert_with(|| node.name.clone());
            check(Condition::BotStaysAtHome, *home == node.name, || {
                format!("its home is {home}, but it has a copy on {}", node.name)
            });
        }
    }
}
