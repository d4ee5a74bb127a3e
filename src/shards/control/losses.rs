//! Takes the shards of lost nodes, and takes back nodes that renew again.

use std::time::Duration;

use tokio::time::Instant;

use super::{LeaderLoop, transfer::transfer};
use crate::base::hooks::{PlantedFault, is_planted};
use crate::base::log::{debug, info, warn};
use crate::base::model::{Format, whole_millis};
use crate::consensus::placement;
use crate::consensus::promises::Verdict;
use crate::consensus::raft::Proposer;
use crate::consensus::state::{Command, NodeLoss, NodePresence, State};

/// A node gives the leadership away because of a broken link only once in this time. There may be no voter that
/// reaches all nodes.
const YIELDS_EVERY: Duration = Duration::from_secs(60);

impl LeaderLoop {
    pub(super) async fn follow_leases(
        &mut self,
        proposer: &Proposer,
        state: &State,
    ) -> Result<(), ()> {
        if state.format() >= Format::VOTER_LEASES {
            return self.carry_out_verdict(proposer, state).await;
        }
        self.note_changed_nodes(state);
        self.lose_the_silent(proposer, state).await?;
        self.take_back(proposer, state).await
    }

    /// Carries out one verdict of the voters. The next may have changed by the time that this one is committed.
    async fn carry_out_verdict(&mut self, proposer: &Proposer, state: &State) -> Result<(), ()> {
        let is_open = |(life, verdict): &(NodeLoss, Verdict)| {
            state.life(life.node) == Some(*life)
                && match verdict {
                    Verdict::Lost => true,
                    Verdict::Back => state.nodes()[&life.node].presence == NodePresence::Lost,
                    _ => state.may_have_lease(life.node),
                }
        };
        let verdicts = self.verdicts.borrow().clone();
        let Some((life, verdict)) = verdicts.into_iter().find(is_open) else { return Ok(()) };
        let node = &state.nodes()[&life.node].name;
        let command = match verdict {
            Verdict::HeardBy(voter)
                if self.yielded.is_none_or(|at| at.elapsed() >= YIELDS_EVERY) =>
            {
                warn!(%node, "the link to the node is down; a voter that reaches it takes the leadership");
                self.yielded = Some(Instant::now());
                if let Err(refusal) =
                    transfer(&self.lease_server, proposer, state, Some(voter)).await
                {
                    warn!(?refusal, "could not transfer the leadership");
                }
                return Err(());
            }
            Verdict::Silent | Verdict::HeardBy(_) | Verdict::Lagging => Command::BeginLoss(life),
            Verdict::Lost => {
                let reports = self.reports.of(state, life.node);
                Command::LoseNode {
                    loss: life,
                    reports,
                    moves: placement::on_loss(state, life.node),
                }
            }
            Verdict::Back => Command::ReturnNode(life),
        };
        let silent_ms = self.voter.silence(life).map(whole_millis);
        proposer.propose(command).await?;
        let shards = state.owned_by(life.node).count();
        match verdict {
            Verdict::Lost => {
                info!(%node, shards, silent_ms, "the node is lost: its lease has expired")
            }
            Verdict::Lagging => {
                warn!(%node, "the node does not keep up with the log, so its work moves")
            }
            _ => debug!(%node, ?verdict, "the verdict is committed"),
        }
        Ok(())
    }
}

/// The same in older formats, in which the leader grants the leases.
impl LeaderLoop {
    /// Notices nodes that are new, have restarted, are lost or are back. Each gets time for its first renewal, and if
    /// its loss was proposed, the proposal is settled.
    fn note_changed_nodes(&mut self, state: &State) {
        let now = self.lease.clock().now();
        let mut term = self.lease_server.term();
        let Some(term) = term.as_mut() else { return };
        let first = self.nodes.is_empty();
        for (id, node) in state.nodes() {
            let seen = (node.boot, node.losses, node.presence);
            if self.nodes.insert(*id, seen) == Some(seen) {
                continue;
            }
            term.leader_term.settled(*id);
            // In a term's first round, the silence of every node counts from the beginning of the term.
            if !first {
                term.leader_term.met(now, *id);
            }
        }
        self.nodes.retain(|id, _| state.nodes().contains_key(id));
    }

    /// Finds a node whose lease must have expired. Commits its loss and gives its shards to other nodes, in one entry.
    async fn lose_the_silent(&mut self, proposer: &Proposer, state: &State) -> Result<(), ()> {
        let now = self.lease.clock().now();
        let timing = *self.lease.timing();
        let silent = {
            let mut term = self.lease_server.term();
            let Some(term) = term.as_mut() else { return Err(()) };
            let present = state
                .nodes()
                .iter()
                .filter(|(id, node)| **id != self.me && node.presence == NodePresence::Present);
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
        let reports = self.reports.of(state, id);
        let shards = state.owned_by(id).count();
        let silent_ms = whole_millis(silence);
        if is_new {
            info!(node = %node.name, shards, silent_ms, "the node is lost: its lease has expired");
        }
        let loss = NodeLoss { node: id, boot: node.boot, losses: node.losses };
        // A leader without a quorum can't propose, but may keep its term. The next round then finds the node again.
        if proposer.insist(Command::LoseNode { loss, reports, moves }).await {
            debug!(node = %node.name, shards, "the loss is committed");
            Ok(())
        } else {
            Err(())
        }
    }

    /// Lets lost nodes own shards again once they renew their leases. A lost node can also win an election, and then
    /// renews no lease.
    async fn take_back(&mut self, proposer: &Proposer, state: &State) -> Result<(), ()> {
        let back = self.lease_server.term().as_mut().map(|term| std::mem::take(&mut term.back));
        for id in back.into_iter().flatten().chain([self.me]) {
            let Some(node) = state.nodes().get(&id).filter(|it| it.presence == NodePresence::Lost)
            else {
                continue;
            };
            debug!(node = %node.name, "the node is back");
            let life = NodeLoss { node: id, boot: node.boot, losses: node.losses };
            proposer.propose(Command::ReturnNode(life)).await?;
        }
        Ok(())
    }
}
