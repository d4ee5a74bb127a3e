//! Which [`RequestError`] an error of the job queue is. HTTP and the WebSocket API were released with different codes.

use super::RequestError;
use apolo_services::jobs::{JobRefusal, JobsError};

impl RequestError {
    /// For HTTP and the commands.
    pub fn for_http(error: JobsError) -> Self {
        let why = error.to_string();
        match error {
            JobsError::Refused(
                JobRefusal::Length { .. } | JobRefusal::Delay(_) | JobRefusal::Long { .. },
            )
            | JobsError::Data(_)
            | JobsError::Schedule(_) => Self::Malformed(why),
            JobsError::Refused(_) => Self::Conflict(why),
            JobsError::Unavailable | JobsError::Busy => Self::Unavailable(why),
            JobsError::InDoubt | JobsError::Stopped => Self::InDoubt(why),
        }
    }

    /// For the workers of consumers.
    pub(crate) fn for_consumers(error: JobsError) -> Self {
        let why = error.to_string();
        match error {
            JobsError::Refused(_) | JobsError::Data(_) | JobsError::Schedule(_) => {
                Self::Conflict(why)
            }
            JobsError::InDoubt => Self::InDoubt(why),
            JobsError::Unavailable | JobsError::Busy | JobsError::Stopped => Self::Unavailable(why),
        }
    }
}
