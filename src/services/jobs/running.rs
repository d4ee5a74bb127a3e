//! A job as its handler sees it, and how it can end.

use std::{error::Error, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use super::{AddJob, AssignedJob, JobQueue, Jobs, JobsError};
use crate::kv::Kv;
use apolo_base::model::{ClusterId, JobId, RunToken, whole_millis};
use apolo_consensus::state::{
    jobs::{JobRecord, NewJob, RunEnd},
    kv::{Condition, KeyPath, KvOperation},
};

/// An error of a job's handler. It is logged, and counts as a failed attempt.
pub type JobError = Box<dyn Error + Send + Sync>;

/// A job that is being handled, and access to the [key-value data](Self::kv) and [queues](Self::jobs).
#[derive(Clone, Debug)]
pub struct RunningJob {
    pub(super) id: JobId,
    pub(super) run: RunToken,
    pub(super) job: JobRecord,
    pub(super) cancelled: CancellationToken,
    pub(super) jobs: Jobs,
    pub(super) kv: Kv,
    pub(super) cluster: Option<ClusterId>,
}

impl RunningJob {
    pub(super) fn new(assigned: &AssignedJob, jobs: Jobs, kv: Kv) -> Self {
        let AssignedJob { id, run, job, cancelled, .. } = assigned;
        let cluster = jobs.state().cluster();
        let job = job.clone();
        let cancelled = cancelled.clone();
        Self { id: *id, run: *run, job, cancelled, jobs, kv, cluster }
    }

    /// The job's id. Send it along to other systems that can recognise a repeated request by it.
    #[must_use]
    pub const fn id(&self) -> JobId {
        self.id
    }

    /// Names this run. It is higher than that of every earlier run of the job, so that another system can refuse what
    /// an earlier one still sends.
    #[must_use]
    pub const fn run(&self) -> RunToken {
        self.run
    }

    /// What kind of job it is.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.job.spec.name
    }

    /// The queue that the job is in.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.job.spec.queue
    }

    /// The job's data as JSON.
    #[must_use]
    pub fn data(&self) -> &Bytes {
        &self.job.spec.data
    }

    /// Which attempt this is, from 1 on. Attempts that ended because a worker was lost do not count.
    #[must_use]
    pub const fn attempt(&self) -> u16 {
        self.job.attempts.saturating_add(1)
    }

    /// Is cancelled when this run is over for the cluster: the node has lost its lease, the job was removed, or its time
    /// limit has passed. The job may be running elsewhere by then. If the handler then returns nothing, the job counts as
    /// not done; a [`JobEnd`] still counts if no other node has the job.
    #[must_use]
    pub const fn cancelled(&self) -> &CancellationToken {
        &self.cancelled
    }

    /// A nonce for a Discord message that this job sends. With `enforce_nonce`, Discord returns the first message
    /// instead of sending a second one, if the job is repeated within a few minutes.
    #[must_use]
    pub fn nonce(&self) -> String {
        nonce(self.cluster, self.id)
    }

    /// The key-value store.
    #[must_use]
    pub const fn kv(&self) -> &Kv {
        &self.kv
    }

    /// A queue.
    #[must_use]
    pub fn jobs(&self, queue: impl Into<Arc<str>>) -> JobQueue {
        self.jobs.queue(queue)
    }

    /// Ends the job as done. Return this from the handler to write keys or add jobs in the same atomic step.
    pub const fn done(&self) -> JobEnd {
        JobEnd::new(RunEnd::Done)
    }

    /// Tries the job again after this time, without counting an attempt: for example, when Discord answers 429.
    pub fn again_after(&self, delay: Duration) -> JobEnd {
        let after_ms = whole_millis(delay);
        JobEnd::new(RunEnd::Again { after_ms, error: None })
    }

    /// Gives the job up, however many attempts are left.
    pub fn fail(&self, error: impl Into<Arc<str>>) -> JobEnd {
        JobEnd::new(RunEnd::Failed { error: error.into() })
    }
}

/// The nonce for a Discord message that a job sends.
#[doc(hidden)]
pub fn nonce(cluster: Option<ClusterId>, job: JobId) -> String {
    // At most 25 characters: part of the cluster's id, because a new cluster counts jobs from 1 again.
    let cluster = cluster.map_or(0, |ClusterId(id)| id.as_u64_pair().0 >> 32);
    format!("{cluster:08x}{:x}", job.0)
}

/// The result of a run, and the changes that are committed atomically with it.
#[derive(Clone, Debug)]
#[must_use = "the job ends like this if the handler returns it"]
pub struct JobEnd {
    pub(super) how: RunEnd,
    pub(super) jobs: Vec<NewJob>,
    pub(super) writes: Vec<KvOperation>,
}

impl JobEnd {
    /// An end without anything else.
    pub const fn new(how: RunEnd) -> Self {
        Self { how, jobs: Vec::new(), writes: Vec::new() }
    }

    /// An end with which these jobs are added and these keys are written.
    #[doc(hidden)]
    pub const fn with(how: RunEnd, jobs: Vec<NewJob>, writes: Vec<KvOperation>) -> Self {
        Self { how, jobs, writes }
    }

    /// Sets a value in the key-value store.
    pub fn put(
        self,
        namespace: impl Into<Arc<str>>,
        key: impl Into<Arc<str>>,
        value: impl Into<Bytes>,
    ) -> Self {
        let path = KeyPath::new(namespace, key);
        let value = value.into();
        self.write(KvOperation::Put { path, value, ttl_ms: None, condition: Condition::Always })
    }

    /// Adds to a counter in the key-value store.
    pub fn increment(
        self,
        namespace: impl Into<Arc<str>>,
        key: impl Into<Arc<str>>,
        by: i64,
    ) -> Self {
        self.write(KvOperation::Increment { path: KeyPath::new(namespace, key), by, ttl_ms: None })
    }

    /// Does any other key-value operation.
    pub fn write(mut self, operation: KvOperation) -> Self {
        self.writes.push(operation);
        self
    }

    /// Adds a job.
    ///
    /// # Errors
    ///
    /// [`JobsError::Data`].
    pub fn add_job(mut self, job: AddJob) -> Result<Self, JobsError> {
        self.jobs.push(job.into_new()?);
        Ok(self)
    }
}

/// What a job's handler may return: nothing, a [`JobEnd`], or a `Result` with one of them and an error. An error counts
/// as a failed attempt.
pub trait IntoJobEnd {
    /// Converts the value. `None` means that the job is done.
    ///
    /// # Errors
    ///
    /// The handler's error.
    fn into_job_end(self) -> Result<Option<JobEnd>, JobError>;
}

impl IntoJobEnd for () {
    fn into_job_end(self) -> Result<Option<JobEnd>, JobError> {
        Ok(None)
    }
}

impl IntoJobEnd for JobEnd {
    fn into_job_end(self) -> Result<Option<JobEnd>, JobError> {
        Ok(Some(self))
    }
}

impl<T: IntoJobEnd, E: Into<JobError>> IntoJobEnd for Result<T, E> {
    fn into_job_end(self) -> Result<Option<JobEnd>, JobError> {
        self.map_err(Into::into)?.into_job_end()
    }
}
