//! Commits the guild counts of the node's shards.

use super::{proposing::Proposing, uncommitted_guild_counts};
use apolo_base::log::debug;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, GuildCountReport, Outcome};

/// Proposes guild counts, one proposal at a time.
#[derive(Debug)]
pub(in crate::agent) struct GuildCountProposer {
    raft: RaftHandle,
    proposing: Proposing,
}

impl GuildCountProposer {
    pub(in crate::agent) fn new(raft: RaftHandle) -> Self {
        Self { raft, proposing: Proposing::default() }
    }

    /// Proposes these reports, unless a proposal is in progress. Returns whether it did.
    pub(in crate::agent) fn propose(&mut self, reports: Vec<GuildCountReport>) -> bool {
        if reports.is_empty() || self.proposing.is_under_way() {
            return false;
        }
        let raft = self.raft.clone();
        self.proposing.begin(async move {
            commit(&raft, uncommitted_guild_counts::entries(reports)).await;
        });
        true
    }

    /// Waits until the current proposal has finished.
    pub(in crate::agent) async fn settled(&mut self) {
        self.proposing.settled().await;
    }
}

/// Commits the entries one after the other. Returns false as soon as one fails, for example because too few voters are
/// connected. The later ones build on it, so the caller has to work out the reports again.
pub(in crate::agent) async fn commit(
    raft: &RaftHandle,
    entries: Vec<Vec<GuildCountReport>>,
) -> bool {
    for entry in entries {
        match raft.propose_at_the_end(Command::CountGuilds(entry)).await {
            Ok(Outcome::Applied) => {}
            Ok(outcome) => {
                debug!(?outcome, "the cluster did not accept the guild counts");
                return false;
            }
            Err(error) => {
                debug!(%error, "the guild counts are not committed yet");
                return false;
            }
        }
    }
    true
}
