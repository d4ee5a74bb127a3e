//! Follows the replicated state, and turns its changes into facts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Fact, FactKind,
    diff::{self, MovedShard, name},
    spans::OpenSpans,
};
use apolo_base::model::{BootEpoch, NodeId, ShardId};
use apolo_consensus::state::{Drain, NodePresence, State};

/// Turns changes of the state into facts. If it misses some states in between, it reports the result of their changes.
#[derive(Debug)]
pub struct Narrator {
    before: Arc<State>,
    /// Shards without an owner, and their last owners.
    orphans: BTreeMap<ShardId, NodeId>,
    spans: OpenSpans,
    /// How long a node has been silent when it is declared lost.
    lost_after: Duration,
}

impl Narrator {
    /// Begins with `state`, and reports only later changes.
    #[must_use]
    pub fn new(state: Arc<State>) -> Self {
        Self {
            before: state,
            orphans: BTreeMap::new(),
            spans: OpenSpans::default(),
            lost_after: Duration::ZERO,
        }
    }

    /// Sets how long a node is silent before it is declared lost. Only the voters hear every node, so a node's last sign of
    /// life is derived from this time.
    pub const fn with_silence(mut self, lost_after: Duration) -> Self {
        self.lost_after = lost_after;
        self
    }

    /// The first fact of a node that has run before. Its saved timeline ends when it went down, and would otherwise seem to
    /// say that nothing has happened since, and that the bot is where it was.
    pub fn own_restart(&self, me: NodeId) -> Option<Fact> {
        let state = &self.before;
        let node = state.nodes().get(&me).filter(|node| node.boot > BootEpoch(1))?;
        let mut more = ", and does not know what has happened while it was down".to_owned();
        let staying = state.copies().placed.values().filter(|copy| !copy.is_stopping);
        let hosts: BTreeSet<_> = staying.map(|copy| name(state, copy.node)).collect();
        if hosts.iter().any(|host| *host != node.name) {
            more += "; the bot is now on ";
            more += &Vec::from_iter(hosts).join(", ");
        }
        Some(Fact { more, ..Fact::at(FactKind::NodeStarted, node.name.clone()) })
    }

    /// Returns what has changed since the last call. `now` is used to measure durations.
    pub fn observe(&mut self, state: &Arc<State>, now: Instant) -> Vec<Fact> {
        let before = std::mem::replace(&mut self.before, Arc::clone(state));
        let mut facts = diff::of_the_cluster(&before, state);
        for id in newly_lost(&before, state) {
            let silence = self.silence(&before, id);
            self.spans.lose(&before, id, silence, now);
        }
        let moves = self.join(diff::moves(&before, state));
        for step in &moves {
            self.spans.moved(&before, state, *step, now);
        }
        facts.extend(facts_of_moves(&before, state, &moves));
        facts.extend(diff::conditions(&before, state));
        facts.extend(self.spans.finish(state, now));
        facts.extend(super::copies::changes(&before, state));
        facts
    }

    /// How long a node has been silent that is declared lost now.
    fn silence(&self, before: &State, node: NodeId) -> Duration {
        // A node that stops says so itself.
        if before
            .nodes()
            .get(&node)
            .is_some_and(|node| matches!(node.drain, Drain::Stopping { .. }))
        {
            return Duration::ZERO;
        }
        self.lost_after
    }

    /// Combines the two moves of a shard that had no owner for a while: from its last owner to the new one.
    fn join(&mut self, moves: Vec<MovedShard>) -> Vec<MovedShard> {
        let mut joined = Vec::with_capacity(moves.len());
        for step in moves {
            match (step.from, step.to) {
                (Some(from), None) => {
                    self.orphans.insert(step.shard, from);
                }
                (from, to) => {
                    let from = from.or_else(|| self.orphans.remove(&step.shard));
                    joined.push(MovedShard { from, to, ..step });
                }
            }
        }
        joined
    }
}

fn newly_lost(before: &State, after: &State) -> Vec<NodeId> {
    let lost = after.nodes().iter().filter(|(id, node)| {
        let was = before.nodes().get(id).map(|node| node.presence);
        (was, node.presence) == (Some(NodePresence::Present), NodePresence::Lost)
    });
    lost.map(|(id, _)| *id).collect()
}

/// The moves as facts, grouped by old and new node. A shard that has returned to its old node has not moved.
fn facts_of_moves(before: &State, after: &State, moves: &[MovedShard]) -> Vec<Fact> {
    let mut grouped: BTreeMap<(Option<NodeId>, NodeId), Vec<ShardId>> = BTreeMap::new();
    for step in moves {
        if let Some(to) = step.to.filter(|to| step.from != Some(*to)) {
            grouped.entry((step.from, to)).or_default().push(step.shard);
        }
    }
    let known = |node| match after.nodes().contains_key(&node) {
        true => name(after, node),
        false => name(before, node),
    };
    let facts = grouped.into_iter().map(|((from, to), shards)| Fact {
        from: from.map(known),
        shards,
        ..Fact::at(FactKind::ShardMoved, known(to))
    });
    facts.collect()
}
