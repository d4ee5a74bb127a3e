//! The leader's observations over time, which [`placement::handoffs`] needs.

use std::{collections::BTreeMap, time::Duration};

use apolo_base::model::{Epoch, NodeId, ShardId, ShardStatus};
use apolo_consensus::lease::Moment;
use apolo_consensus::placement::{self, GatewayReach, LeaderObservations, NodeGroups};
use apolo_consensus::state::{ShardMove, State};

/// How long a node that could not connect one of its shards gets no shards that work elsewhere.
const AVOID: Duration = Duration::from_mins(5);

/// How long a node must be without Discord while another one reaches it, before its shards move. If Discord fails for
/// all nodes, they report that within this time of each other.
const WORSE_OFF_FOR: Duration = Duration::from_secs(3);

/// Observes the shards, in one term.
#[derive(Debug)]
pub(super) struct Handoffs {
    /// When handoffs were planned last. At first, the beginning of the term.
    last: Moment,
    /// Since when each shard has had no connection, and with which epoch.
    disconnected: BTreeMap<ShardId, (Epoch, Moment)>,
    /// When each node last had a shard that it could not connect.
    troubled: BTreeMap<NodeId, Moment>,
    /// Since when each node has been without Discord while another one reaches it.
    worse_off: BTreeMap<NodeId, Moment>,
}

impl Handoffs {
    pub(super) const fn new(now: Moment) -> Self {
        Self {
            last: now,
            disconnected: BTreeMap::new(),
            troubled: BTreeMap::new(),
            worse_off: BTreeMap::new(),
        }
    }

    /// The handoffs that are due.
    pub(super) fn plan(
        &mut self,
        now: Moment,
        state: &State,
        groups: BTreeMap<NodeId, NodeGroups>,
        reach: GatewayReach,
    ) -> Vec<ShardMove> {
        self.observe_shards(now, state);
        let lost = reach.lost.clone();
        let reach = self.lasting(now, reach);
        let span = |since: &Moment| now.since(*since);
        let mut seen = LeaderObservations {
            since_handoffs: span(&self.last),
            disconnected: self.disconnected.iter().map(|(id, (_, at))| (*id, span(at))).collect(),
            avoid: self.troubled.keys().copied().chain(lost).collect(),
            groups,
            reach,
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

    /// Leaves only the nodes as lost that have been worse off for [`WORSE_OFF_FOR`], or are urgent. They are avoided
    /// afterwards, so that a path that comes and goes moves their shards once.
    fn lasting(&mut self, now: Moment, mut reach: GatewayReach) -> GatewayReach {
        if reach.confirmed.is_empty() {
            reach.lost.clear();
        }
        self.worse_off.retain(|node, _| reach.lost.contains(node));
        reach.lost.retain(|node| {
            let since = *self.worse_off.entry(*node).or_insert(now);
            now.since(since) >= WORSE_OFF_FOR || reach.urgent.contains(node)
        });
        self.troubled.extend(reach.lost.iter().map(|node| (*node, now)));
        reach
    }

    /// Records which shards have lost their connection. Shards that still wait for their first one do not count.
    fn observe_shards(&mut self, now: Moment, state: &State) {
        // An outage for all is no node's fault. Otherwise the first shard to return would make the others look stuck.
        if state.shards().values().all(|shard| shard.health().status != ShardStatus::Ready) {
            self.disconnected.clear();
        }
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

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, advance};

    use super::*;
    use apolo_consensus::lease::Clock;
    use apolo_consensus::placement::{STUCK_AFTER, fixtures::World};

    #[tokio::test(start_paused = true)]
    async fn the_last_shard_to_return_after_an_outage_is_not_stuck_yet() {
        let clock = Clock::Simulated(Instant::now());
        let mut world = World::spread(3, 3);
        let mut handoffs = Handoffs::new(clock.now());
        let mut moves = |state: &State| {
            handoffs.plan(clock.now(), state, BTreeMap::new(), GatewayReach::default()).len()
        };
        (0..3).for_each(|shard| world.report(shard, ShardStatus::Disconnected, 1));
        moves(&world.state);
        advance(2 * STUCK_AFTER).await;
        moves(&world.state);

        (0..2).for_each(|shard| world.report(shard, ShardStatus::Ready, 1));

        assert_eq!(moves(&world.state), 0);
        advance(STUCK_AFTER).await;
        assert_eq!(moves(&world.state), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_only_the_first_to_notice_an_outage_keeps_its_shards() {
        let clock = Clock::Simulated(Instant::now());
        let mut handoffs = Handoffs::new(clock.now());
        let mut moves = Vec::new();

        for other_reaches in [true, true, false, false, false, true, true, true, true] {
            let confirmed = if other_reaches { [NodeId(2)].into() } else { Default::default() };
            let reach =
                GatewayReach { lost: [NodeId(1)].into(), confirmed, ..GatewayReach::default() };
            moves.push(handoffs.lasting(clock.now(), reach).lost.len());
            advance(Duration::from_secs(1)).await;
        }

        assert_eq!(moves, [0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert!(handoffs.troubled.contains_key(&NodeId(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_urgent_loss_moves_shards_at_once() {
        let now = Clock::Simulated(Instant::now()).now();
        let lost = [NodeId(1), NodeId(2)].into();
        let confirmed = [NodeId(3)].into();
        let reach = GatewayReach { lost, confirmed, urgent: [NodeId(2)].into() };

        assert_eq!(Handoffs::new(now).lasting(now, reach).lost, [NodeId(2)].into());
    }
}
