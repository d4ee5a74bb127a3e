//! Jobs for consumers. A consumer says how many jobs of a queue it runs at once, is sent as many, and reports how each
//! has ended.
//!
//! - A job goes to a consumer with a free slot. A consumer that is slow, stuck or gone takes no job from the others.
//! - Retries are those of workers in Rust. The node enforces the time limit of a run.
//! - When a consumer disconnects, its jobs wait 10 s for its process, which can end them through any node. They then
//!   count a loss, unless apolo has asked the process to end.
//!
//! A job needs no memory of its own before it is written to its consumer: its data is that of the replicated state.
//!
//! ```text
//!  JobServer, one for each queue ─▶ RunTable ─▶ connection ─▶ consumer ─▶ done, failed ─▶ Worker::finish ─▶ Jobs
//!                                      ▲ time limit, job removed, consumer lost
//! ```

mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex, MutexGuard},
};

use futures_util::future::FutureExt as _;
use serde_json::{Value, value::RawValue};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::outgoing;
use crate::api::RequestError;
use crate::consumer::{
    connection::ConsumerConnection,
    incoming::{FinishedJob, WorkRequest},
    outgoing::RequestProblem,
    traffic,
};
use crate::groups::ConsumerId;
use apolo_base::log::{debug, info, warn};
use apolo_base::model::Unpoisoned as _;
use apolo_consensus::state::{
    State,
    jobs::{JobStatus, QUEUES_MAX, RunEnd},
};
use apolo_services::jobs::{
    AssignedJob, FinishedRun, JobEnd, JobId, Jobs, JobsError, RunToken, Worker,
};
use table::{JobNews, Overdue, RunTable, TooManyQueues, TrackedRun};

/// The jobs that the consumers of a node run.
#[derive(Debug)]
pub(super) struct ConsumerWorkers {
    jobs: Jobs,
    known: Mutex<KnownWorkers>,
}

#[derive(Debug, Default)]
struct KnownWorkers {
    table: RunTable,
    /// How many jobs of each queue the node runs at once. A task for each queue passes this on, and receives the jobs.
    slots: BTreeMap<Arc<str>, watch::Sender<u32>>,
}

impl ConsumerWorkers {
    pub(super) fn new(jobs: Jobs) -> Arc<Self> {
        Arc::new(Self { jobs, known: Mutex::default() })
    }

    /// Sends jobs of a queue to a consumer. `runs` are those that its process still has from an earlier connection.
    fn serve(
        self: &Arc<Self>,
        id: ConsumerId,
        wake: &Arc<Notify>,
        queue: &Arc<str>,
        worker: Worker,
        runs: &[(JobId, RunToken)],
    ) -> Result<(), TooManyQueues> {
        let state = self.jobs.state();
        let mut known = self.known();
        for (job, run) in runs {
            if !known.table.resume(id, *run, wake) && is_over(&state, *job, *run) {
                known.table.tell_cancelled(id, *job, *run, wake);
            }
        }
        let served = known.table.serve(id, queue, worker, wake);
        self.show_slots(&mut known, queue);
        served
    }

    /// The next frame about jobs for a consumer. A job whose lease has ended while it waited is returned instead.
    pub(super) fn next_frame(self: &Arc<Self>, id: ConsumerId) -> Option<String> {
        // Each round takes one of the consumer's messages.
        let (job, id, run) = loop {
            let mut known = self.known();
            let run = match known.table.next_update(id, Instant::now())? {
                JobNews::Cancelled(job, run) => return Some(outgoing::job_cancelled(job, run)),
                JobNews::Run(run) => run,
            };
            let assigned = &known.table.get(run)?.assigned;
            if assigned.may_begin() {
                break (assigned.job.clone(), assigned.id, run);
            }
            let assigned = known.table.end(run)?.assigned;
            self.show_slots(&mut known, &assigned.job.spec.queue);
            self.give_back(assigned);
        };
        Some(outgoing::job(self.jobs.state().cluster(), id, run, &job))
    }

    /// Ends a run as its consumer reports it. The run's slot is free at once. Await the result in a task that does not
    /// end with the connection.
    fn finish(
        self: &Arc<Self>,
        id: JobId,
        run: RunToken,
        end: Result<JobEnd, String>,
    ) -> impl Future<Output = Result<FinishedRun, JobsError>> + Send + use<> {
        let tracked = {
            let mut known = self.known();
            let is_tracked = known.table.get(run).is_some_and(|tracked| tracked.assigned.id == id);
            let tracked = if is_tracked { known.table.end(run) } else { None };
            if let Some(tracked) = &tracked {
                self.show_slots(&mut known, &tracked.assigned.job.spec.queue);
            }
            tracked
        };
        let jobs = self.jobs.clone();
        async move {
            if let Some(TrackedRun { assigned, worker, .. }) = tracked {
                return worker.finish(&jobs, (id, run), &assigned.job, end).await;
            }
            // The process had the job from another node.
            let Some(job) = jobs.current(id, run).await else { return Ok(FinishedRun::Late) };
            Worker::default().finish(&jobs, (id, run), &job, end).await
        }
    }

    /// The consumer has disconnected. `is_asked_for` if apolo is ending its process.
    pub(super) fn leave(self: &Arc<Self>, id: ConsumerId, is_asked_for: bool) {
        let unsent = {
            let mut known = self.known();
            let unsent = known.table.leave(id, is_asked_for, Instant::now());
            let queues: Vec<_> = known.slots.keys().cloned().collect();
            queues.iter().for_each(|queue| self.show_slots(&mut known, queue));
            unsent
        };
        unsent.into_iter().for_each(|tracked| self.give_back(tracked.assigned));
    }

    /// Tells the node how many jobs of a queue its consumers run at once.
    fn show_slots(self: &Arc<Self>, known: &mut KnownWorkers, queue: &Arc<str>) {
        let slots = known.table.slots(queue);
        match known.slots.get(queue) {
            Some(_) if slots == 0 => drop(known.slots.remove(queue)),
            Some(shown) => {
                shown.send_if_modified(|shown| std::mem::replace(shown, slots) != slots);
            }
            None if slots == 0 => {}
            None => {
                let (shown, changes) = watch::channel(slots);
                known.slots.insert(Arc::clone(queue), shown);
                // It ends when no consumer works on the queue, or when the node stops.
                tokio::spawn(Arc::clone(self).receive(Arc::clone(queue), changes));
            }
        }
    }

    /// Receives the jobs of a queue.
    async fn receive(self: Arc<Self>, queue: Arc<str>, mut slots: watch::Receiver<u32>) {
        let mut server = self.jobs.serve(queue, *slots.borrow_and_update());
        loop {
            tokio::select! {
                assigned = server.next() => match assigned {
                    Some(assigned) => self.start(assigned),
                    None => return,
                },
                changed = slots.changed() => match changed {
                    Ok(()) => server.set_slots(*slots.borrow_and_update()),
                    Err(_) => break,
                },
            }
        }
        while let Some(Some(assigned)) = server.next().now_or_never() {
            self.start(assigned);
        }
    }

    fn start(self: &Arc<Self>, assigned: AssignedJob) {
        let run = assigned.run;
        let cancelled = assigned.cancelled.clone();
        let started = self.known().table.start(assigned);
        match started {
            // It ends with the run.
            Ok(changed) => drop(tokio::spawn(Arc::clone(self).follow(run, cancelled, changed))),
            // A consumer has just left, or has fewer slots now.
            Err(assigned) => self.give_back(*assigned),
        }
    }

    /// Returns a job that no consumer has seen.
    fn give_back(&self, assigned: AssignedJob) {
        let jobs = self.jobs.clone();
        // It ends once the job is returned, or when the node stops.
        tokio::spawn(async move {
            jobs.give_back(assigned.id, assigned.run).await;
            drop(assigned);
        });
    }

    /// Waits until a run is over, and ends it if its consumer does not.
    async fn follow(
        self: Arc<Self>,
        run: RunToken,
        cancelled: CancellationToken,
        changed: Arc<Notify>,
    ) {
        loop {
            let due = {
                let table = &self.known().table;
                if table.get(run).is_none() {
                    return;
                }
                table.due(run)
            };
            let is_due = async {
                match due {
                    Some(due) => sleep_until(due).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = changed.notified() => {}
                () = cancelled.cancelled() => {
                    let mut known = self.known();
                    if let Some(tracked) = known.table.cancel(run) {
                        self.show_slots(&mut known, &tracked.assigned.job.spec.queue);
                    }
                    return;
                }
                () = is_due => {
                    let overdue = {
                        let mut known = self.known();
                        let overdue = known.table.overdue(run, Instant::now());
                        if let Some((tracked, _)) = &overdue {
                            self.show_slots(&mut known, &tracked.assigned.job.spec.queue);
                        }
                        overdue
                    };
                    if let Some((tracked, why)) = overdue {
                        return self.give_up(tracked, why).await;
                    }
                }
            }
        }
    }

    /// Ends a run that its consumer has not ended in time.
    async fn give_up(&self, tracked: TrackedRun, why: Overdue) {
        let TrackedRun { assigned: AssignedJob { id, run, job, .. }, worker, .. } = &tracked;
        let ended = match why {
            Overdue::TimeLimit => {
                let failed = Err(worker.too_late());
                worker.finish(&self.jobs, (*id, *run), job, failed).await.map(drop)
            }
            Overdue::AskedToEnd => {
                info!(
                    job = %id,
                    queue = %job.spec.queue,
                    name = %job.spec.name,
                    "the bot was stopped while it ran a job, so the job starts again"
                );
                self.jobs.end(*id, *run, JobEnd::new(RunEnd::Returned)).await.map(drop)
            }
            Overdue::ConsumerLost => {
                warn!(
                    job = %id,
                    queue = %job.spec.queue,
                    name = %job.spec.name,
                    losses = job.losses.saturating_add(1),
                    "a consumer was lost with a job: its process has ended, or was blocked. The job starts again, unless this is its third loss"
                );
                self.jobs.end(*id, *run, JobEnd::new(RunEnd::Lost)).await.map(drop)
            }
        };
        if let Err(error) = ended {
            debug!(job = %id, %error, "could not end a job's run, which ends with this node");
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownWorkers> {
        self.known.lock().unpoisoned()
    }
}

/// Whether a run has ended, as far as this node knows.
fn is_over(state: &State, job: JobId, run: RunToken) -> bool {
    let runs = |status: &JobStatus| matches!(status, JobStatus::Running { on, .. } if on.is_current(state.nodes()));
    let current = state.jobs().current(job, run);
    state.jobs().has_given(run) && !current.is_some_and(|job| runs(&job.status))
}

impl ConsumerConnection<'_> {
    /// Sends jobs of a queue to this consumer.
    pub(in crate::consumer) fn work(&self, request: &WorkRequest) -> Result<Value, RequestProblem> {
        let WorkRequest { queue, worker, runs } = request;
        let served = self.workers.serve(self.id, &self.wake, queue, *worker, runs);
        served.map(|()| Value::Null).map_err(|TooManyQueues| {
            let why = format!("the consumers of this node already work on {QUEUES_MAX} queues, which is the maximum");
            RequestProblem::new("overloaded", why)
        })
    }

    /// Ends a job. This continues if the consumer disconnects.
    pub(in crate::consumer) async fn finish_job(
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
        let id = id.map(RawValue::to_owned);
        let outbox = self.outbox.clone();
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
