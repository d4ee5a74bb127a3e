//! The commands that concern nodes, and their effect on the nodes' shards.

use std::collections::BTreeMap;

use super::{
    Assignment, CommandRefusal, GONE_MAX, Lead, NodeLoss, NodePresence, NodeRecord, Outcome, Shard,
    ShardMove, ShardReport, State,
};
use crate::state::earlier;
use apolo_base::model::{BootEpoch, Epoch, LogIndex, NodeId};

/// More sessions than a shard begins between two messages to one of its voters.
const SESSIONS_LEAP: u64 = 1 << 20;

impl State {
    /// The present period in a node's life.
    #[must_use]
    pub fn life(&self, node: NodeId) -> Option<NodeLoss> {
        self.nodes.get(&node).map(|known| NodeLoss { node, boot: known.boot, losses: known.losses })
    }

    /// Whether the node is present, and its loss has not begun.
    #[must_use]
    pub fn may_have_lease(&self, node: NodeId) -> bool {
        let is_present =
            self.nodes.get(&node).is_some_and(|node| node.presence == NodePresence::Present);
        is_present && !self.is_losing(node)
    }

    /// Whether the node's loss has begun. It keeps its shards until the loss is complete.
    #[must_use]
    pub fn is_losing(&self, node: NodeId) -> bool {
        self.losing.contains(&node)
    }

    pub(super) fn begin_loss(&mut self, life: NodeLoss) -> Outcome {
        let fits = self.life(life.node) == Some(life) && self.may_have_lease(life.node);
        if !fits || earlier::loses_nodes_in_one_step(self.format) {
            return Outcome::Stale;
        }
        self.losing.insert(life.node);
        Outcome::Applied
    }

    /// Records a new leader, and which node led before it. By now, the new leader has applied everything that was
    /// committed before its term.
    pub(super) fn begin_lead(&mut self, node: NodeId, term: u64) -> Outcome {
        if self.lead.is_some_and(|known| known.term >= term) {
            return Outcome::Stale;
        }
        let before = self.lead.map(|known| known.node);
        self.lead = Some(Lead { node, term, before });
        Outcome::Applied
    }

    /// Records that the leader is handing over its leadership. The next leader then has no known predecessor, whose
    /// silence it would count from before its election.
    pub(super) fn yield_lead(&mut self, node: NodeId, term: u64) -> Outcome {
        if self.lead.take_if(|lead| (lead.node, lead.term) == (node, term)).is_some() {
            Outcome::Applied
        } else {
            Outcome::Stale
        }
    }

    /// Records that a node has started. Its shards get a new epoch, so delayed reports of the node's previous process
    /// have no effect.
    pub(super) fn start_node(
        &mut self,
        index: LogIndex,
        id: NodeId,
        name: String,
        boot: BootEpoch,
    ) -> Outcome {
        if self.cluster.is_none() {
            return Outcome::Refused(CommandRefusal::NotFormed);
        }
        let node = match self.nodes.get(&id) {
            Some(known) if known.boot > boot => {
                return Outcome::Refused(CommandRefusal::OlderBoot(known.boot));
            }
            Some(known) if known.boot == boot => return Outcome::Applied,
            Some(known) => known.restarted(name, boot),
            None => NodeRecord::new(name, boot, self.losses_before),
        };
        self.nodes.insert(id, node);
        self.losing.remove(&id);
        let epoch = Epoch { generation: self.generation, index };
        for (_, shard) in self.all_shards_mut().filter(|(_, shard)| shard.is_owned_by(id)) {
            shard.assign(Assignment { node: id, epoch });
            shard.owner_started();
        }
        self.lose_connections(id);
        self.settle_homes();
        Outcome::Applied
    }

    /// Marks a node as lost, and gives its shards to other nodes. Reports of the lost node that were not committed yet
    /// are applied first.
    pub(super) fn lose_node(
        &mut self,
        index: LogIndex,
        loss: NodeLoss,
        reports: &[ShardReport],
        moves: &[ShardMove],
    ) -> Outcome {
        let fits = |node: &&mut NodeRecord| {
            (node.boot, node.losses, node.presence)
                == (loss.boot, loss.losses, NodePresence::Present)
        };
        let Some(node) = self.nodes.get_mut(&loss.node).filter(fits) else {
            return Outcome::Stale;
        };
        // A loss that was decided before the format was raised knows nothing of the voters' promises.
        if !self.losing.remove(&loss.node) && !earlier::loses_nodes_in_one_step(self.format) {
            return Outcome::Stale;
        }
        node.presence = NodePresence::Lost;
        node.losses += 1;
        // A stale report is ignored. The loss takes effect anyway.
        let _ = self.each(reports, Shard::report);
        // If the plan contains a shard twice, the first move counts.
        let mut given = BTreeMap::new();
        for step in moves {
            let record = self.shard(step.shard);
            let fits = record
                .is_some_and(|record| record.is_owned_by(loss.node) && record.epoch() == step.from);
            if fits && self.nodes.get(&step.to).is_some_and(NodeRecord::takes_orphans) {
                given.entry(step.shard).or_insert(step.to);
            }
        }
        let epoch = Epoch { generation: self.generation, index };
        for (id, shard) in self.all_shards_mut() {
            if !shard.is_owned_by(loss.node) {
                continue;
            }
            shard.lose_owner();
            if let Some(node) = given.remove(id) {
                shard.assign(Assignment { node, epoch });
            }
        }
        self.forget_hand_offs_to(loss.node);
        self.lose_connections(loss.node);
        Outcome::Applied
    }

    pub(super) fn return_node(&mut self, back: NodeLoss) -> Outcome {
        match self.nodes.get_mut(&back.node) {
            Some(node) if (node.boot, node.losses) == (back.boot, back.losses) => {
                node.presence = NodePresence::Present;
                self.return_connections(back.node);
                Outcome::Applied
            }
            Some(_) => Outcome::Stale,
            None => Outcome::Refused(CommandRefusal::Unknown),
        }
    }

    pub(super) fn drain_node(&mut self, id: NodeId, wanted: bool) -> Outcome {
        let Some(node) = self.nodes.get_mut(&id) else {
            return Outcome::Refused(CommandRefusal::Unknown);
        };
        node.want_empty(wanted);
        if wanted {
            self.forget_hand_offs_to(id);
        }
        Outcome::Applied
    }

    pub(super) fn stop_node(&mut self, id: NodeId, boot: BootEpoch) -> Outcome {
        let Some(node) = self.nodes.get_mut(&id) else {
            return Outcome::Refused(CommandRefusal::Unknown);
        };
        if node.boot != boot {
            return Outcome::Stale;
        }
        node.stop();
        self.forget_hand_offs_to(id);
        Outcome::Applied
    }

    /// Removes a node from the state. This is refused while the node owns shards, because it may still be running them.
    pub(super) fn remove_node(&mut self, id: NodeId) -> Outcome {
        let Some(node) = self.nodes.get(&id) else {
            self.note_gone(id);
            return Outcome::Applied;
        };
        let shards = self.all_owned_by(id).count();
        if shards > 0 {
            return Outcome::Refused(CommandRefusal::StillOwns { shards });
        }
        self.losses_before = self.losses_before.max(node.losses + 1);
        self.remove_home(id);
        self.nodes.remove(&id);
        self.note_gone(id);
        self.forget_hand_offs_to(id);
        Outcome::Applied
    }

    /// Continues the cluster with a single node. Every later epoch is higher than all earlier ones, including those
    /// that only the other nodes know.
    pub(super) fn recover(&mut self, survivor: NodeId, gone: &[NodeId]) -> Outcome {
        self.generation += 1;
        self.lead = None;
        self.kv.leap();
        if !earlier::lacks_jobs(self.format) {
            self.jobs.leap();
        }
        self.note_sessions(SESSIONS_LEAP);
        for (_, shard) in self.all_shards_mut().filter(|(_, shard)| !shard.is_owned_by(survivor)) {
            shard.lose_owner();
        }
        let others: Vec<_> = self.nodes.keys().copied().filter(|id| *id != survivor).collect();
        for id in others.iter().chain(gone).filter(|id| **id != survivor) {
            self.forget_home(*id);
            if let Some(node) = self.nodes.remove(id) {
                self.losses_before = self.losses_before.max(node.losses + 1);
            }
            self.note_gone(*id);
            self.forget_hand_offs_to(*id);
        }
        Outcome::Applied
    }

    fn note_gone(&mut self, id: NodeId) {
        self.gone.retain(|gone| *gone != id);
        self.gone.push(id);
        self.losing.remove(&id);
        self.kv.forget(id);
        self.jobs.forget(id);
        self.lose_connections(id);
        let beyond = self.gone.len().saturating_sub(GONE_MAX);
        self.gone.drain(..beyond);
    }

    fn forget_hand_offs_to(&mut self, node: NodeId) {
        for (_, shard) in self.all_shards_mut().filter(|(_, shard)| shard.handoff() == Some(node)) {
            shard.hand_off(None);
        }
    }

    /// Records the next owners of shards. The current owners then stop these shards and release them.
    pub(super) fn hand_off(&mut self, moves: &[ShardMove]) -> Outcome {
        let mut outcome = Outcome::Applied;
        for step in moves {
            let takes = self.nodes.get(&step.to).is_some_and(NodeRecord::takes_shards);
            match self.shard_mut(step.shard) {
                Some(shard)
                    if step.from.is_some()
                        && shard.epoch() == step.from
                        && !shard.is_owned_by(step.to)
                        && takes =>
                {
                    shard.hand_off(Some(step.to));
                }
                Some(_) | None => outcome = Outcome::Stale,
            }
        }
        outcome
    }

    /// Applies each report on its own. If the next owner of a shard is recorded, it gets the shard in the same entry.
    pub(super) fn release(&mut self, index: LogIndex, reports: &[ShardReport]) -> Outcome {
        let mut outcome = Outcome::Applied;
        let epoch = Epoch { generation: self.generation, index };
        for report in reports {
            let takes = |to: &NodeId| self.nodes.get(to).is_some_and(NodeRecord::takes_shards);
            let next = self.shard(report.shard).and_then(Shard::handoff).filter(takes);
            let Some(shard) = self.shard_mut(report.shard) else {
                outcome = Outcome::Stale;
                continue;
            };
            if shard.release(report).is_err() {
                outcome = Outcome::Stale;
                continue;
            }
            if let Some(to) = next {
                shard.assign(Assignment { node: to, epoch });
            }
        }
        outcome
    }
}
