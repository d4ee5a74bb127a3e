//! A job: its specification, its status and its record in the state.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::limits::{DUE_MARGIN_MS, JOB_OVERHEAD_BYTES, SUSPECT_LOSSES};
use apolo_base::model::{
    BootEpoch, Epoch, JobId, NodeId, RunToken, Sequence, SessionNumber, ShardId, UnixMillis,
};

/// What is to be done.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The queue. It exists while it has jobs, workers or limits.
    pub queue: Arc<str>,
    /// What kind of job it is, for the worker and for people.
    pub name: Arc<str>,
    /// JSON, so that a job added in one language can be done in another.
    pub data: Bytes,
    /// Jobs of a higher priority always start first.
    pub priority: JobPriority,
    /// How often it may be tried. `None` leaves that to the worker.
    pub attempts_max: Option<u16>,
    /// No other job with this key is added to the queue until this one has ended or failed.
    pub once: Option<Arc<str>>,
    /// What the cluster notes about the job. Leave it empty.
    pub extensions: Vec<JobExtension>,
}

/// Something about a job that format 7 does not have. A later format can add variants at the end.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum JobExtension {
    /// When its last delay ends by the cluster's clock. Logical time alone stands still without a leader.
    Due(UnixMillis),
    /// The id that it had before it was restored from a backup.
    FirstId(JobId),
}

/// Which of a queue's waiting jobs start first. Within a priority, it is the oldest.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema), schemars(inline))]
pub enum JobPriority {
    /// Before all others.
    High,
    /// The default.
    #[default]
    Normal,
    /// After all others.
    Low,
}

/// A job that is to be added.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NewJob {
    /// What is to be done.
    pub spec: Arc<JobSpec>,
    /// When it starts, if a worker is free then.
    pub start: JobStart,
    /// The event that it is added for. A repeated event then adds no second job of this name to the queue.
    pub event: Option<EventOrigin>,
}

/// When a new job starts.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum JobStart {
    /// After so many milliseconds. 0 means at once.
    After(u64),
    /// At this time, also if the cluster has no leader before.
    At(UnixMillis),
}

impl Default for JobStart {
    fn default() -> Self {
        Self::After(0)
    }
}

/// An event of a shard, as its owner knows it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct EventOrigin {
    /// The shard.
    pub shard: ShardId,
    /// The owner's epoch.
    pub epoch: Epoch,
    /// The shard's session.
    pub session: SessionNumber,
    /// The event's sequence number.
    pub sequence: Sequence,
}

/// A job as all nodes know it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct JobRecord {
    /// What is to be done.
    pub spec: Arc<JobSpec>,
    /// When it was added, by the leader's clock.
    pub added_at: UnixMillis,
    /// How often it was tried and failed.
    pub attempts: u16,
    /// How often its worker was lost.
    pub losses: u8,
    /// Why it failed last.
    pub error: Option<Arc<str>>,
    /// Where it is.
    pub status: JobStatus,
}

/// Where a job is. Times are the state's logical time, in milliseconds, unless they say otherwise.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum JobStatus {
    /// It starts as soon as a worker has a free slot.
    Waiting {
        /// Since when.
        since_ms: u64,
    },
    /// It starts later.
    Delayed {
        /// From when on it waits.
        until_ms: u64,
    },
    /// A worker has it.
    Running {
        /// Names this run. Nothing that a former worker says about the job counts.
        token: RunToken,
        /// The worker's node.
        on: NodeLife,
        /// How long it waited for a slot.
        waited_ms: u64,
        /// Since when it has run.
        since_ms: u64,
    },
    /// It was given up. An operator can retry or remove it.
    Failed {
        /// When.
        since_ms: u64,
        /// The same by the leader's clock.
        at: UnixMillis,
    },
    /// It starts at a time of day, which the leader watches.
    Dated {
        /// When.
        at: UnixMillis,
    },
}

/// A node from its start, or its return after a loss, until it is lost or started again. The jobs that it runs are
/// returned when that ends.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct NodeLife {
    /// The node.
    pub node: NodeId,
    /// Which start of it.
    pub boot: BootEpoch,
    /// How often it had been lost before.
    pub losses: u32,
}

impl JobRecord {
    /// The job's size as it counts against the memory limit, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let error = self.error.as_ref().map_or(0, |error| error.len());
        self.spec.bytes() + error as u64
    }

    /// The time of day at which the leader starts it, if it waits for one.
    #[doc(hidden)]
    pub fn date(&self) -> Option<UnixMillis> {
        match self.status {
            JobStatus::Dated { at } => Some(at),
            JobStatus::Delayed { .. } => {
                self.spec.due().map(|due| UnixMillis(due.0.saturating_add(DUE_MARGIN_MS)))
            }
            JobStatus::Waiting { .. } | JobStatus::Running { .. } | JobStatus::Failed { .. } => {
                None
            }
        }
    }

    /// Whether it may be the cause of its workers' losses.
    pub(super) const fn is_suspect(&self) -> bool {
        self.losses >= SUSPECT_LOSSES
    }
}

impl JobSpec {
    /// A job with the default options.
    #[must_use]
    pub fn new(queue: Arc<str>, name: Arc<str>, data: Bytes) -> Self {
        let priority = JobPriority::Normal;
        let attempts_max = None;
        let once = None;
        Self { queue, name, data, priority, attempts_max, once, extensions: Vec::new() }
    }

    /// The size of a job with this specification, as it counts against the memory limit, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        JOB_OVERHEAD_BYTES + self.length() as u64
    }

    /// See [`JobExtension::Due`].
    pub(crate) fn due(&self) -> Option<UnixMillis> {
        self.extensions.iter().find_map(|extension| match extension {
            JobExtension::Due(due) => Some(*due),
            JobExtension::FirstId(_) => None,
        })
    }

    /// The same with another [`JobExtension::Due`], or without one.
    #[doc(hidden)]
    pub fn with_due(self: &Arc<Self>, due: Option<UnixMillis>) -> Arc<Self> {
        let mut spec = Arc::clone(self);
        if self.due() != due {
            let extensions = &mut Arc::make_mut(&mut spec).extensions;
            extensions.retain(|extension| !matches!(extension, JobExtension::Due(_)));
            extensions.extend(due.map(JobExtension::Due));
        }
        spec
    }

    /// See [`JobExtension::FirstId`].
    pub(super) fn first_id(&self) -> Option<JobId> {
        self.extensions.iter().find_map(|extension| match extension {
            JobExtension::FirstId(id) => Some(*id),
            JobExtension::Due(_) => None,
        })
    }

    pub(super) fn length(&self) -> usize {
        let once = self.once.as_ref().map_or(0, |once| once.len());
        self.queue.len() + self.name.len() + self.data.len() + once
    }
}

impl fmt::Display for JobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Waiting { .. } => "waiting",
            Self::Delayed { .. } | Self::Dated { .. } => "delayed",
            Self::Running { .. } => "running",
            Self::Failed { .. } => "failed",
        })
    }
}
