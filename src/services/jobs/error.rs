//! Errors of the job queue.

use thiserror::Error;

use super::ScheduleError;
use crate::batcher::SubmitError;
use apolo_consensus::state::jobs::JobRefusal;

/// Why an operation on the job queue failed.
#[derive(Debug, Error)]
pub enum JobsError {
    /// The cluster refused the operation. Nothing was changed.
    #[error("{0}")]
    Refused(#[from] JobRefusal),
    /// The data can't be written as JSON.
    #[error("the job's data can't be written as JSON: {0}")]
    Data(#[from] serde_json::Error),
    /// The schedule is not valid.
    #[error("{0}")]
    Schedule(#[from] ScheduleError),
    /// No leader answered in time. Nothing was changed.
    #[error(
        "no leader answered in time, so nothing was changed; try again. `apolo status` shows which nodes are missing"
    )]
    Unavailable,
    /// The change was sent, but its outcome is unknown.
    #[error(
        "the outcome is in doubt: the change may have been made, or may still be; a key (`once`) keeps a job from being added twice until it has ended"
    )]
    InDoubt,
    /// Too many operations are waiting on this node, or its disk is full or stalled. Nothing was changed.
    #[error(
        "too many changes of jobs are waiting on this node, or its disk is full or stalled, so nothing was changed; try again later"
    )]
    Busy,
    /// The node is stopping.
    #[error("this node is stopping, or was removed; ask another one")]
    Stopped,
}

impl From<SubmitError> for JobsError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Unavailable => Self::Unavailable,
            SubmitError::InDoubt => Self::InDoubt,
            SubmitError::Busy => Self::Busy,
            SubmitError::Stopped => Self::Stopped,
        }
    }
}
