//! Which consumer runs which job. Decides without waiting, and with the time as an argument.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use crate::groups::ConsumerId;
use apolo_consensus::state::jobs::QUEUES_MAX;
use apolo_services::jobs::{AssignedJob, JobId, RunToken, Worker};

/// How long the jobs of a consumer that has disconnected wait for it. A process that reconnects does so within 5 s.
pub(super) const RECONNECT_WITHIN: Duration = Duration::from_secs(10);

/// The consumers that run jobs, by queue, and the jobs that they have.
#[derive(Debug, Default)]
pub(super) struct RunTable {
    workers: BTreeMap<Arc<str>, BTreeMap<ConsumerId, QueueWorker>>,
    runs: BTreeMap<RunToken, TrackedRun>,
    /// The unsent messages of each consumer: at most one job for each of its slots, and as many cancellations.
    unsent: BTreeMap<ConsumerId, VecDeque<JobNews>>,
}

/// A consumer that runs jobs of a queue. One that has ended this or disconnected stays, without slots, until its jobs
/// are over.
#[derive(Debug)]
struct QueueWorker {
    worker: Worker,
    running: u32,
    /// Its last run. Of several consumers with as many free slots, the one that waited longest gets the next job.
    last: RunToken,
    /// Wakes the task that writes to the consumer.
    wake: Arc<Notify>,
}

/// A job that a consumer has, or is to be sent.
#[derive(Debug)]
pub(super) struct TrackedRun {
    pub(super) assigned: AssignedJob,
    pub(super) worker: Worker,
    consumer: ConsumerId,
    wake: Arc<Notify>,
    /// When it is over if its consumer does not end it. `None` until it is sent.
    time_limit: Option<Instant>,
    /// Until when it waits for a consumer that has disconnected.
    waits_until: Option<Instant>,
    /// Whether that consumer has disconnected because apolo has asked its process to end.
    was_asked_to_end: bool,
    /// Told when one of these times has changed, and when the run is over.
    changed: Arc<Notify>,
}

/// A message about a job for a consumer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum JobNews {
    Run(RunToken),
    Cancelled(JobId, RunToken),
}

/// Why the time of a run is over.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Overdue {
    /// The attempt took too long.
    TimeLimit,
    /// The consumer did not reconnect in time.
    ConsumerLost,
    /// apolo has ended the consumer's process, as in a deploy.
    AskedToEnd,
}

/// The consumers of a node can't work on more queues.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct TooManyQueues;

impl QueueWorker {
    /// A consumer without slots.
    fn new(wake: &Arc<Notify>) -> Self {
        let worker = Worker::at_once(0);
        Self { worker, running: 0, last: RunToken::default(), wake: Arc::clone(wake) }
    }
}

impl RunTable {
    /// Notes how many jobs of a queue a consumer runs at once, and for how long.
    pub(super) fn serve(
        &mut self,
        id: ConsumerId,
        queue: &Arc<str>,
        worker: Worker,
        wake: &Arc<Notify>,
    ) -> Result<(), TooManyQueues> {
        if !self.workers.contains_key(queue) {
            if worker.slots() == 0 {
                return Ok(());
            }
            if self.workers.len() >= QUEUES_MAX {
                return Err(TooManyQueues);
            }
        }
        let workers = self.workers.entry(Arc::clone(queue)).or_default();
        workers.entry(id).or_insert_with(|| QueueWorker::new(wake)).worker = worker;
        self.tidy(queue);
        Ok(())
    }

    /// How many jobs of a queue the node runs at once. A job beyond its consumer's slots has one of its own, so that it
    /// takes none from the other consumers.
    pub(super) fn slots(&self, queue: &str) -> u32 {
        let workers = self.workers.get(queue).into_iter().flat_map(BTreeMap::values);
        let slots = workers.map(|worker| worker.worker.slots().max(worker.running));
        slots.fold(0, u32::saturating_add)
    }

    /// Gives a job to the consumer with the most free slots. Returns the job if there is none.
    pub(super) fn start(&mut self, assigned: AssignedJob) -> Result<Arc<Notify>, Box<AssignedJob>> {
        let workers = self.workers.get_mut(&assigned.job.spec.queue);
        let free = |worker: &QueueWorker| worker.worker.slots().saturating_sub(worker.running);
        let workers = workers.into_iter().flatten().filter(|(_, worker)| free(worker) > 0);
        let Some((id, chosen)) =
            workers.max_by_key(|(_, worker)| (free(worker), Reverse(worker.last)))
        else {
            return Err(Box::new(assigned));
        };
        let run = assigned.run;
        chosen.running += 1;
        chosen.last = run;
        self.unsent.entry(*id).or_default().push_back(JobNews::Run(run));
        chosen.wake.notify_one();
        let changed = Arc::new(Notify::new());
        let tracked = TrackedRun {
            assigned,
            worker: chosen.worker,
            consumer: *id,
            wake: Arc::clone(&chosen.wake),
            time_limit: None,
            waits_until: None,
            was_asked_to_end: false,
            changed: Arc::clone(&changed),
        };
        self.runs.insert(run, tracked);
        Ok(changed)
    }

    /// Takes the consumer's next message. A job's time limit starts when its message is taken.
    pub(super) fn next_update(&mut self, id: ConsumerId, now: Instant) -> Option<JobNews> {
        let unsent = self.unsent.get_mut(&id)?;
        let news = unsent.pop_front();
        if unsent.is_empty() {
            self.unsent.remove(&id);
        }
        if let Some(JobNews::Run(run)) = news
            && let Some(tracked) = self.runs.get_mut(&run)
        {
            tracked.time_limit = Some(now + tracked.worker.time_limit());
            tracked.changed.notify_one();
        }
        news
    }

    pub(super) fn get(&self, run: RunToken) -> Option<&TrackedRun> {
        self.runs.get(&run)
    }

    /// Forgets a run that is over, and frees its slot.
    pub(super) fn end(&mut self, run: RunToken) -> Option<TrackedRun> {
        let tracked = self.runs.remove(&run)?;
        tracked.changed.notify_one();
        self.leave_slot(tracked.consumer, &tracked.assigned.job.spec.queue);
        if tracked.time_limit.is_none()
            && let Some(unsent) = self.unsent.get_mut(&tracked.consumer)
        {
            unsent.retain(|news| *news != JobNews::Run(run));
        }
        Some(tracked)
    }

    /// The same for a run that its consumer has not ended, and which it is told of.
    pub(super) fn cancel(&mut self, run: RunToken) -> Option<TrackedRun> {
        let tracked = self.end(run)?;
        if tracked.time_limit.is_some() && tracked.waits_until.is_none() {
            self.tell_cancelled(tracked.consumer, tracked.assigned.id, run, &tracked.wake);
        }
        Some(tracked)
    }

    /// Tells a consumer that a run of its is over.
    pub(super) fn tell_cancelled(
        &mut self,
        id: ConsumerId,
        job: JobId,
        run: RunToken,
        wake: &Notify,
    ) {
        self.unsent.entry(id).or_default().push_back(JobNews::Cancelled(job, run));
        wake.notify_one();
    }

    /// When the time of a run is over. `None` if that is not known yet.
    pub(super) fn due(&self, run: RunToken) -> Option<Instant> {
        let tracked = self.runs.get(&run)?;
        tracked.time_limit.into_iter().chain(tracked.waits_until).min()
    }

    /// Takes a run whose time is over.
    pub(super) fn overdue(&mut self, run: RunToken, now: Instant) -> Option<(TrackedRun, Overdue)> {
        let tracked = self.runs.get(&run)?;
        let is_over = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        let why = if !is_over(self.due(run)) {
            return None;
        } else if tracked.was_asked_to_end {
            Overdue::AskedToEnd
        } else if is_over(tracked.time_limit) {
            Overdue::TimeLimit
        } else {
            Overdue::ConsumerLost
        };
        self.cancel(run).map(|tracked| (tracked, why))
    }

    /// Gives a run to the connection that its process has now. False if no consumer of this node had it.
    pub(super) fn resume(&mut self, id: ConsumerId, run: RunToken, wake: &Arc<Notify>) -> bool {
        let Some(tracked) = self.runs.get_mut(&run).filter(|tracked| tracked.time_limit.is_some())
        else {
            return false;
        };
        let queue = Arc::clone(&tracked.assigned.job.spec.queue);
        let before = std::mem::replace(&mut tracked.consumer, id);
        tracked.wake = Arc::clone(wake);
        tracked.waits_until = None;
        tracked.was_asked_to_end = false;
        tracked.changed.notify_one();
        let workers = self.workers.entry(Arc::clone(&queue)).or_default();
        workers.entry(id).or_insert_with(|| QueueWorker::new(wake)).running += 1;
        self.leave_slot(before, &queue);
        true
    }

    /// The consumer has disconnected. Returns the jobs that it was not sent yet. The others wait for it.
    pub(super) fn leave(
        &mut self,
        id: ConsumerId,
        is_asked_for: bool,
        now: Instant,
    ) -> Vec<TrackedRun> {
        self.unsent.remove(&id);
        for workers in self.workers.values_mut() {
            if let Some(it) = workers.get_mut(&id) {
                it.worker = it.worker.with_slots(0);
            }
        }
        let mut unsent = Vec::new();
        for (run, tracked) in self.runs.iter_mut().filter(|(_, tracked)| tracked.consumer == id) {
            if tracked.time_limit.is_some() {
                tracked.waits_until = Some(now + RECONNECT_WITHIN);
                tracked.was_asked_to_end = is_asked_for;
                tracked.changed.notify_one();
            } else {
                unsent.push(*run);
            }
        }
        let unsent = unsent.into_iter().filter_map(|run| self.end(run)).collect();
        let queues: Vec<_> = self.workers.keys().cloned().collect();
        queues.iter().for_each(|queue| self.tidy(queue));
        unsent
    }

    fn leave_slot(&mut self, id: ConsumerId, queue: &Arc<str>) {
        if let Some(it) = self.workers.get_mut(queue).and_then(|workers| workers.get_mut(&id)) {
            it.running -= 1;
        }
        self.tidy(queue);
    }

    /// Forgets consumers that have neither slots nor jobs.
    fn tidy(&mut self, queue: &Arc<str>) {
        if let Some(workers) = self.workers.get_mut(queue) {
            workers.retain(|_, worker| worker.worker.slots() > 0 || worker.running > 0);
            if workers.is_empty() {
                self.workers.remove(queue);
            }
        }
    }
}
