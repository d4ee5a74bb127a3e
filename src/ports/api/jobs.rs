//! Requests for the job queue and their answers. The HTTP API, consumers and the command line use them.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::KvPage;
use apolo_base::model::{
    Epoch, JobId, LogIndex, RunToken, Sequence, SessionNumber, ShardId, UnixMillis,
};
use apolo_consensus::state::jobs::{
    EventOrigin, JobPriority, JobRate, JobSpec, JobStart, JobStatus, NewJob,
};

/// A request for the job queue. Unknown fields are refused, so that a misspelled one is not ignored. See
/// `apolo jobs --help` and `docs/jobs.md`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum JobsRequest {
    /// Adds jobs: all of them, or none. At most 256 jobs and 96 KiB.
    Add {
        /// The jobs.
        jobs: Vec<JobToAdd>,
    },
    /// Lists jobs, oldest first. The answer can be a part of the list.
    List {
        /// Only jobs of this queue.
        queue: Option<String>,
        /// Only jobs in this state.
        state: Option<JobState>,
        /// Only jobs with a higher id.
        #[serde(default)]
        after: JobId,
        /// The maximum number of rows.
        #[serde(default = "most")]
        most: usize,
        /// Whether this node's own copy may be used, which can be outdated.
        #[serde(default)]
        local: bool,
    },
    /// Reads a job. The answer is a row, or null if the job is done or was removed.
    Show {
        /// The job.
        job: JobId,
        /// Whether this node's own copy may be used, which can be outdated.
        #[serde(default)]
        local: bool,
    },
    /// Counts the jobs of all queues.
    Queues {
        /// Whether this node's own copy may be used, which can be outdated.
        #[serde(default)]
        local: bool,
    },
    /// Lets failed jobs wait again, as if they were new.
    Retry(JobSelection),
    /// Removes jobs. Those that run are cancelled.
    Remove(JobSelection),
    /// Starts no more jobs of a queue. Those that run are not stopped.
    Pause {
        /// The queue.
        queue: String,
    },
    /// Starts jobs again.
    Resume {
        /// The queue.
        queue: String,
    },
    /// Adds a job whenever a cron pattern matches, in place of an earlier schedule of this queue and name.
    Schedule {
        /// The queue.
        queue: String,
        /// What kind of job it is.
        name: String,
        /// A cron pattern, such as `0 9 * * 1-5`.
        pattern: String,
        /// The time zone in which the pattern counts.
        #[serde(default = "utc")]
        zone: String,
        /// What the worker gets: any JSON.
        #[serde(default)]
        data: Box<RawValue>,
    },
    /// Ends a schedule. Its last job stays.
    Unschedule {
        /// The queue.
        queue: String,
        /// What kind of job it is.
        name: String,
    },
    /// Lists all schedules.
    Schedules {
        /// Whether this node's own copy may be used, which can be outdated.
        #[serde(default)]
        local: bool,
    },
    /// Sets a queue's limits for the whole cluster, in place of earlier ones. Without a value, there is no limit.
    Limit {
        /// The queue.
        queue: String,
        /// How many of its jobs run at once.
        #[cfg_attr(test, schemars(range(min = 1)))]
        at_once: Option<u32>,
        /// How many of its jobs start in a time.
        rate: Option<JobRate>,
    },
    /// Begins to restore the jobs of a backup, whose highest id this is. It has a path of its own.
    #[serde(skip)]
    Reserve(JobId),
    /// Restores a part of them. It has a path of its own.
    #[serde(skip)]
    Restore {
        /// The answer to [`Self::Reserve`].
        after: JobId,
        /// The part, as it is in the backup.
        part: Bytes,
    },
}

/// The default maximum number of rows.
const fn most() -> usize {
    100
}

/// The default time zone.
fn utc() -> String {
    "UTC".to_owned()
}

/// A job that is to be added.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobToAdd {
    /// The queue, which need not be created.
    pub queue: String,
    /// What kind of job it is.
    pub name: String,
    /// What the worker gets: any JSON.
    #[serde(default)]
    pub data: Box<RawValue>,
    /// It starts no earlier than in so many milliseconds. A fraction is rounded up, and a negative number means at
    /// once.
    #[serde(default, deserialize_with = "delay")]
    #[cfg_attr(test, schemars(with = "Option<f64>"))]
    pub delay_ms: u64,
    /// It starts no earlier than at this time, in milliseconds since 1970, by the clocks of most nodes.
    pub at: Option<UnixMillis>,
    /// Jobs of a higher priority always start first.
    #[serde(default)]
    pub priority: JobPriority,
    /// How often it may be tried. By default, the worker decides.
    pub attempts: Option<u16>,
    /// A key. The job is only added if the queue has no other job with this key, except for failed ones.
    pub once: Option<String>,
    /// The event that the job is added for. If the event is delivered again, it adds no second job of this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub once_per_event: Option<JobEvent>,
}

/// An event, with the fields that a consumer got with it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct JobEvent {
    /// The shard.
    pub shard: ShardId,
    /// The shard's session.
    pub session: SessionNumber,
    /// The event's sequence number.
    pub sequence: Sequence,
    /// The shard's epoch, such as `1.9`.
    pub epoch: String,
}

/// Reads a delay as BullMQ does. A delay is often a difference of two times, so it can be negative or have a fraction.
fn delay<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let ms = Option::<f64>::deserialize(from)?.unwrap_or_default();
    Ok(ms.ceil() as u64)
}

/// Some jobs.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum JobSelection {
    /// The jobs with these ids.
    Jobs(Vec<JobId>),
    /// All failed jobs of this queue.
    AllFailed(String),
}

/// Where a job is. One that is done no longer exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum JobState {
    /// It starts as soon as a worker has a free slot.
    Waiting,
    /// A worker has it.
    Running,
    /// It starts later.
    Delayed,
    /// It was given up. It can be retried or removed.
    Failed,
}

/// A job.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobRow {
    /// Its id. Later jobs have higher ids.
    pub id: JobId,
    /// The queue.
    pub queue: String,
    /// What kind of job it is.
    pub name: String,
    /// Where it is.
    pub state: JobState,
    /// What the worker gets.
    pub data: Box<RawValue>,
    /// Which jobs start first.
    pub priority: JobPriority,
    /// How often it was tried and failed.
    pub attempts: u16,
    /// How often it may be tried. `None` if the worker decides.
    pub attempts_max: Option<u16>,
    /// How often its worker was lost.
    pub losses: u8,
    /// The key that it was added with.
    pub once: Option<String>,
    /// Why it failed last.
    pub error: Option<String>,
    /// When it was added.
    pub added_at: UnixMillis,
    /// When it was given up.
    pub failed_at: Option<UnixMillis>,
    /// How long it has waited for a free slot, in milliseconds. For a running job, how long it had waited.
    pub waited_ms: Option<u64>,
    /// How long it has run, in milliseconds.
    #[serde(default)]
    pub running_ms: Option<u64>,
    /// In how many milliseconds a delayed job starts.
    pub starts_in_ms: Option<u64>,
    /// At which time it starts, if it was added with one.
    pub starts_at: Option<UnixMillis>,
    /// The name of the node that runs it.
    pub node: Option<String>,
    /// The current run.
    pub run: Option<RunToken>,
}

/// All queues, and the memory that their jobs use.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Queues"))]
pub struct QueuesView {
    /// The queues that have jobs, workers or limits.
    pub queues: Vec<QueueRow>,
    /// What all jobs count that have not failed, in bytes.
    pub bytes: u64,
    /// The maximum of `bytes`. Beyond it, no more jobs can be added.
    pub limit: u64,
    /// What all failed jobs count, in bytes.
    pub failed_bytes: u64,
    /// The maximum of `failedBytes`. Beyond it, the oldest failed jobs are removed.
    pub failed_limit: u64,
}

/// A queue.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct QueueRow {
    /// Its name.
    pub queue: String,
    /// Jobs that wait for a free slot.
    pub waiting: u32,
    /// Jobs that run.
    pub running: u32,
    /// Jobs that start later.
    pub delayed: u32,
    /// Jobs that were given up.
    pub failed: u32,
    /// How long the oldest waiting job has waited, in milliseconds. `None` in the status.
    pub oldest_ms: Option<u64>,
    /// How many jobs its workers run at once, on all nodes. 0 if it has no workers.
    pub slots: u32,
    /// Whether it was paused.
    pub paused: bool,
    /// How many of its jobs may run at once.
    pub at_once: Option<u32>,
    /// How many of its jobs may start in a time.
    pub rate: Option<JobRate>,
}

/// A schedule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduleRow {
    /// The queue.
    pub queue: String,
    /// What kind of job it adds.
    pub name: String,
    /// The cron pattern.
    pub pattern: String,
    /// The time zone in which the pattern counts.
    pub zone: String,
    /// What the worker gets.
    pub data: Box<RawValue>,
    /// When it adds the next job.
    pub next_at: Option<UnixMillis>,
    /// The job that it added last, if that still exists.
    pub job: Option<JobId>,
}

/// A job that was added, or was there already.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobAdded {
    /// Its id.
    pub id: JobId,
    /// False if the queue had a job with this key already. Then this is that job's id.
    pub is_new: bool,
}

/// How many of the selected jobs were changed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobsChanged {
    /// Jobs that were retried or removed.
    pub changed: u64,
    /// Jobs for which that was not possible: they no longer exist, or can't be retried.
    pub unchanged: u64,
}

/// The answer to a request.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum JobsAnswer {
    /// To [`JobsRequest::Add`], in the order of the jobs.
    Added(Vec<JobAdded>),
    /// To [`JobsRequest::List`].
    Rows(KvPage<JobRow>),
    /// To [`JobsRequest::Show`].
    Row(Option<Box<JobRow>>),
    /// To [`JobsRequest::Queues`].
    Queues(QueuesView),
    /// To [`JobsRequest::Schedules`].
    Schedules(Vec<ScheduleRow>),
    /// To [`JobsRequest::Retry`], [`JobsRequest::Remove`], [`JobsRequest::Schedule`], [`JobsRequest::Unschedule`] and
    /// [`JobsRequest::Restore`].
    Changed(JobsChanged),
    /// To [`JobsRequest::Pause`], [`JobsRequest::Resume`] and [`JobsRequest::Limit`]: the queue after the change.
    Queue(QueueRow),
    /// To [`JobsRequest::Reserve`]: the last id that the cluster had used.
    Reserved(JobId),
}

impl JobsRequest {
    /// Whether it only reads.
    #[must_use]
    pub const fn only_reads(&self) -> bool {
        matches!(
            self,
            Self::List { .. } | Self::Show { .. } | Self::Queues { .. } | Self::Schedules { .. }
        )
    }
}

impl JobsAnswer {
    /// The value for `after` to get the next part of a list. `None` if there is no more.
    #[must_use]
    pub fn next(&self) -> Option<JobId> {
        match self {
            Self::Rows(page) if page.more => Some(page.rows.last()?.id),
            _ => None,
        }
    }
}

impl TryFrom<JobToAdd> for NewJob {
    type Error = String;

    fn try_from(job: JobToAdd) -> Result<Self, String> {
        let JobToAdd { queue, name, data, delay_ms, at, priority, attempts, once, once_per_event } =
            job;
        let start = match at {
            None => JobStart::After(delay_ms),
            Some(at) if delay_ms == 0 => JobStart::At(at),
            Some(_) => return Err("a job has `at` and `delayMs`; only one is allowed".to_owned()),
        };
        let spec = JobSpec {
            priority,
            attempts_max: attempts,
            once: once.map(Into::into),
            ..JobSpec::new(queue.into(), name.into(), bytes_of(data))
        };
        let event = once_per_event.map(EventOrigin::try_from).transpose()?;
        Ok(Self { spec: Arc::new(spec), start, event })
    }
}

impl TryFrom<JobEvent> for EventOrigin {
    type Error = String;

    fn try_from(JobEvent { shard, session, sequence, epoch }: JobEvent) -> Result<Self, String> {
        let read = epoch.split_once('.').and_then(|(generation, index)| {
            Some(Epoch {
                generation: generation.parse().ok()?,
                index: LogIndex(index.parse().ok()?),
            })
        });
        let wrong = || "`oncePerEvent` needs the event's `epoch`, such as \"1.9\"".to_owned();
        Ok(Self { shard, epoch: read.ok_or_else(wrong)?, session, sequence })
    }
}

/// JSON as it was written.
pub fn bytes_of(json: Box<RawValue>) -> Bytes {
    Bytes::from(String::from(Box::<str>::from(json)))
}

impl From<&JobStatus> for JobState {
    fn from(status: &JobStatus) -> Self {
        match status {
            JobStatus::Waiting { .. } => Self::Waiting,
            JobStatus::Running { .. } => Self::Running,
            JobStatus::Delayed { .. } | JobStatus::Dated { .. } => Self::Delayed,
            JobStatus::Failed { .. } => Self::Failed,
        }
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Delayed => "delayed",
            Self::Failed => "failed",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_needs_a_queue_and_a_name_and_its_data_stays_as_it_was_written() {
        let data = r#"{"id":123456789012345678901234567890,"a":1.0}"#;
        let add = format!(r#"{{"add":{{"jobs":[{{"queue":"mail","name":"a","data":{data}}}]}}}}"#);

        let Ok(JobsRequest::Add { mut jobs }) = serde_json::from_str(&add) else {
            panic!("it can be read");
        };
        let job = NewJob::try_from(jobs.remove(0)).unwrap();

        assert_eq!(job.spec.data, data.as_bytes());
        assert_eq!((job.start, job.spec.priority), (JobStart::After(0), JobPriority::Normal));
        let least: JobToAdd = serde_json::from_str(r#"{"queue":"mail","name":"a"}"#).unwrap();
        assert_eq!(least.data.get(), "null");
    }

    #[test]
    fn a_job_has_a_delay_or_a_date() {
        let job = |start: &str| {
            let job = format!(r#"{{"queue":"mail","name":"a",{start}}}"#);
            NewJob::try_from(serde_json::from_str::<JobToAdd>(&job).unwrap()).map(|job| job.start)
        };

        assert_eq!(job(r#""delayMs":5"#), Ok(JobStart::After(5)));
        assert_eq!(job(r#""delayMs":-5"#), Ok(JobStart::After(0)));
        assert_eq!(job(r#""delayMs":1500.5"#), Ok(JobStart::After(1_501)));
        assert_eq!(job(r#""at":5"#), Ok(JobStart::At(UnixMillis(5))));
        assert!(job(r#""at":5,"delayMs":5"#).unwrap_err().contains("only one"));
    }

    #[test]
    fn a_misspelled_field_is_refused_with_its_name() {
        for wrong in [
            r#"{"add":{"jobs":[{"queue":"mail","name":"a","delay":5}]}}"#,
            r#"{"list":{"delay":5}}"#,
            r#"{"pause":{"queue":"mail","delay":true}}"#,
        ] {
            let error = serde_json::from_str::<JobsRequest>(wrong).unwrap_err().to_string();
            assert!(error.contains("unknown field `delay`"), "{error}");
        }
    }
}
