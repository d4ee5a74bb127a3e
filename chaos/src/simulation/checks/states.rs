//! Watches the replicated state of all nodes: compares them, checks each checkpoint, and tells the timeline.

use std::{collections::BTreeMap, sync::Arc};

use apolo::{
    LogIndex, Sequence, ShardId,
    state::{Shard, State},
};

use super::{Condition, check, events, homes::Homes};
use crate::simulation::plan::BotKind;
use crate::simulation::record;
use crate::simulation::world::{Phase, World};

pub(crate) const RAISED_FORMATS: &str = "the format is raised during the faults";

#[derive(Debug, Default)]
pub(crate) struct States {
    /// The first state that any node had at each index.
    seen: BTreeMap<LogIndex, Arc<State>>,
    /// The index at which each machine was last looked at.
    applied: BTreeMap<usize, LogIndex>,
    homes: Homes,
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
                    let difference = first_difference(&state, first);
                    format!("node{machine} differs from another at index {}: {difference}", index.0)
                });
                continue;
            }
            self.seen.insert(index, Arc::clone(&state));
            if index > self.newest.applied() {
                record::trace(&format!("node{machine} has applied entry {}", index.0));
                self.tell_changes(&state);
                self.homes.check(world, &self.newest, &state);
                if state.format() != self.newest.format() && world.phase() == Phase::Faults {
                    record::count(RAISED_FORMATS);
                    record::tell(&format!("  the format is {}", state.format()));
                }
                if state.resharding().live != self.newest.resharding().live {
                    self.check_switch(world, &state);
                }
                state
                    .shards()
                    .iter()
                    .for_each(|(id, shard)| self.check_shard(world, &state, *id, shard));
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
        let was = before.resharding();
        let is = state.resharding();
        match (&is.side, &is.aborted) {
            (Some(side), _) if was.last != is.last => {
                record::tell(&format!("  a change to {} shards begins", side.config.total))
            }
            (_, Some(why)) if was.aborted.is_none() => {
                record::tell(&format!("  the change is aborted: {why}"))
            }
            _ if was.live != is.live => record::tell("  the new shards take over"),
            _ if was.pause() == is.pause() => {}
            _ => record::tell(if is.pause().is_some() {
                "  the shards pause"
            } else {
                "  the shards go on"
            }),
        }
        for (id, node) in state.nodes() {
            if before.nodes().get(id).is_some_and(|before| before.presence != node.presence) {
                record::tell(&format!("  {} is {:?}", node.name, node.presence).to_lowercase());
            }
        }
    }

    /// An event that has happened while an old shard had no session may be lost. The bot must have all later ones that a new
    /// shard skips.
    fn check_switch(&self, world: &World, state: &State) {
        let mut discord = world.discord.lock();
        let events = world.events.lock();
        let old = self.newest.shards().values().filter_map(session_of);
        discord.owed_after = old
            .map(|session| discord.sessions[session].began_after)
            .fold(discord.owed_after, u64::max);
        for (id, shard) in state.shards() {
            let Some((session, skipped)) = session_of(shard).zip(state.skipped_by(*id)) else {
                continue;
            };
            let owed = discord.sessions[session]
                .dispatches
                .iter()
                .zip(1..)
                .filter(|(_, nth)| skipped.contains(Sequence(*nth)));
            let owed = owed
                .filter_map(|(dispatch, _)| dispatch.event)
                .filter(|event| discord.is_owed(*event));
            let open: Vec<_> = owed.filter(|event| !events.is_handled(*event)).collect();
            check(Condition::SwitchesCleanly, open.len() as u64 <= events::dropped(), || {
                format!("the new shard {id} skips the events {open:?}")
            });
        }
    }

    fn check_shard(&self, world: &World, state: &State, id: ShardId, shard: &Shard) {
        let is_same_set = state.resharding().live == self.newest.resharding().live;
        let discord = world.discord.lock();
        let before = self.newest.shards().get(&id).filter(|_| is_same_set);
        let session = session_of(shard);
        if let Some(former) = before.and_then(session_of).filter(|former| Some(*former) != session)
        {
            check(Condition::SessionsAreKept, discord.sessions[former].has_ended, || {
                format!("shard {id} has given up session {former}")
            });
        }
        let Some(session) = session else { return };
        let is_new = before.is_none_or(|before| before.checkpoint() != shard.checkpoint());
        // For processes, a backlog may hold events below the checkpoint.
        if is_new && matches!(world.plan.bot, BotKind::Rust { .. }) {
            let mut passed = discord.owed(session, shard.checkpoint().sequence.0 as usize);
            let events = world.events.lock();
            let open = passed.find(|event| !events.is_handled(*event));
            check(Condition::Checkpoints, open.is_none(), || {
                format!(
                    "the checkpoint of shard {id} has passed event {}",
                    open.unwrap_or_default()
                )
            });
        }
    }
}

/// The first line in which two states print differently, after the fields that lead to it.
fn first_difference(ours: &State, theirs: &State) -> String {
    let ours = format!("{ours:#?}");
    let theirs = format!("{theirs:#?}");
    let mut path = Vec::new();
    for (our, their) in ours.lines().zip(theirs.lines()) {
        path.truncate((our.len() - our.trim_start().len()) / 4);
        path.push(our.trim());
        if our != their {
            return format!("`{}` against `{}`", path.join(" "), their.trim());
        }
    }
    "they print the same".to_owned()
}

/// Discord's id of a shard's committed session.
pub(crate) fn session_of(shard: &Shard) -> Option<usize> {
    shard.session()?.id.0.parse().ok()
}
