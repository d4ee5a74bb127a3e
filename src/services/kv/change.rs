//! Key-value operations as changes that are committed in batches.

use super::KvError;
use crate::consensus::state::{
    Command, Outcome,
    kv::{BATCH_BYTES_MAX, BATCH_OPS_MAX, BatchSender, KvBatch, KvOperation, KvOutcome},
};
use crate::services::batcher::{BatchedChange, SubmitError};

impl BatchedChange for KvOperation {
    type Outcome = KvOutcome;
    const WEIGHT_MAX: usize = BATCH_OPS_MAX;
    const BYTES_MAX: usize = BATCH_BYTES_MAX;

    fn bytes(&self) -> usize {
        self.bytes()
    }

    fn command(sent: BatchSender, ops: Vec<Self>) -> Command {
        Command::Kv(KvBatch { sent: Some(sent), now_ms: 0, ops })
    }

    fn outcomes(outcome: Outcome) -> Option<Vec<KvOutcome>> {
        if let Outcome::User(outcomes) = outcome { Some(outcomes) } else { None }
    }

    /// Releases a lock that was acquired for a caller that had given up.
    fn undo(self, outcome: &KvOutcome) -> Option<Self> {
        match (self, outcome) {
            (Self::Acquire { path, .. }, KvOutcome::Held { token }) => {
                Some(Self::Release { path, token: *token })
            }
            _ => None,
        }
    }
}

impl From<SubmitError> for KvError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Unavailable => Self::Unavailable,
            SubmitError::InDoubt => Self::InDoubt,
            SubmitError::Busy => Self::Busy,
            SubmitError::Stopped => Self::Stopped,
        }
    }
}
