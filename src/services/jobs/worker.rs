//! Workers in Rust: closures that handle the jobs of a queue.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _};
use rand::RngExt as _;
use serde::de::DeserializeOwned;
use tokio::{runtime::Handle, task::JoinSet, time::timeout};

use super::{AssignedJob, IntoJobEnd, JobEnd, JobError, JobRefusal, Jobs, JobsError, RunningJob};
use crate::kv::Kv;
use apolo_base::log::{error, warn};
use apolo_base::model::{JobId, RunToken, panic_text, whole_millis};
use apolo_base::vital::vital;
use apolo_consensus::state::jobs::{JobRecord, RunEnd};

/// The first pause after a failed attempt. It doubles with each one: 12 attempts take 68 minutes, since Discord can be
/// away for an hour.
const FIRST_PAUSE: Duration = Duration::from_secs(2);

/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// How a worker handles jobs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Worker {
    at_once: u32,
    within: Duration,
    attempts: u16,
}

impl Default for Worker {
    fn default() -> Self {
        Self::at_once(16)
    }
}

impl Worker {
    /// Handles `at_once` jobs at once on each node, with a time limit of 10 minutes and 12 attempts for each job.
    #[must_use]
    pub const fn at_once(at_once: u32) -> Self {
        Self { at_once, within: Duration::from_mins(10), attempts: 12 }
    }

    /// Sets the time limit of an attempt. After that, the job is cancelled, and the attempt has failed.
    #[must_use]
    pub const fn within(self, within: Duration) -> Self {
        Self { within, ..self }
    }

    /// Sets how often a job is tried that does not say so itself.
    #[must_use]
    pub const fn attempts(self, attempts: u16) -> Self {
        Self { attempts, ..self }
    }

    /// How many jobs it handles at once.
    #[doc(hidden)]
    pub const fn slots(&self) -> u32 {
        self.at_once
    }

    /// The same with another number of slots.
    #[doc(hidden)]
    pub const fn with_slots(self, at_once: u32) -> Self {
        Self { at_once, ..self }
    }

    /// The time limit of an attempt.
    #[doc(hidden)]
    pub const fn time_limit(&self) -> Duration {
        self.within
    }

    /// The error of an attempt that has reached the time limit.
    #[doc(hidden)]
    pub fn too_late(&self) -> String {
        format!("it took longer than {:?}", self.within)
    }

    /// Reports how a run ended. An error means that the attempt has failed, and so does a refusal of what comes with the
    /// end: the job is then tried again later, unless it has no attempts left.
    #[doc(hidden)]
    pub async fn finish(
        &self,
        jobs: &Jobs,
        (id, run): (JobId, RunToken),
        job: &JobRecord,
        end: Result<JobEnd, String>,
    ) -> Result<FinishedRun, JobsError> {
        let failed = |error: &str| {
            let queue = &job.spec.queue;
            let attempt = job.attempts.saturating_add(1);
            warn!(job = %id, %queue, %error, attempt, "a job failed");
            JobEnd::new(self.after_failure(job, error, rand::rng().random()))
        };
        let end = end.unwrap_or_else(|error| failed(&error));
        let refusal = match jobs.end_when_room(id, run, job, end).await {
            Ok(true) => return Ok(FinishedRun::Ended),
            Ok(false) => return Ok(FinishedRun::Late),
            Err(JobsError::Refused(refusal)) => refusal,
            Err(error) => return Err(error),
        };
        let is_current = jobs.end(id, run, failed(&refusal.to_string())).await?;
        Ok(if is_current { FinishedRun::Refused(refusal) } else { FinishedRun::Late })
    }

    /// How an attempt ends that has failed.
    fn after_failure(&self, job: &JobRecord, error: &str, spread: f64) -> RunEnd {
        let attempt = job.attempts.saturating_add(1);
        let error = Arc::from(error);
        if attempt >= job.spec.attempts_max.unwrap_or(self.attempts) {
            return RunEnd::Failed { error };
        }
        let doubled =
            FIRST_PAUSE.saturating_mul(1 << u32::from(attempt - 1).min(16)).min(PAUSE_MAX);
        // ±20 %, so that jobs that failed together are not tried together.
        let after = doubled.mul_f64(0.8 + 0.4 * spread);
        RunEnd::Again { after_ms: whole_millis(after), error: Some(error) }
    }
}

/// The outcome of reporting the end of a run.
#[derive(Clone, Debug, Eq, PartialEq)]
#[doc(hidden)]
pub enum FinishedRun {
    /// It has ended as reported.
    Ended,
    /// It was over already, and nothing was changed: the job was returned, removed, or given to another worker.
    Late,
    /// The jobs or writes that came with the end were refused, so the job is tried again later, or has failed.
    Refused(JobRefusal),
}

pub(super) type Run =
    dyn Fn(RunningJob) -> BoxFuture<'static, Result<Option<JobEnd>, JobError>> + Send + Sync;

/// The job handlers of a bot, by queue.
#[derive(Clone, Default)]
pub struct Workers(Vec<(Arc<str>, Worker, Arc<Run>)>);

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(queue, worker, _)| (queue, worker))).finish()
    }
}

impl Workers {
    /// Handles the jobs of a queue with `handler`.
    pub fn register<T, F, Fut>(&mut self, queue: impl Into<Arc<str>>, worker: Worker, handler: F)
    where
        T: DeserializeOwned + Send + 'static,
        F: Fn(RunningJob, T) -> Fut + Send + Sync + 'static,
        Fut: Future<Output: IntoJobEnd> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let run = move |job: RunningJob| {
            let handler = Arc::clone(&handler);
            async move {
                let data = match serde_json::from_slice(job.data()) {
                    Ok(data) => data,
                    // Another attempt would find the same data.
                    Err(error) => {
                        return Ok(Some(job.fail(format!("the data can't be read: {error}"))));
                    }
                };
                handler(job, data).await.into_job_end()
            }
            .boxed()
        };
        self.0.push((queue.into(), worker, Arc::new(run)));
    }

    /// Handles jobs until the node stops. Handlers run on `runtime`.
    #[doc(hidden)]
    pub fn start(&self, jobs: &Jobs, kv: &Kv, runtime: &Handle) {
        for (queue, worker, run) in &self.0 {
            let server = jobs.serve(queue.clone(), worker.at_once);
            let jobs = jobs.clone();
            let kv = kv.clone();
            let worker = *worker;
            let run = Arc::clone(run);
            runtime.spawn(vital("a worker for jobs", async move {
                let mut server = server;
                let mut running = JoinSet::new();
                while let Some(assigned) = server.next().await {
                    while running.try_join_next().is_some() {}
                    running.spawn(handle(
                        assigned,
                        worker,
                        Arc::clone(&run),
                        jobs.clone(),
                        kv.clone(),
                    ));
                }
                running.detach_all();
            }));
        }
    }
}

/// Handles one job, and reports how it ended.
pub(super) async fn handle(
    assigned: AssignedJob,
    worker: Worker,
    run: Arc<Run>,
    jobs: Jobs,
    kv: Kv,
) {
    let job = RunningJob::new(&assigned, jobs.clone(), kv);
    if !assigned.may_begin() {
        return jobs.give_back(assigned.id, assigned.run).await;
    }
    let handled = AssertUnwindSafe(async { run(job).await }).catch_unwind();
    let end = match timeout(worker.within, handled).await {
        Ok(Ok(Ok(Some(end)))) => Ok(end),
        // The handler may have stopped early, so the job is done again.
        Ok(Ok(Ok(None))) if assigned.cancelled.is_cancelled() => Ok(JobEnd::new(RunEnd::Returned)),
        Ok(Ok(Ok(None))) => Ok(JobEnd::new(RunEnd::Done)),
        Ok(Ok(Err(error))) => Err(error.to_string()),
        Ok(Err(panic)) => Err(format!("the handler panicked: {}", panic_text(&*panic))),
        Err(_) => Err(worker.too_late()),
    };
    // For what the handler has started beside itself.
    assigned.cancelled.cancel();
    let AssignedJob { id, run, job, .. } = &assigned;
    let queue = &job.spec.queue;
    match worker.finish(&jobs, (*id, *run), job, end).await {
        Ok(FinishedRun::Ended | FinishedRun::Refused(_)) | Err(JobsError::Stopped) => {}
        Ok(FinishedRun::Late) => {
            warn!(job = %id, %queue, "a job ended after it had been given to another node")
        }
        Err(error) => error!(job = %id, %queue, %error, "the end of a job was refused"),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::jobs::{JobSpec, JobStatus};
    use apolo_base::model::UnixMillis;

    #[test]
    fn pauses_double_and_the_twelfth_attempt_is_the_last() {
        let pause_seconds = |attempts| {
            let job = JobRecord {
                spec: Arc::new(JobSpec::new("mail".into(), "a".into(), Bytes::new())),
                added_at: UnixMillis(0),
                attempts,
                losses: 0,
                error: None,
                status: JobStatus::Waiting { since_ms: 0 },
            };
            let end = Worker::default().after_failure(&job, "no", 0.5);
            if let RunEnd::Again { after_ms, .. } = end { Some(after_ms / 1_000) } else { None }
        };

        assert_eq!([0, 1, 10, 11].map(pause_seconds), [Some(2), Some(4), Some(2_048), None]);
    }
}
