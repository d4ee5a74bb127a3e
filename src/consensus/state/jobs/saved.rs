//! Jobs, schedules and the settings of queues in a backup, and their restore.
//!
//! A restore only adds what the cluster lacks. A bot sets its schedules when it starts, and may add jobs before an
//! operator gets to the restore. So a cluster is seldom empty, and what it has is newer than the backup.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    ERROR_BYTES_MAX, JOB_NAME_BYTES_MAX, JobExtension, JobRecord, JobRefusal, JobStatus, JobsState,
    QueueLimits, QueueSettings, Schedule,
    apply::Now,
    step::{check_schedule, length},
};
use apolo_base::model::{JobId, UnixMillis};

/// A part of the job queue, without anything that is valid in one cluster only. New variants go to the end.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum SavedItem {
    /// A queue that is paused, or has limits.
    Queue {
        /// Its name.
        queue: Arc<str>,
        /// Whether it is paused.
        paused: bool,
        /// Its limits.
        limits: QueueLimits,
    },
    /// A job that waits, has a date, or has failed. Its logical times are 0.
    Job(JobId, JobRecord),
    /// A schedule.
    Schedule(Schedule),
}

impl SavedItem {
    /// How much room it takes in a step, in bytes: never less than what it is encoded to.
    #[must_use]
    pub fn bytes(&self) -> usize {
        postcard::experimental::serialized_size(self).expect("our types serialize")
    }

    pub(super) fn check(&self) -> Result<(), JobRefusal> {
        match self {
            Self::Queue { queue, .. } => length("queue's name", queue.len(), 1, JOB_NAME_BYTES_MAX),
            Self::Job(_, job) => {
                job.spec.check()?;
                length("job's error", job.error.as_deref().map_or(0, str::len), 0, ERROR_BYTES_MAX)
            }
            Self::Schedule(it) => check_schedule(&it.spec, &it.pattern, &it.zone),
        }
    }
}

impl JobsState {
    /// All that a backup holds. Queues come first, so that a paused one starts nothing during a restore. `now_ms` is the
    /// logical time at the date `now`.
    pub fn saved(&self, now_ms: u64, now: UnixMillis) -> impl Iterator<Item = SavedItem> {
        let queues = self.limited().map(|(queue, settings)| {
            let QueueSettings { paused, limits, .. } = *settings;
            SavedItem::Queue { queue: queue.clone(), paused, limits }
        });
        let jobs = self.after(JobId(0)).map(move |(id, job)| {
            let status = match job.status {
                JobStatus::Waiting { .. } | JobStatus::Running { .. } => {
                    JobStatus::Waiting { since_ms: 0 }
                }
                JobStatus::Delayed { until_ms } => {
                    let at = UnixMillis(now.0.saturating_add(until_ms.saturating_sub(now_ms)));
                    JobStatus::Dated { at: job.spec.due().unwrap_or(at) }
                }
                JobStatus::Dated { at } => JobStatus::Dated { at },
                JobStatus::Failed { at, .. } => JobStatus::Failed { since_ms: 0, at },
            };
            SavedItem::Job(id, JobRecord { spec: job.spec.with_due(None), status, ..job.clone() })
        });
        let schedules = self.schedules().map(|(_, schedule)| SavedItem::Schedule(schedule.clone()));
        queues.chain(jobs).chain(schedules)
    }

    /// The last id of a job or token of a run.
    #[must_use]
    pub const fn last_id(&self) -> JobId {
        JobId(self.last)
    }

    /// Skips the ids up to `last`. Returns the last one that was used before.
    pub(super) fn reserve(&mut self, last: JobId) -> JobId {
        let before = self.last_id();
        self.last = self.last.max(last.0);
        before
    }

    /// Adds the items that the cluster lacks: all of them, or none. Returns how many jobs and schedules that were.
    pub(super) fn restore(
        &mut self,
        after: JobId,
        items: Vec<SavedItem>,
        now: Now,
    ) -> Result<u32, JobRefusal> {
        let mut restored = self.clone();
        let mut added = 0;
        for item in items {
            match item {
                SavedItem::Queue { queue, .. } if restored.settings.contains_key(&queue) => {}
                SavedItem::Queue { queue, paused, limits } => {
                    restored.set(queue, |settings| {
                        *settings = QueueSettings { paused, limits, ..*settings }
                    })?;
                }
                SavedItem::Job(id, job) => {
                    added += u32::from(restored.restore_job(after, id, job, now)?);
                }
                SavedItem::Schedule(it) => added += u32::from(restored.restore_schedule(it)?),
            }
        }
        *self = restored;
        Ok(added)
    }

    /// Returns false if the job is there, or another one with its key.
    fn restore_job(
        &mut self,
        after: JobId,
        mut id: JobId,
        mut job: JobRecord,
        now: Now,
    ) -> Result<bool, JobRefusal> {
        let has_failed = matches!(job.status, JobStatus::Failed { .. });
        let key = job.spec.once.as_ref();
        let key_is_taken = !has_failed
            && key.is_some_and(|key| self.table.with_key(&job.spec.queue, key).is_some());
        if key_is_taken || self.table.has(job.added_at, job.spec.first_id().unwrap_or(id)) {
            return Ok(false);
        }
        self.check_room(&job.spec.queue, if has_failed { 0 } else { job.spec.bytes() })?;
        // Other systems recognise a repeated job by its id, so no id may stand for two jobs.
        if id <= after || id > self.last_id() || self.table.get(id).is_some() {
            if job.spec.first_id().is_none() {
                Arc::make_mut(&mut job.spec).extensions.push(JobExtension::FirstId(id));
            }
            self.last += 1;
            id = self.last_id();
        }
        job.status = match job.status {
            JobStatus::Dated { at } => JobStatus::Dated { at },
            JobStatus::Failed { at, .. } => JobStatus::Failed { since_ms: now.ms, at },
            JobStatus::Waiting { .. } | JobStatus::Delayed { .. } | JobStatus::Running { .. } => {
                JobStatus::Waiting { since_ms: now.ms }
            }
        };
        self.table.place(id, job);
        Ok(true)
    }

    /// Returns false if the queue has a schedule of this name.
    fn restore_schedule(&mut self, schedule: Schedule) -> Result<bool, JobRefusal> {
        let Schedule { pattern, zone, spec, last, job } = schedule;
        let key = (spec.queue.clone(), spec.name.clone());
        if self.schedules.get(&key).is_some() {
            return Ok(false);
        }
        // In this cluster, the id of its last job may be that of another one.
        let job = job.filter(|id| self.table.get(*id).is_some_and(|job| job.spec == spec));
        self.set_schedule(spec, pattern, zone, last)?;
        if let Some(set) = self.schedules.get(&key).cloned() {
            self.schedules.set(key, Schedule { job, ..set });
        }
        Ok(true)
    }
}
