//! All jobs, and the orders in which they are looked for.

use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::{JobPriority, JobRecord, JobStatus, NodeLife};
use apolo_base::model::{JobId, RunToken, UnixMillis};

type Jobs = RedBlackTreeMapSync<JobId, JobRecord>;

/// Waiting jobs of each queue, in the order in which they start.
type WaitingJobs = RedBlackTreeSetSync<(Arc<str>, JobPriority, JobId)>;

/// Jobs, and the indexes and counts that are derived from them. Only the jobs are serialized.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(from = "Jobs", into = "Jobs")]
pub(super) struct JobTable {
    jobs: Jobs,
    /// The waiting jobs, without the suspects.
    waiting: WaitingJobs,
    waiting_suspects: WaitingJobs,
    /// The runs of suspects on each node.
    suspect_runs: RedBlackTreeSetSync<(NodeLife, RunToken)>,
    /// The jobs that got a new id when they were restored: when they were added, their first id, and the new one.
    renumbered: RedBlackTreeSetSync<(UnixMillis, JobId, JobId)>,
    /// The delayed jobs, by when they are due.
    delayed: RedBlackTreeSetSync<(u64, JobId)>,
    /// The jobs that start at a time of day.
    dated: RedBlackTreeSetSync<(UnixMillis, JobId)>,
    /// The runs of each node, in the order in which they began.
    runs: RedBlackTreeMapSync<(NodeLife, RunToken), JobId>,
    /// The failed jobs, by when they failed.
    failed: RedBlackTreeSetSync<(u64, JobId)>,
    once: RedBlackTreeMapSync<(Arc<str>, Arc<str>), JobId>,
    queues: RedBlackTreeMapSync<Arc<str>, QueueCounts>,
    bytes: u64,
    failed_bytes: u64,
}

/// How many jobs a queue has.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct QueueCounts {
    /// Jobs that wait for a free slot.
    pub waiting: u32,
    /// Jobs that start later.
    pub delayed: u32,
    /// Jobs that run.
    pub running: u32,
    /// Jobs that have failed for good.
    pub failed: u32,
    /// Those that run on each node, without nodes that run none.
    on: Vec<(NodeLife, u32)>,
}

impl QueueCounts {
    /// How many run on a node.
    pub(super) fn running_on(&self, life: NodeLife) -> u32 {
        self.place_of(life).map_or(0, |at| self.on[at].1)
    }

    const fn total(&self) -> u32 {
        self.waiting + self.delayed + self.running + self.failed
    }

    fn start(&mut self, life: NodeLife) {
        self.running += 1;
        match self.place_of(life) {
            Ok(at) => self.on[at].1 += 1,
            Err(at) => self.on.insert(at, (life, 1)),
        }
    }

    fn end(&mut self, life: NodeLife) {
        self.running -= 1;
        if let Ok(at) = self.place_of(life) {
            self.on[at].1 -= 1;
            if self.on[at].1 == 0 {
                self.on.remove(at);
            }
        }
    }

    fn place_of(&self, life: NodeLife) -> Result<usize, usize> {
        self.on.binary_search_by_key(&life, |(on, _)| *on)
    }
}

impl JobTable {
    pub(super) const fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    pub(super) fn get(&self, id: JobId) -> Option<&JobRecord> {
        self.jobs.get(&id)
    }

    /// What all jobs count that have not failed, in bytes.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What all failed jobs count, in bytes.
    pub(super) const fn failed_bytes(&self) -> u64 {
        self.failed_bytes
    }

    pub(super) const fn queues(&self) -> &RedBlackTreeMapSync<Arc<str>, QueueCounts> {
        &self.queues
    }

    /// The first waiting job of a queue that is no suspect.
    pub(super) fn next_waiting(&self, queue: &Arc<str>) -> Option<(JobPriority, JobId)> {
        first_of(&self.waiting, queue)
    }

    /// The first waiting suspect of a queue.
    pub(super) fn next_suspect(&self, queue: &Arc<str>) -> Option<(JobPriority, JobId)> {
        first_of(&self.waiting_suspects, queue)
    }

    /// Whether a node runs a suspect, of any queue: one process may serve several.
    pub(super) fn runs_suspect(&self, life: NodeLife) -> bool {
        let mut runs = self.suspect_runs.range((life, RunToken(0))..);
        runs.next().is_some_and(|(on, _)| *on == life)
    }

    /// Whether there is a job that was added at this time, and with this id. A restore may have given it another.
    pub(super) fn has(&self, added_at: UnixMillis, first_id: JobId) -> bool {
        let mut renumbered = self.renumbered.range((added_at, first_id, JobId(0))..);
        renumbered.next().is_some_and(|(at, id, _)| (*at, *id) == (added_at, first_id))
            || self.get(first_id).is_some_and(|job| job.added_at == added_at)
    }

    /// The delayed job that is due next, and when.
    pub(super) fn next_delayed(&self) -> Option<(u64, JobId)> {
        self.delayed.first().copied()
    }

    /// The jobs that start at a time of day, in order.
    pub(super) fn dated(&self) -> impl Iterator<Item = (UnixMillis, JobId)> {
        self.dated.iter().copied()
    }

    /// The job that failed first, and when.
    pub(super) fn oldest_failed(&self) -> Option<(u64, JobId)> {
        self.failed.first().copied()
    }

    /// The job that a key stands for in its queue.
    pub(super) fn with_key(&self, queue: &Arc<str>, key: &Arc<str>) -> Option<JobId> {
        self.once.get(&(queue.clone(), key.clone())).copied()
    }

    /// The runs of a node that began after `after`.
    pub(super) fn runs_on(
        &self,
        life: NodeLife,
        after: RunToken,
    ) -> impl Iterator<Item = (RunToken, JobId)> {
        let runs = self.runs.range((life, RunToken(after.0 + 1))..=(life, RunToken(u64::MAX)));
        runs.map(|((_, token), id)| (*token, *id))
    }

    /// The nodes that run jobs.
    pub(super) fn lives(&self) -> impl Iterator<Item = NodeLife> {
        let mut next = self.runs.first().map(|((life, _), _)| *life);
        std::iter::from_fn(move || {
            let life = next?;
            let mut rest = self.runs.range((life, RunToken(u64::MAX))..);
            next = rest.next().map(|((life, _), _)| *life);
            Some(life)
        })
    }

    /// Puts a job where its status belongs, in place of what it was.
    pub(super) fn place(&mut self, id: JobId, job: JobRecord) {
        if let Some(before) = self.jobs.get(&id).cloned() {
            self.leave(id, &before);
        }
        self.enter(id, &job);
        self.jobs.insert_mut(id, job);
    }

    pub(super) fn remove(&mut self, id: JobId) -> Option<JobRecord> {
        let job = self.jobs.get(&id).cloned()?;
        self.leave(id, &job);
        self.jobs.remove_mut(&id);
        Some(job)
    }

    fn enter(&mut self, id: JobId, job: &JobRecord) {
        if let Some(at) = job.date() {
            self.dated.insert_mut((at, id));
        }
        if let Some(first_id) = job.spec.first_id() {
            self.renumbered.insert_mut((job.added_at, first_id, id));
        }
        let queue = &job.spec.queue;
        if !self.queues.contains_key(queue) {
            self.queues.insert_mut(queue.clone(), QueueCounts::default());
        }
        let counts = self.queues.get_mut(queue).expect("it was inserted");
        match job.status {
            JobStatus::Waiting { .. } => {
                counts.waiting += 1;
                let waiting =
                    if job.is_suspect() { &mut self.waiting_suspects } else { &mut self.waiting };
                waiting.insert_mut((queue.clone(), job.spec.priority, id));
            }
            JobStatus::Delayed { until_ms } => {
                counts.delayed += 1;
                self.delayed.insert_mut((until_ms, id));
            }
            JobStatus::Dated { .. } => counts.delayed += 1,
            JobStatus::Running { token, on, .. } => {
                counts.start(on);
                self.runs.insert_mut((on, token), id);
                if job.is_suspect() {
                    self.suspect_runs.insert_mut((on, token));
                }
            }
            JobStatus::Failed { since_ms, .. } => {
                counts.failed += 1;
                self.failed.insert_mut((since_ms, id));
                self.failed_bytes += job.bytes();
                return;
            }
        }
        self.bytes += job.bytes();
        if let Some(key) = &job.spec.once {
            self.once.insert_mut((queue.clone(), key.clone()), id);
        }
    }

    fn leave(&mut self, id: JobId, job: &JobRecord) {
        if let Some(at) = job.date() {
            self.dated.remove_mut(&(at, id));
        }
        if let Some(first_id) = job.spec.first_id() {
            self.renumbered.remove_mut(&(job.added_at, first_id, id));
        }
        let queue = &job.spec.queue;
        let counts = self.queues.get_mut(queue).expect("a queue is there while it has jobs");
        match job.status {
            JobStatus::Waiting { .. } => {
                counts.waiting -= 1;
                let waiting =
                    if job.is_suspect() { &mut self.waiting_suspects } else { &mut self.waiting };
                waiting.remove_mut(&(queue.clone(), job.spec.priority, id));
            }
            JobStatus::Delayed { until_ms } => {
                counts.delayed -= 1;
                self.delayed.remove_mut(&(until_ms, id));
            }
            JobStatus::Dated { .. } => counts.delayed -= 1,
            JobStatus::Running { token, on, .. } => {
                counts.end(on);
                self.runs.remove_mut(&(on, token));
                if job.is_suspect() {
                    self.suspect_runs.remove_mut(&(on, token));
                }
            }
            JobStatus::Failed { since_ms, .. } => {
                counts.failed -= 1;
                self.failed.remove_mut(&(since_ms, id));
                self.failed_bytes -= job.bytes();
            }
        }
        if counts.total() == 0 {
            self.queues.remove_mut(queue);
        }
        if !matches!(job.status, JobStatus::Failed { .. }) {
            self.bytes -= job.bytes();
            if let Some(key) = &job.spec.once {
                self.once.remove_mut(&(queue.clone(), key.clone()));
            }
        }
    }
}

fn first_of(waiting: &WaitingJobs, queue: &Arc<str>) -> Option<(JobPriority, JobId)> {
    if waiting.is_empty() {
        return None;
    }
    let first = (queue.clone(), JobPriority::High, JobId(0));
    let (of, priority, id) = waiting.range(first..).next()?;
    (of == queue).then_some((*priority, *id))
}

impl From<Jobs> for JobTable {
    fn from(jobs: Jobs) -> Self {
        let mut table = Self::default();
        for (id, job) in &jobs {
            table.enter(*id, job);
        }
        table.jobs = jobs;
        table
    }
}

impl From<JobTable> for Jobs {
    fn from(table: JobTable) -> Self {
        table.jobs
    }
}
