//! Watches the replicated state of all nodes: compares them, checks each checkpoint, and tells the timeline.

use std::{collections::BTreeMap, sync::Arc};

use apolo::{
    LogIndex, ShardId,
    state::{Shard, State},
};

use super::{Condition, check};
use crate::plan::BotKind;
use crate::record;
use crate::world::World;

#[derive(Debug, Default)]
pub(crate) struct States {
    /// The first state that any node had at each index.
    seen: BTreeMap<LogIndex, Arc<State>>,
    /// The index at which each machine was last looked at.
    applied: BTreeMap<usize, LogIndex>,
    pub(crate) newest: Arc<State>,
}

impl States {
    pub(crate) fn look(&mut self, world: &World) {
        for (machine, node) in world.nodes.lock().iter() {
            let state = Arc::clone(&node.probe.raft.states().borrow());
            let index = state.applied();
            if self.applied.insert(*machine, index) == Some(index) {
                continue;
            }
            if let Some(first) = self.seen.get(&index) {
                check(Condition::EqualStates, *first == state, || {
                    format!("node{machine} differs from another node at index {}", index.0)
                });
                continue;
            }
            self.seen.insert(index, Arc::clone(&state));
            if index > self.newest.applied() {
                record::trace(&format!("node{machine} has applied entry {}", index.0));
                self.tell_changes(&state);
                state.shards().iter().for_each(|(id, shard)| self.check_shard(world, *id, shard));
                self.newest = state;
            }
        }
    }

    fn tell_changes(&self, state: &State) {
        let before = &self.newest;
        if let Some(lead) = state.lead().filter(|lead| Some(*lead) != before.lead())
            && let Some(leader) = state.nodes().get(&lead.node)
        {
            record::tell(&format!("  {} leads in term {}", leader.name, lead.term));
        }
        for (id, node) in state.nodes() {
            if before.nodes().get(id).is_some_and(|before| before.presence != node.presence) {
                record::tell(&format!("  {} is {:?}", node.name, node.presence).to_lowercase());
            }
        }
    }

    fn check_shard(&self, world: &World, id: ShardId, shard: &Shard) {
        let (discord, before) = (world.discord.lock(), self.newest.shards().get(&id));
        let session = session_of(shard);
        if let Some(former) = before.and_then(session_of).filter(|it| Some(*it) != session) {
            check(Condition::SessionsAreKept, discord.sessions[former].has_ended, || {
                format!("shard {id} has given up session {former}")
            });
        }
        let Some(session) = session else { return };
        let is_new = before.is_none_or(|before| before.checkpoint() != shard.checkpoint());
        // For processes, a backlog may hold events below the checkpoint.
        if is_new && matches!(world.plan.bot, BotKind::Rust { .. }) {
            let passed =
                &discord.sessions[session].dispatches[..shard.checkpoint().sequence.0 as usize];
            let events = world.events.lock();
            let open = passed.iter().filter_map(|it| it.event).find(|it| !events.is_handled(*it));
            check(Condition::Checkpoints, open.is_none(), || {
                format!(
                    "the checkpoint of shard {id} has passed event {}",
                    open.unwrap_or_default()
                )
            });
        }
    }
}

/// Discord's id of a shard's committed session.
pub(crate) fn session_of(shard: &Shard) -> Option<usize> {
    shard.session()?.id.0.parse().ok()
}
