//! What one voter has heard and promised. The time and the state are arguments.

use std::{collections::BTreeMap, time::Duration};

use super::wire::{Hearing, Renewal, VoterAnswer};
use crate::lease::{Moment, Timing};
use crate::raft::Electorate;
use crate::state::{NodeLoss, State};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{BootEpoch, LogIndex, NodeId};

#[derive(Debug)]
pub(super) struct PromiseBook {
    me: NodeId,
    boot: BootEpoch,
    timing: Timing,
    /// The voter's previous process may have promised anything up to this moment.
    opened: Moment,
    /// Has only nodes that the state has.
    nodes: BTreeMap<NodeId, HeardNode>,
}

#[derive(Debug)]
struct HeardNode {
    life: NodeLoss,
    heard: Moment,
    promised: Moment,
    /// An entry that the node has yet to apply, and since when.
    awaited: LogIndex,
    awaited_since: Moment,
}

impl PromiseBook {
    pub(super) const fn new(me: NodeId, boot: BootEpoch, timing: Timing, opened: Moment) -> Self {
        Self { me, boot, timing, opened, nodes: BTreeMap::new() }
    }

    pub(super) fn renew(
        &mut self,
        now: Moment,
        Renewal { life, membership, applied }: Renewal,
        state: &State,
        electorate: Option<&Electorate>,
    ) -> VoterAnswer {
        let Some(known) = state.life(life.node) else { return VoterAnswer::Refused };
        if life < known {
            return VoterAnswer::Ended;
        }
        if self.nodes.len() > state.nodes().len() {
            self.nodes.retain(|node, _| state.nodes().contains_key(node));
        }
        let node = self.nodes.entry(life.node).or_insert(HeardNode {
            life,
            heard: now,
            promised: self.opened,
            awaited: applied,
            awaited_since: now,
        });
        // A node that was away has had no chance to catch up.
        if applied >= node.awaited || now.since(node.heard) >= self.timing.ttl {
            node.awaited = state.applied();
            node.awaited_since = now;
        }
        node.life = life.max(node.life);
        node.heard = now;

        let has_started = state.life(self.me).is_some_and(|own| own.boot == self.boot);
        let agrees = electorate.is_some_and(|electorate| {
            electorate.id == membership && electorate.committed <= state.applied()
        });
        let is_allowed = life > known || state.may_have_lease(life.node);
        if !is_allowed && is_planted(PlantedFault::PromiseDuringLoss) {
            return VoterAnswer::Promised;
        }
        if !(has_started && agrees && is_allowed) {
            return VoterAnswer::Refused;
        }
        node.promised = now;
        VoterAnswer::Promised
    }

    pub(super) fn hearing(&self, now: Moment, life: NodeLoss, state: &State) -> Hearing {
        let node = self.nodes.get(&life.node);
        let ends =
            node.map_or(self.opened, |node| node.promised) + self.timing.ttl + self.timing.margin;
        let refuses = state.life(life.node) == Some(life) && state.is_losing(life.node);
        let heard = node.filter(|node| node.life >= life);
        Hearing {
            life,
            silence: heard.map_or(Duration::MAX, |node| now.since(node.heard)),
            lag: heard.map_or(Duration::ZERO, |node| node.heard.since(node.awaited_since)),
            last_promise_left: refuses.then(|| ends.since(now)),
        }
    }
}
