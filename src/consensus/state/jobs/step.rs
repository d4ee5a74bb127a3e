//! The steps of a batch of job changes, and their outcomes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    JOB_BATCH_BYTES_MAX, JOB_BYTES_MAX, JOB_NAME_BYTES_MAX, JOB_STEPS_MAX, JobSpec, JobStart,
    NewJob, ONCE_BYTES_MAX, PATTERN_BYTES_MAX, QUEUES_MAX, QueueLimits, SCHEDULES_MAX, SavedItem,
    limits::{DATE_MS_MAX, DELAY_MS_MAX, RESTORED_ID_MAX},
};
use crate::state::kv::{BatchSender, KvOperation, KvRefusal};
use apolo_base::model::{JobId, RunToken, UnixMillis};

/// Steps that are committed together, one after another. New variants of what it holds go to the end of their enums:
/// their position is their number on disk.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct JobBatch {
    /// Which node's batch it is, so that it counts once however often it is proposed.
    pub sent: Option<BatchSender>,
    /// The leader's logical time, in milliseconds.
    pub now_ms: u64,
    /// The leader's clock. It is stored for people, and nothing is decided by it.
    pub at: UnixMillis,
    /// At most [`JOB_STEPS_MAX`], with all that they carry.
    pub steps: Vec<JobStep>,
}

/// One step.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum JobStep {
    /// Adds jobs and writes keys: all of it, or nothing.
    Add {
        /// The jobs.
        jobs: Vec<NewJob>,
        /// The writes.
        writes: Vec<KvOperation>,
    },
    /// A run is over. Keys are written and jobs are added with it: all of it, or nothing.
    End {
        /// The job.
        job: JobId,
        /// Its run.
        run: RunToken,
        /// How it ended.
        how: RunEnd,
        /// The jobs.
        jobs: Vec<NewJob>,
        /// The writes.
        writes: Vec<KvOperation>,
    },
    /// Sets how many jobs of a queue the sending node runs at once.
    Serve {
        /// The queue.
        queue: Arc<str>,
        /// How many. 0 ends it.
        slots: u32,
    },
    /// Sets a queue's limits for the whole cluster.
    Limit {
        /// The queue.
        queue: Arc<str>,
        /// The limits.
        limits: QueueLimits,
    },
    /// Starts no more jobs of a queue, or starts them again.
    Pause {
        /// The queue.
        queue: Arc<str>,
        /// Whether it is to be paused.
        paused: bool,
    },
    /// Lets failed jobs wait again, as if they were new. Others are left alone.
    Retry(Vec<JobId>),
    /// Removes jobs. Those that run are cancelled.
    Remove(Vec<JobId>),
    /// The leader's clock has reached the time at which these jobs start.
    Start(Vec<JobId>),
    /// Adds a job whenever the pattern says so. A schedule with the same pattern continues.
    Schedule {
        /// The job. Its queue and name identify the schedule.
        spec: Arc<JobSpec>,
        /// A cron pattern.
        pattern: Arc<str>,
        /// The time zone in which it counts.
        zone: Arc<str>,
        /// The time from which on it counts.
        from: UnixMillis,
    },
    /// Ends a schedule. Its job stays.
    Unschedule {
        /// The queue.
        queue: Arc<str>,
        /// The job's name.
        name: Arc<str>,
    },
    /// The leader's clock has reached a time of a schedule. Counts once, because it names the last one.
    Fire {
        /// The queue.
        queue: Arc<str>,
        /// The job's name.
        name: Arc<str>,
        /// The last time for which the schedule has fired.
        last: UnixMillis,
        /// The time for which it fires.
        at: UnixMillis,
    },
    /// Removes those of these jobs that have failed. One that was retried in the meantime stays.
    RemoveFailed(Vec<JobId>),
    /// Begins a restore: no new job gets an id up to this one, which is the highest of a backup.
    Reserve(JobId),
    /// Adds what a backup holds and the cluster lacks. It can be repeated.
    Restore {
        /// The outcome of [`Self::Reserve`]. Jobs with a higher id keep it, and the others get a new one.
        after: JobId,
        /// A part of the backup.
        items: Vec<SavedItem>,
    },
}

/// How a run ended.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum RunEnd {
    /// The job is done, and removed.
    Done,
    /// It is to be tried again.
    Again {
        /// In so many milliseconds.
        after_ms: u64,
        /// Why, if that counts as an attempt.
        error: Option<Arc<str>>,
    },
    /// It has failed for good.
    Failed {
        /// Why.
        error: Arc<str>,
    },
    /// The worker gives it back, and another one can have it at once.
    Returned,
    /// The worker was lost.
    Lost,
    /// [`Self::Again`], with a date for the end of the pause.
    AgainBy {
        /// In so many milliseconds.
        after_ms: u64,
        /// Why, if that counts as an attempt.
        error: Option<Arc<str>>,
        /// When the pause ends by the cluster's clock.
        due: UnixMillis,
    },
}

/// What became of one step.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum JobOutcome {
    /// The jobs, in the order in which they were to be added.
    Added(Vec<AddedJob>),
    /// The run has ended as reported.
    Ended,
    /// The run was over already, and nothing was changed: the job was returned, removed, or given to another worker.
    Late,
    /// The number of jobs or queues that were changed.
    Changed(u32),
    /// Nothing was changed.
    Refused(JobRefusal),
    /// The ids above this one were unused, and are now reserved for a restore.
    Reserved(JobId),
}

/// A job that was to be added.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct AddedJob {
    /// Its id.
    pub id: JobId,
    /// False if the job was there already, by its key or its event.
    pub is_new: bool,
}

/// Why a step was refused.
#[derive(Clone, Debug, Eq, Error, PartialEq, Serialize, Deserialize)]
pub enum JobRefusal {
    /// There is no room.
    #[error(
        "the job queue is full: {used} of {limit} bytes are used, and {more} more are needed; add workers, or keep a long backlog in a database"
    )]
    Full {
        /// Used.
        used: u64,
        /// The most.
        limit: u64,
        /// The bytes that the step would have added.
        more: u64,
    },
    /// Something is too long, or empty.
    #[error("the {what} has {bytes} bytes; {least} to {most} are allowed")]
    Length {
        /// What.
        what: String,
        /// How long it is.
        bytes: usize,
        /// How long it must be.
        least: usize,
        /// How long it may be.
        most: usize,
    },
    /// A delay is too long, or a date is not in milliseconds.
    #[error("{}", wrong_time(*.0))]
    Delay(u64),
    /// A step carries too much.
    #[error(
        "the step has {items} jobs and writes of {bytes} bytes in all; at most {JOB_STEPS_MAX} and {JOB_BATCH_BYTES_MAX} bytes can be committed together"
    )]
    Long {
        /// Jobs and writes.
        items: usize,
        /// Their bytes.
        bytes: usize,
    },
    /// There are too many queues.
    #[error(
        "there are already {QUEUES_MAX} queues, which is the maximum; use job names within a queue"
    )]
    QueuesMany,
    /// The shard of the event has another owner by now, which gets the event.
    #[error("the event's shard has moved to another node, which handles the event again")]
    EventMoved,
    /// A write that was to be committed with the jobs was refused.
    #[error("write {nth} was refused, so nothing was changed: {refusal}")]
    Write {
        /// Which, from 0 on.
        nth: usize,
        /// Why.
        refusal: KvRefusal,
    },
    /// The node that wants to run jobs has lost its lease.
    #[error("this node has lost its lease, so it gets no jobs now")]
    NodeLost,
    /// The batch was proposed by a node that has proposed a later one since.
    #[error("a later change of this node was applied first; nothing was changed")]
    Overtaken,
    /// There are too many schedules.
    #[error("there are already {SCHEDULES_MAX} schedules, which is the maximum")]
    SchedulesMany,
}

/// Says what is wrong with a delay or a date. A number that would be a valid delay was refused as a date.
fn wrong_time(ms: u64) -> String {
    match ms {
        ..=DELAY_MS_MAX => {
            format!("`at` must be in milliseconds since 1970, but {ms} looks like seconds")
        }
        _ if ms > DATE_MS_MAX => format!(
            "`at` must be in milliseconds, as must `delay`, but {ms} looks like microseconds or nanoseconds"
        ),
        _ => format!("a delay of {ms} ms is longer than a year; keep such jobs in a database"),
    }
}

impl JobStep {
    /// How many jobs, writes and changes it is, at least 1.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            Self::Add { jobs, writes } | Self::End { jobs, writes, .. } => {
                (jobs.len() + writes.len()).max(1)
            }
            Self::Retry(jobs)
            | Self::Remove(jobs)
            | Self::RemoveFailed(jobs)
            | Self::Start(jobs) => jobs.len().max(1),
            Self::Restore { items, .. } => items.len().max(1),
            Self::Serve { .. }
            | Self::Reserve(_)
            | Self::Limit { .. }
            | Self::Pause { .. }
            | Self::Schedule { .. }
            | Self::Unschedule { .. }
            | Self::Fire { .. } => 1,
        }
    }

    /// How much room it takes in a batch, in bytes: never less than what it is encoded to.
    #[must_use]
    pub fn bytes(&self) -> usize {
        /// Numbers, tags and lengths.
        const FRAME: usize = 64;
        let own = match self {
            Self::Add { jobs, writes } => carried(jobs, writes),
            Self::End { how, jobs, writes, .. } => {
                let error = match how {
                    RunEnd::Again { error, .. } | RunEnd::AgainBy { error, .. } => {
                        error.as_ref().map_or(0, |error| error.len())
                    }
                    RunEnd::Failed { error } => error.len(),
                    RunEnd::Done | RunEnd::Returned | RunEnd::Lost => 0,
                };
                carried(jobs, writes) + error
            }
            Self::Serve { queue, .. } | Self::Limit { queue, .. } | Self::Pause { queue, .. } => {
                queue.len()
            }
            Self::Retry(jobs)
            | Self::Remove(jobs)
            | Self::RemoveFailed(jobs)
            | Self::Start(jobs) => 10 * jobs.len(),
            Self::Schedule { spec, pattern, zone, .. } => {
                FRAME + spec.length() + pattern.len() + zone.len()
            }
            Self::Unschedule { queue, name } | Self::Fire { queue, name, .. } => {
                queue.len() + name.len()
            }
            Self::Reserve(_) => 0,
            Self::Restore { items, .. } => items.iter().map(SavedItem::bytes).sum(),
        };
        FRAME + own
    }

    /// Checks the length of every part of the step. A valid step fits into a batch and into a log entry.
    ///
    /// # Errors
    ///
    /// [`JobRefusal`].
    pub fn check(&self) -> Result<(), JobRefusal> {
        match self {
            Self::Add { jobs, writes } | Self::End { jobs, writes, .. } => {
                jobs.iter().try_for_each(NewJob::check)?;
                for (nth, write) in writes.iter().enumerate() {
                    write.check().map_err(|refusal| JobRefusal::Write { nth, refusal })?;
                }
            }
            Self::Serve { queue, .. } | Self::Limit { queue, .. } | Self::Pause { queue, .. } => {
                length("queue's name", queue.len(), 1, JOB_NAME_BYTES_MAX)?;
            }
            Self::Schedule { spec, pattern, zone, .. } => {
                check_schedule(spec, pattern, zone)?;
            }
            Self::Reserve(last) if last.0 > RESTORED_ID_MAX => {
                let most = RESTORED_ID_MAX.ilog10() as usize;
                length("id of a restored job", last.to_string().len(), 1, most)?;
            }
            Self::Restore { items, .. } => items.iter().try_for_each(SavedItem::check)?,
            Self::Retry(_)
            | Self::Reserve(_)
            | Self::Remove(_)
            | Self::RemoveFailed(_)
            | Self::Start(_)
            | Self::Unschedule { .. }
            | Self::Fire { .. } => {}
        }
        let items = self.weight();
        let bytes = self.bytes();
        if items > JOB_STEPS_MAX || bytes > JOB_BATCH_BYTES_MAX {
            return Err(JobRefusal::Long { items, bytes });
        }
        Ok(())
    }
}

impl JobSpec {
    pub(super) fn check(&self) -> Result<(), JobRefusal> {
        length("queue's name", self.queue.len(), 1, JOB_NAME_BYTES_MAX)?;
        length("job's name", self.name.len(), 1, JOB_NAME_BYTES_MAX)?;
        length("job's data", self.data.len(), 0, JOB_BYTES_MAX)?;
        let once = self.once.as_ref();
        once.map_or(Ok(()), |once| length("job's key", once.len(), 1, ONCE_BYTES_MAX))
    }
}

impl NewJob {
    fn check(&self) -> Result<(), JobRefusal> {
        self.spec.check()?;
        match self.start {
            JobStart::After(ms) if ms > DELAY_MS_MAX => Err(JobRefusal::Delay(ms)),
            JobStart::After(_) | JobStart::At(_) => Ok(()),
        }
    }
}

pub(super) fn check_schedule(spec: &JobSpec, pattern: &str, zone: &str) -> Result<(), JobRefusal> {
    spec.check()?;
    length("pattern", pattern.len(), 1, PATTERN_BYTES_MAX)?;
    length("time zone", zone.len(), 1, PATTERN_BYTES_MAX)
}

/// Bytes of the jobs and writes that a step carries.
fn carried(jobs: &[NewJob], writes: &[KvOperation]) -> usize {
    /// Numbers, tags and lengths of a job.
    const FRAME: usize = 64;
    let jobs: usize = jobs.iter().map(|job| FRAME + job.spec.length()).sum();
    jobs + writes.iter().map(KvOperation::bytes).sum::<usize>()
}

pub(super) fn length(
    what: &str,
    bytes: usize,
    least: usize,
    most: usize,
) -> Result<(), JobRefusal> {
    if (least..=most).contains(&bytes) {
        Ok(())
    } else {
        Err(JobRefusal::Length { what: what.to_owned(), bytes, least, most })
    }
}
