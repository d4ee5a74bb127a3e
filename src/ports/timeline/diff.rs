//! Compares two states, and returns what has changed. These are pure functions.

use std::collections::BTreeMap;

use super::{Fact, FactKind};
use apolo_base::model::{NodeId, ShardId, ShardStatus};
use apolo_consensus::state::{Drain, NodePresence, NodeRecord, Shard, State};

/// The name of a node, or its id if the node is unknown.
pub(super) fn name(state: &State, node: NodeId) -> String {
    state.nodes().get(&node).map_or_else(|| node.to_string(), |known| known.name.clone())
}

/// Changes that concern nodes, the leader, a halt and the number of shards, in the order in which they are shown.
pub(super) fn of_the_cluster(before: &State, after: &State) -> Vec<Fact> {
    let mut facts = Vec::new();
    for (id, node) in before.nodes() {
        match after.nodes().get(id) {
            None => facts.push(Fact::at(FactKind::NodeLeft, node.name.clone())),
            Some(now) => facts.extend(of_a_node(before, *id, node, now)),
        }
    }
    let joined = after.nodes().iter().filter(|(id, _)| !before.nodes().contains_key(id));
    facts.extend(joined.map(|(_, node)| Fact::at(FactKind::NodeJoined, node.name.clone())));
    let led_by = |state: &State| state.lead().map(|lead| lead.node);
    if let Some(lead) = after.lead().filter(|lead| led_by(before) != Some(lead.node)) {
        let fact = Fact::at(FactKind::LeaderChanged, name(after, lead.node));
        facts.push(Fact { more: lead.term.to_string(), ..fact });
    }
    match (before.ledger().halted(), after.ledger().halted()) {
        (None, Some(halt)) => facts.push(Fact {
            shards: vec![halt.shard],
            more: format!(
                "no shard identifies any more: Discord closed shard {} with {}; see `apolo status`",
                halt.shard, halt.code
            ),
            ..Fact::new(FactKind::Halted)
        }),
        (Some(_), None) => facts.push(Fact {
            more: "shards may identify again".to_owned(),
            ..Fact::new(FactKind::Unhalted)
        }),
        _ => {}
    }
    facts.extend(
        of_the_sets(before, after).map(|more| Fact { more, ..Fact::new(FactKind::Resharded) }),
    );
    facts
}

/// The steps of a resharding, and other changes of the number of shards.
fn of_the_sets(before: &State, after: &State) -> Option<String> {
    let was = before.cluster_config()?.total;
    let is = after.cluster_config()?.total;
    let old = before.resharding();
    let new = after.resharding();
    let calls =
        new.side.as_ref().filter(|side| side.attempt.is_none()).map(|side| side.calls.len());
    if was != is || old.live != new.live {
        let calls = calls
            .map(|calls| format!("; {calls} voice calls keep their old sessions"))
            .unwrap_or_default();
        let change =
            if was == is { "with other intents".to_owned() } else { format!("instead of {was}") };
        return Some(format!("the bot now has {is} shards {change}{calls}"));
    }
    match (old.side.as_ref(), new.pending()) {
        (_, Some((side, _))) if old.last != new.last => Some(format!(
            "{} new shards connect beside the {is} that deliver events",
            side.config.total
        )),
        (Some(side), _) if new.side.is_none() && side.attempt.is_some() => {
            Some(format!("the resharding is aborted: {}", new.aborted.as_ref()?))
        }
        (Some(_), _) if new.side.is_none() => Some("the last old session is closed".to_owned()),
        _ => None,
    }
}

fn of_a_node(before: &State, id: NodeId, was: &NodeRecord, is: &NodeRecord) -> Vec<Fact> {
    let fact = |kind| Fact::at(kind, is.name.clone());
    let mut facts = Vec::new();
    if was.boot != is.boot {
        facts.push(fact(FactKind::NodeStarted));
    } else if (was.presence, is.presence) == (NodePresence::Lost, NodePresence::Present) {
        facts.push(fact(FactKind::NodeBack));
    }
    if (was.presence, is.presence) == (NodePresence::Present, NodePresence::Lost) {
        let shards = before.owned_by(id).map(|(shard, _)| shard).collect();
        facts.push(Fact { shards, ..fact(FactKind::NodeLost) });
    }
    match (was.drain, is.drain) {
        (Drain::No, Drain::Wanted) => facts.push(Fact {
            more: "is being drained: its shards move to the other nodes".to_owned(),
            ..fact(FactKind::NodeDraining)
        }),
        (Drain::No | Drain::Wanted, Drain::Stopping { .. }) => facts.push(Fact {
            more: "is stopping: its shards move to the other nodes".to_owned(),
            ..fact(FactKind::NodeDraining)
        }),
        // After a restart, `NodeStarted` already says this.
        (Drain::Wanted | Drain::Stopping { .. }, Drain::No) if was.boot == is.boot => {
            facts.push(fact(FactKind::NodeUndrained));
        }
        _ => {}
    }
    facts
}

/// A change of a shard's owner.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct MovedShard {
    pub(super) shard: ShardId,
    pub(super) from: Option<NodeId>,
    pub(super) to: Option<NodeId>,
}

fn owner(shard: &Shard) -> Option<NodeId> {
    shard.assignment().map(|assigned| assigned.node)
}

/// The shards whose owner has changed, in order.
pub(super) fn moves(before: &State, after: &State) -> Vec<MovedShard> {
    // After a switch, a number stands for another shard.
    if before.resharding().live != after.resharding().live {
        return Vec::new();
    }
    let changed = after.shards().iter().filter_map(|(id, now)| {
        let from = before.shards().get(id).and_then(owner);
        let to = owner(now);
        (from != to).then_some(MovedShard { shard: *id, from, to })
    });
    changed.collect()
}

/// The shards whose connection has changed but whose owner has not, grouped by the kind of change and the owner.
pub(super) fn conditions(before: &State, after: &State) -> Vec<Fact> {
    let mut grouped: BTreeMap<(FactKind, NodeId), Vec<ShardId>> = BTreeMap::new();
    for (id, now) in after.shards() {
        let Some(owner) = owner(now) else { continue };
        let was = before.shards().get(id).map(|shard| shard.health().status);
        let is = now.health().status;
        if was == Some(is) {
            continue;
        }
        let kind = match is {
            ShardStatus::Ready => FactKind::ShardReady,
            ShardStatus::Dead => FactKind::ShardDead,
            // If the shard has moved, the fact about the move is enough.
            ShardStatus::Disconnected
                if before.shards().get(id).is_some_and(|shard| shard.is_owned_by(owner)) =>
            {
                FactKind::ShardDisconnected
            }
            ShardStatus::Disconnected | ShardStatus::Spawning => continue,
        };
        grouped.entry((kind, owner)).or_default().push(*id);
    }
    let facts = grouped
        .into_iter()
        .map(|((kind, owner), shards)| Fact { shards, ..Fact::at(kind, name(after, owner)) });
    facts.collect()
}
