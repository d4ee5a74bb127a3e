//! Proposes commands within one term. A decision that was made in one term must not be proposed in another.

use super::{error::ProposeError, handle::RaftHandle};
use crate::state::{Command, Outcome};
use apolo_base::log::{debug, warn};

/// Proposes commands while this node leads one term.
#[derive(Clone, Debug)]
pub struct Proposer {
    raft: RaftHandle,
    term: u64,
}

impl Proposer {
    /// A proposer for the leader of `term`.
    pub const fn new(raft: RaftHandle, term: u64) -> Self {
        Self { raft, term }
    }

    /// The Raft node to which this proposes.
    pub const fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// The term in which this proposes.
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// Proposes a command, and logs a refusal or a failure.
    #[expect(clippy::result_unit_err, reason = "the cause is logged here, and callers need none")]
    pub async fn propose(&self, command: Command) -> Result<Outcome, ()> {
        let kind = command.kind();
        match self.raft.propose_in(self.term, command).await {
            Ok(outcome) => {
                if matches!(outcome, Outcome::Refused(_)) {
                    warn!(command = kind, ?outcome, "a proposal was refused");
                }
                Ok(outcome)
            }
            Err(error) => {
                log_failure(kind, &error);
                Err(())
            }
        }
    }

    /// Repeats a proposal until its result is known. The command must have the same effect if it is applied more than
    /// once. Returns `false` if the term has ended, or if the leader has no quorum now.
    pub async fn insist(&self, command: Command) -> bool {
        loop {
            match self.raft.propose_in(self.term, command.clone()).await {
                Ok(_) => return true,
                Err(ProposeError::Unknown { .. } | ProposeError::Overloaded) => {}
                Err(error) => {
                    log_failure(command.kind(), &error);
                    return false;
                }
            }
        }
    }
}

fn log_failure(command: &str, error: &ProposeError) {
    match error {
        // A leader without a quorum tries again ten times a second. The end of its lease is logged once.
        ProposeError::NotLeader { .. } => debug!(command, %error, "a proposal failed"),
        _ => warn!(command, %error, "a proposal failed"),
    }
}
