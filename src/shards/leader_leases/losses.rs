//! Takes the shards of nodes that no longer renew their leases, and takes back nodes that renew again.

use super::LeaderLeases;
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{NodeId, whole_millis};
use apolo_consensus::placement;
use apolo_consensus::raft::Proposer;
use apolo_consensus::state::{Command, NodeLoss, NodePresence, ShardReport, State};

/// A loss has the same log target in every format.
const TARGET: &str = "apolo::control::losses";

impl LeaderLeases {
    /// One round of the leader. `reports_of` takes the reports of a lost node that are not committed yet.
    pub(crate) async fn follow(
        &self,
        proposer: &Proposer,
        state: &State,
        reports_of: impl FnOnce(NodeId) -> Vec<ShardReport>,
    ) -> Result<(), ()> {
        self.note_changed_nodes(state);
        self.lose_the_silent(proposer, state, reports_of).await?;
        self.take_back(proposer, state).await
    }

    /// Notices nodes that are new, have restarted, are lost or are back. Each gets time for its first renewal, and if
    /// its loss was proposed, the proposal is settled.
    fn note_changed_nodes(&self, state: &State) {
        let now = self.lease.clock().now();
        let mut term = self.term();
        let Some(term) = term.as_mut() else { return };
        let first = term.nodes.is_empty();
        for (id, node) in state.nodes() {
            let seen = (node.boot, node.losses, node.presence);
            if term.nodes.insert(*id, seen) == Some(seen) {
                continue;
            }
            term.leader_term.settled(*id);
            // In a term's first round, the silence of every node counts from the beginning of the term.
            if !first {
                term.leader_term.met(now, *id);
            }
        }
        term.nodes.retain(|id, _| state.nodes().contains_key(id));
    }

    /// Finds a node whose lease must have expired. Commits its loss and gives its shards to other nodes, in one entry.
    async fn lose_the_silent(
        &self,
        proposer: &Proposer,
        state: &State,
        reports_of: impl FnOnce(NodeId) -> Vec<ShardReport>,
    ) -> Result<(), ()> {
        let now = self.lease.clock().now();
        let timing = *self.lease.timing();
        let silent = {
            let mut term = self.term();
            let Some(term) = term.as_mut() else { return Err(()) };
            let present = state.nodes().iter().filter(|(id, node)| {
                **id != self.raft.id() && node.presence == NodePresence::Present
            });
            let mut silent =
                present.filter(|(id, _)| term.leader_term.is_silent(&timing, now, **id));
            let found = silent.next().map(|(id, node)| (*id, node.clone()));
            let leases = &mut term.leader_term;
            found.map(|(id, node)| (id, node, leases.silence(now, id), leases.begin_loss(id)))
        };
        let Some((id, node, silence, is_new)) = silent else { return Ok(()) };
        if !is_new && is_planted(PlantedFault::ForgottenLoss) {
            return Ok(());
        }
        let moves = placement::on_loss(state, id);
        let reports = reports_of(id);
        let shards = state.owned_by(id).count();
        let silent_ms = whole_millis(silence);
        if is_new {
            tracing::info!(target: TARGET, node = %node.name, shards, silent_ms, "the node is lost: its lease has expired");
        }
        let loss = NodeLoss { node: id, boot: node.boot, losses: node.losses };
        // A leader without a quorum can't propose, but may keep its term. The next round then finds the node again.
        if proposer.insist(Command::LoseNode { loss, reports, moves }).await {
            tracing::debug!(target: TARGET, node = %node.name, shards, "the loss is committed");
            Ok(())
        } else {
            Err(())
        }
    }

    /// Lets lost nodes own shards again once they renew their leases. A lost node can also win an election, and then
    /// renews no lease.
    async fn take_back(&self, proposer: &Proposer, state: &State) -> Result<(), ()> {
        let back = self.term().as_mut().map(|term| std::mem::take(&mut term.back));
        for id in back.into_iter().flatten().chain([self.raft.id()]) {
            let Some(node) = state.nodes().get(&id).filter(|it| it.presence == NodePresence::Lost)
            else {
                continue;
            };
            tracing::debug!(target: TARGET, node = %node.name, "the node is back");
            let life = NodeLoss { node: id, boot: node.boot, losses: node.losses };
            proposer.propose(Command::ReturnNode(life)).await?;
        }
        Ok(())
    }
}
