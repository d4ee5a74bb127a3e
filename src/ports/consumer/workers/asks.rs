//! Handles what consumers say about jobs.

use serde_json::{Value, value::RawValue};

use super::TooManyQueues;
use crate::consensus::state::jobs::QUEUES_MAX;
use crate::ports::api::RequestError;
use crate::ports::consumer::{
    connection::ConsumerConnection,
    incoming::{FinishedJob, WorkRequest},
    outgoing::{self, RequestProblem},
    traffic,
};
use crate::services::jobs::{FinishedRun, JobsError};

impl ConsumerConnection<'_> {
    /// Sends jobs of a queue to this consumer.
    pub(in crate::ports::consumer) fn work(
        &self,
        request: &WorkRequest,
    ) -> Result<Value, RequestProblem> {
        let WorkRequest { queue, worker, runs } = request;
        let served = self.workers.serve(self.id, &self.wake, queue, *worker, runs);
        served.map(|()| Value::Null).map_err(|TooManyQueues| {
            let why = format!("the consumers of this node already work on {QUEUES_MAX} queues, which is the maximum");
            RequestProblem::new("overloaded", why)
        })
    }

    /// Ends a job. This continues if the consumer disconnects.
    pub(in crate::ports::consumer) async fn finish_job(
        &self,
        id: Option<&RawValue>,
        finished: FinishedJob,
        bytes: usize,
    ) {
        let place = match self.reserve_memory(bytes) {
            Ok(place) => place,
            Err(problem) => return self.reply(id, Err::<(), _>(problem)).await,
        };
        let FinishedJob { job, run, end } = finished;
        let ending = self.workers.finish(job, run, end);
        let (id, outbox) = (id.map(RawValue::to_owned), self.outbox.clone());
        // It ends once the outcome is known, or when the node stops.
        tokio::spawn(async move {
            let _place = place;
            let done = match ending.await {
                Ok(FinishedRun::Ended) => Ok(Value::Null),
                Ok(FinishedRun::Late) => {
                    traffic::unexpected("result");
                    let why = format!(
                        "run {run} of job {job} was over already, so nothing was changed: the job was removed, or given to another worker"
                    );
                    Err(RequestProblem::new("late", why))
                }
                Ok(FinishedRun::Refused(refusal)) => {
                    let why = format!(
                        "{refusal}; the job is tried again later, unless it has no attempts left"
                    );
                    Err(RequestProblem::new("conflict", why))
                }
                Err(error) => Err(RequestProblem::from(error)),
            };
            let frame = match (&id, &done) {
                (Some(id), Ok(data)) => outgoing::answer(id, data),
                (None, Ok(_)) => return,
                (id, Err(problem)) => outgoing::refusal(id.as_deref(), problem),
            };
            let _ = outbox.send(frame.into()).await;
        });
    }
}

impl From<JobsError> for RequestProblem {
    fn from(error: JobsError) -> Self {
        Self::from(RequestError::for_consumers(error))
    }
}
