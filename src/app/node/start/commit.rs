//! Commits the commands that a node's start depends on.

use crate::app::node::NodeError;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{Command, Outcome};

/// How often to propose a command that the start depends on. The leader may be lost in the meantime, and the next one
/// is soon known.
const COMMIT_ATTEMPTS_MAX: usize = 3;

/// Commits a command that the cluster must not refuse. The command may take effect twice.
pub(in crate::app::node) async fn commit(
    raft: &RaftHandle,
    command: Command,
) -> Result<(), NodeError> {
    let mut attempts = 1;
    let outcome = loop {
        match raft.propose(command.clone()).await {
            Ok(outcome) => break outcome,
            Err(error) if error.is_retryable() && attempts < COMMIT_ATTEMPTS_MAX => attempts += 1,
            Err(error) => return Err(error.into()),
        }
    };
    match outcome {
        Outcome::Applied
        | Outcome::Stale
        | Outcome::User(_)
        | Outcome::Restored(_)
        | Outcome::Jobs(_) => Ok(()),
        Outcome::Refused(refusal) => Err(NodeError::Refused(refusal)),
    }
}
