//! Takes the shards of lost nodes, and takes back nodes that renew again.
//!
//! When a node's lease has expired, `placement` chooses new owners. One entry, `LoseNode`, assigns the shards to them under
//! new epochs.

use std::time::Duration;

use tokio::time::Instant;

use super::{LeaderLoop, transfer::transfer};
use apolo_base::log::{debug, info, warn};
use apolo_base::model::whole_millis;
use apolo_consensus::placement;
use apolo_consensus::promises::Verdict;
use apolo_consensus::raft::Proposer;
use apolo_consensus::state::{Command, NodeLoss, NodePresence, State};

/// A node gives the leadership away because of a broken link only once in this time. There may be no voter that
/// reaches all nodes.
const YIELDS_EVERY: Duration = Duration::from_secs(60);

impl LeaderLoop {
    /// Carries out one verdict of the voters. The next may have changed by the time that this one is committed.
    pub(super) async fn carry_out_verdict(
        &mut self,
        proposer: &Proposer,
        state: &State,
    ) -> Result<(), ()> {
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
                if let Err(refusal) = transfer(proposer, state, Some(voter)).await {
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
