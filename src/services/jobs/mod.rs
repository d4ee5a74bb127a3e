//! The job queue: work that survives the process that does it.
//!
//! - An added job is done at least once, as long as a majority of the voters keep their disks. It runs twice only if its
//!   node or process was lost or frozen.
//! - A job stays with its worker for as long as it takes. If the worker's node is lost, the job starts elsewhere after
//!   about two seconds.
//! - Key-value writes and further jobs can be committed together with a job's end, in one atomic step.
//!
//! All nodes hold all jobs in memory, at most 48 MiB. Keep a longer backlog in a database.
//!
//! ```text
//!  JobQueue::add, RunningJob::end ──▶ BatchQueue ──▶ RaftHandle ──▶ state::jobs, on all replicas
//!                                                                        │ a job was given to this node
//!  handler ◀── AssignedJob ◀── Dispatcher ◀──────────────────────────────┘
//! ```
//!
//! In code: a bot registers workers with `Apolo::work`, and adds jobs with
//! `Context::jobs`.
//!
//! The dispatcher passes a job to a worker only while the node has a lease.

mod assigned;
mod calendar;
mod cron;
mod dispatcher;
mod error;
mod queue;
mod running;
mod step;
#[cfg(test)]
mod tests;
mod traffic;
mod worker;

#[cfg(any(test, feature = "testing"))]
pub use cron::fuzz;

pub use assigned::{AssignedJob, JobServer};
pub use calendar::{ClusterClock, next_time};
pub use cron::ScheduleError;
pub use error::JobsError;
pub use queue::{AddJob, JobQueue};
pub use running::{IntoJobEnd, JobEnd, JobError, RunningJob, nonce};
pub(crate) use traffic::QueueLabels;
pub use worker::{FinishedRun, Worker, Workers};

#[doc(no_inline)]
pub use apolo_base::model::{JobId, RunToken};
pub use apolo_consensus::state::jobs::{
    AddedJob, JobPriority, JobRate, JobRecord, JobRefusal, JobSpec, JobStart, JobStatus, NewJob,
    QueueLimits, Schedule,
};

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::batcher::{BatchQueue, DueWork};
use apolo_base::model::BootEpoch;
use apolo_consensus::lease::OwnLease;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{
    Command, State,
    jobs::{ERROR_BYTES_MAX, JobBatch, JobOutcome, JobStep, RunEnd},
};
use cron::CronSchedule;
use dispatcher::{Dispatcher, DispatcherNotice};
use traffic::Traffic;

/// The most steps that wait on one node: a few batches. At most 24 MiB of the longest.
const STEPS_MAX: usize = 256;

/// How long a call may take by default, as for the key-value store.
pub const WITHIN: Duration = Duration::from_secs(10);

/// How soon a call tries again when the queue is full, or when no leader is known.
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// How long the end of a job waits for room for the jobs that it adds. It keeps its slot meanwhile, and the jobs that
/// would make room may need that slot.
const ROOM_WITHIN: Duration = Duration::from_secs(3);

/// How long a node waits for the beginning of a run that was given to another node. Usually, it has it already.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);

/// How long a node that stops may take to return its jobs: a few batches. Otherwise they count as lost.
const RETURN_WITHIN: Duration = Duration::from_secs(1);

/// Starts delayed jobs, and returns those of lost nodes. A change of leader delays them by at most the tick.
const DUE: DueWork = DueWork {
    next: |state| state.jobs().next_due(state.nodes()),
    batch: || Command::Jobs(JobBatch::default()),
    tick: Duration::from_secs(1),
};

/// Removes old failed jobs. With the tick of [`DUE`], one failed job would cost an entry each second for two weeks.
const EXPIRY: DueWork = DueWork {
    next: |state| state.jobs().next_expiry(),
    batch: || Command::Jobs(JobBatch::default()),
    tick: Duration::from_mins(10),
};

/// What the job queue needs from its node.
#[derive(Debug)]
pub struct Options {
    /// Raft, which replicates the batches.
    pub raft: RaftHandle,
    /// The number of this start of the node.
    pub boot: BootEpoch,
    /// The node's lease. Jobs are cancelled when it ends.
    pub lease: OwnLease,
    /// The clock for jobs that start at a time of day.
    pub clock: Arc<dyn ClusterClock>,
}

/// Access to the job queue. Cheap to clone. After the node has stopped, calls return [`JobsError::Stopped`].
#[derive(Clone, Debug)]
pub struct Jobs {
    steps: BatchQueue<JobStep>,
    states: watch::Receiver<Arc<State>>,
    notices: mpsc::UnboundedSender<DispatcherNotice>,
    traffic: Traffic,
    clock: Arc<dyn ClusterClock>,
    within: Duration,
}

impl Jobs {
    /// Returns the access, and a future that must run until `stop` is cancelled.
    pub fn new(
        options: Options,
        stop: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let Options { raft, boot, lease, clock } = options;
        let (steps, batcher) = BatchQueue::new(raft.clone(), boot, STEPS_MAX);
        // Bounded by the node's slots: each job and each worker sends a few.
        let (notices, inbox) = mpsc::unbounded_channel();
        let states = raft.states();
        let traffic = Traffic::default();
        let own_clock = Arc::clone(&clock);
        let jobs = Self { steps, states, notices, traffic, clock: own_clock, within: WITHIN };
        let dispatcher = Dispatcher::new(raft.id(), boot, jobs.clone(), inbox);
        let running = Box::pin(async move {
            tokio::join!(
                batcher.run(),
                dispatcher.run(lease),
                DUE.run(raft.clone()),
                EXPIRY.run(raft.clone()),
                calendar::watch_clock(Arc::clone(&clock)),
                calendar::run(raft, clock),
            )
        });
        let running = async move {
            stop.run_until_cancelled(running).await;
        };
        (jobs, running)
    }

    /// The job queue of a node that has stopped, for tests of what holds one.
    #[cfg(any(test, feature = "testing"))]
    #[doc(hidden)]
    pub fn stopped(states: watch::Receiver<Arc<State>>) -> Self {
        let (notices, _) = mpsc::unbounded_channel();
        let steps = BatchQueue::stopped();
        let traffic = Traffic::default();
        Self {
            steps,
            states,
            notices,
            traffic,
            clock: Arc::new(calendar::MachineClock),
            within: WITHIN,
        }
    }

    /// The same, with another time limit for each call.
    #[must_use]
    pub fn within(&self, within: Duration) -> Self {
        Self { within, ..self.clone() }
    }

    /// A queue, which need not be created.
    #[must_use]
    pub fn queue(&self, name: impl Into<Arc<str>>) -> JobQueue {
        JobQueue::new(self.clone(), name.into())
    }

    /// The state as this node knows it.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.states.borrow())
    }

    /// Runs up to `slots` jobs of a queue at once, until the returned server is dropped.
    #[must_use]
    pub fn serve(&self, queue: impl Into<Arc<str>>, slots: u32) -> JobServer {
        JobServer::new(self.notices.clone(), queue.into(), slots)
    }

    /// Accepts no more jobs, and waits for those that run. After `within`, the rest is cancelled and returned, so that
    /// other nodes can run it.
    pub async fn close(&self, within: Duration) {
        let (closed, mut is_closed) = oneshot::channel();
        let _ = self.notices.send(DispatcherNotice::Close(closed));
        if timeout(within, &mut is_closed).await.is_err() {
            let _ = self.notices.send(DispatcherNotice::GiveBack);
            let _ = timeout(RETURN_WITHIN, is_closed).await;
        }
    }

    /// Accepts jobs again after [`Jobs::close`].
    #[doc(hidden)]
    pub fn reopen(&self) {
        let _ = self.notices.send(DispatcherNotice::Reopen);
    }

    /// Commits a step, and returns its outcome. If the queue is full, this waits for room until the deadline.
    ///
    /// # Errors
    ///
    /// [`JobsError`], also if the cluster refuses the step.
    pub async fn submit(&self, mut step: JobStep) -> Result<JobOutcome, JobsError> {
        step::check(&step)?;
        let deadline = Instant::now() + self.within;
        self.date_delays(&mut step);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let refusal = match self.steps.submit(step.clone(), left).await? {
                JobOutcome::Refused(refusal) => refusal,
                outcome => return Ok(outcome),
            };
            let JobRefusal::Full { limit, more, .. } = refusal else { return Err(refusal.into()) };
            // An attempt just before the deadline would end in doubt.
            let last_attempt = deadline - self.within / 10;
            if timeout_at(last_attempt, self.has_room(more, limit)).await.is_err() {
                return Err(refusal.into());
            }
        }
    }

    /// Waits until `more` bytes fit below `limit`, as far as this node knows. A refused step is written to the log too,
    /// so it is not repeated before that.
    async fn has_room(&self, more: u64, limit: u64) {
        loop {
            sleep(RETRY_EVERY).await;
            if self.state().jobs().bytes() + more <= limit {
                return;
            }
        }
    }

    /// Lets the delays of a step go on while the cluster has no leader.
    fn date_delays(&self, step: &mut JobStep) {
        step::date_delays(step, || self.clock.now());
    }

    /// Sets a schedule. See [`JobQueue::schedule`].
    ///
    /// # Errors
    ///
    /// [`JobsError`].
    pub async fn schedule(
        &self,
        spec: Arc<JobSpec>,
        pattern: &str,
        zone: &str,
    ) -> Result<(), JobsError> {
        let cron = CronSchedule::parse(pattern, zone)?;
        let deadline = Instant::now() + self.within;
        // By this machine's clock alone, the schedule could fire for a time in the past, or skip one.
        let from = loop {
            match self.clock.now() {
                Some(now) => break now,
                None if Instant::now() >= deadline => return Err(JobsError::Unavailable),
                None => sleep(RETRY_EVERY).await,
            }
        };
        if cron.next(from).is_none() {
            return Err(ScheduleError::Never(pattern.to_owned()).into());
        }
        let pattern = pattern.into();
        let zone = zone.into();
        let jobs = self.within(deadline.saturating_duration_since(Instant::now()));
        jobs.submit(JobStep::Schedule { spec, pattern, zone, from }).await.map(drop)
    }

    /// Reports how a run has ended, and returns once that is known. Returns false if the run was over already: then
    /// nothing was changed.
    ///
    /// # Errors
    ///
    /// [`JobsError::Refused`] if something that comes with the end was refused; the job then still runs.
    /// [`JobsError::Stopped`].
    pub async fn end(&self, id: JobId, run: RunToken, end: JobEnd) -> Result<bool, JobsError> {
        let JobEnd { mut how, jobs, writes } = end;
        if let RunEnd::Failed { error } | RunEnd::Again { error: Some(error), .. } = &mut how {
            // No more is stored, and a very long error would not fit into a batch.
            *error = Arc::from(&error[..error.floor_char_boundary(ERROR_BYTES_MAX)]);
        }
        let ending = self.traffic.end(run, &how, self.state().jobs().get(id));
        let mut step = JobStep::End { job: id, run, how, jobs, writes };
        step::check(&step)?;
        self.date_delays(&mut step);
        let mut is_repeated = false;
        loop {
            match self.steps.submit(step.clone(), self.within).await.map_err(JobsError::from) {
                Ok(JobOutcome::Refused(refusal)) => return Err(refusal.into()),
                // After an attempt whose outcome was unknown, the run may be over because of that attempt.
                Ok(outcome) => {
                    let is_late = !is_repeated && outcome == JobOutcome::Late;
                    if let Some(ending) = ending {
                        ending.count(is_late);
                    }
                    return Ok(!is_late);
                }
                Err(JobsError::Stopped) => return Err(JobsError::Stopped),
                Err(error) => is_repeated |= matches!(error, JobsError::InDoubt),
            }
            // Without a leader, the next attempt could fail at once too.
            sleep(RETRY_EVERY).await;
        }
    }

    /// [`Jobs::end`], which waits a moment for room if the queue is too full for the jobs that come with the end.
    pub(crate) async fn end_when_room(
        &self,
        id: JobId,
        run: RunToken,
        job: &JobRecord,
        end: JobEnd,
    ) -> Result<bool, JobsError> {
        let deadline = Instant::now() + ROOM_WITHIN;
        let added: u64 = end.jobs.iter().map(|job| job.spec.bytes()).sum();
        loop {
            let ended = self.end(id, run, end.clone()).await;
            let Err(JobsError::Refused(JobRefusal::Full { limit, .. })) = ended else {
                return ended;
            };
            let has_room = self.has_room(added.saturating_sub(job.bytes()), limit);
            if timeout_at(deadline, has_room).await.is_err() {
                return ended;
            }
        }
    }

    /// The queues that have metrics of their own.
    #[doc(hidden)]
    pub const fn labels(&self) -> &QueueLabels {
        self.traffic.labels()
    }

    /// The job of this run, if the run is not over. Waits for a moment if this node has not applied its beginning yet.
    #[doc(hidden)]
    pub async fn current(&self, id: JobId, run: RunToken) -> Option<JobRecord> {
        let mut states = self.states.clone();
        let has_begun = states.wait_for(|state| state.jobs().has_given(run));
        let _ = timeout(CATCH_UP_WITHIN, has_begun).await;
        self.state().jobs().current(id, run).cloned()
    }

    /// Gives a job back that this node can't run.
    #[doc(hidden)]
    pub async fn give_back(&self, id: JobId, run: RunToken) {
        // Only fails if the node has stopped. Then the job is returned because the node's start is over.
        let _ = self.end(id, run, JobEnd::new(RunEnd::Returned)).await;
    }
}
