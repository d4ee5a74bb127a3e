//! The leader's observations over time, which [`placement::handoffs`] needs.

use std::{collections::BTreeMap, time::Duration};

use crate::lease::Moment;
use crate::model::{Epoch, NodeId, ShardId, ShardStatus};
use crate::placement::{self, LeaderObservations, NodeGroups};
use crate::state::{ShardMove, State};

/// How long a node that could not connect one of its shards gets no shards that work elsewhere.
const AVOID: Duration = Duration::from_mins(5);

/// Observes the shards, in one term.
#[derive(Debug)]
pub(super) struct Handoffs {
    /// When handoffs were planned last. At first, the beginning of the term.
    last: Moment,
    /// Since when each shard has had no connection, and with which epoch.
    disconnected: BTreeMap<ShardId, (Epoch, Moment)>,
    /// When each node last had a shard that it could not connect.
    troubled: BTreeMap<NodeId, Moment>,
}

impl Handoffs {
    pub(super) const fn new(now: Moment) -> Self {
        Self { last: now, disconnected: BTreeMap::new(), troubled: BTreeMap::new() }
    }

    /// The handoffs that are due.
    pub(super) fn plan(
        &mut self,
        now: Moment,
        state: &State,
        groups: BTreeMap<NodeId, NodeGroups>,
    ) -> Vec<ShardMove> {
        self.observe_shards(now, state);
        let span = |since: &Moment| now.since(*since);
        let mut seen = LeaderObservations {
            since_handoffs: span(&self.last),
            disconnected: self.disconnected.iter().map(|(id, (_, at))| (*id, span(at))).collect(),
            avoid: self.troubled.keys().copied().collect(),
            groups,
        };
        for node in placement::troubled(state, &seen) {
            self.troubled.insert(node, now);
            seen.avoid.insert(node);
        }
        let moves = placement::handoffs(state, &seen);
        if !moves.is_empty() {
            self.last = now;
        }
        moves
    }

    /// Records which shards have lost their connection. Shards that still wait for their first one do not count.
    fn observe_shards(&mut self, now: Moment, state: &State) {
        for (id, shard) in state.shards() {
            let lacks = match shard.health().status {
                ShardStatus::Disconnected | ShardStatus::Dead => shard.epoch(),
                ShardStatus::Spawning | ShardStatus::Ready => None,
            };
            let Some(epoch) = lacks else {
                self.disconnected.remove(id);
                continue;
            };
            let known = self.disconnected.entry(*id).or_insert((epoch, now));
            if known.0 != epoch {
                *known = (epoch, now);
            }
        }
        self.disconnected.retain(|id, _| state.shards().contains_key(id));
        self.troubled.retain(|_, at| now.since(*at) < AVOID);
    }
}
