//! The job queue: work that survives the node that does it.
//!
//! It promises that an added job stays until it is done, failed or removed; that at most one current run has a job, and
//! nothing that a former one says about it counts; that the jobs of a lost or restarted node start elsewhere; and that
//! keys and further jobs that come with a job's end are committed with it, or not at all.
//!
//! Nodes don't poll. A node says how many jobs of a queue it runs at once, and the entry that makes a job ready also
//! gives it to a node with a free slot:
//!
//! ```text
//!               ┌────────────── tried again ──────────────┐
//!               ▼                                         │
//!  added ──▶ delayed ──▶ waiting ──▶ running ──▶ done     │
//!               ▲            ▲          │  │              │
//!               │            └─ returned┘  └──────────────┴──▶ failed ──▶ removed, or retried
//!               └── lost for the second time
//! ```
//!
//! Time is that of the key-value store: it grows while the cluster has a leader. Dates and schedules count by the clocks
//! of most voters. Nothing is decided by them here: the leader says when a time has come. A delay has a date too, so
//! that a time without a leader does not lengthen it.

mod apply;
mod hand_over;
mod job;
mod limits;
mod queue;
mod saved;
mod schedule;
mod step;
mod table;
#[cfg(test)]
mod tests;

pub(super) use apply::Cluster;
pub use job::{
    EventOrigin, JobExtension, JobPriority, JobRecord, JobSpec, JobStart, JobStatus, NewJob,
    NodeLife,
};
pub use limits::{
    DATE_MS_MAX, DELAY_MS_MAX, ERROR_BYTES_MAX, FAILED_BYTES_MAX, FAILED_MS_MAX,
    JOB_BATCH_BYTES_MAX, JOB_BYTES_MAX, JOB_NAME_BYTES_MAX, JOB_OVERHEAD_BYTES, JOB_STEPS_MAX,
    JOBS_BYTES_MAX, MOVED_MAX, ONCE_BYTES_MAX, PATTERN_BYTES_MAX, QUEUES_MAX, SCHEDULES_MAX,
    SLOTS_MAX,
};
pub use queue::{JobRate, QueueLimits, QueueSettings};
pub use saved::SavedItem;
pub use schedule::Schedule;
pub use step::{AddedJob, JobBatch, JobOutcome, JobRefusal, JobStep, RunEnd};
pub use table::QueueCounts;

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use super::{NodePresence, NodeRecord, batches::LastBatches};
use apolo_base::model::{JobId, NodeId, RunToken, Sequence, SessionNumber, ShardId, UnixMillis};
use schedule::Schedules;
use table::JobTable;

/// All jobs and queues. Cheap to clone.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct JobsState {
    /// The last job's id or run's token. Both come from one counter.
    last: u64,
    table: JobTable,
    /// The queues whose settings are not the default.
    settings: RedBlackTreeMapSync<Arc<str>, QueueSettings>,
    /// How many jobs of a queue a node runs at once.
    slots: RedBlackTreeMapSync<(Arc<str>, NodeLife), u32>,
    /// The jobs that were added for events which Discord may send again.
    events: RedBlackTreeMapSync<EventKey, JobId>,
    schedules: Schedules,
    senders: LastBatches<JobOutcome>,
    /// When the next batch can do something that no step asks for, in milliseconds: start jobs that a rate held back.
    /// 0 means at once: this batch had reached a bound, and something is left to do.
    due_ms: Option<u64>,
}

/// Identifies a job by the event that it was added for, its queue and its name.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
struct EventKey {
    shard: ShardId,
    session: SessionNumber,
    sequence: Sequence,
    queue: Arc<str>,
    name: Arc<str>,
}

/// More ids and tokens than a cluster gives between two messages to one of its voters.
const LEAP: u64 = 1 << 32;

impl JobsState {
    /// A job that is there.
    #[must_use]
    pub fn get(&self, id: JobId) -> Option<&JobRecord> {
        self.table.get(id)
    }

    /// The jobs behind `after`, oldest first.
    pub fn after(&self, after: JobId) -> impl Iterator<Item = (JobId, &JobRecord)> {
        let behind = (Bound::Excluded(after), Bound::Unbounded);
        self.table.jobs().range(behind).map(|(id, job)| (*id, job))
    }

    /// The queues that have jobs.
    pub fn queues(&self) -> impl Iterator<Item = (&Arc<str>, &QueueCounts)> {
        self.table.queues().iter()
    }

    /// A queue's settings.
    #[must_use]
    pub fn settings(&self, queue: &str) -> QueueSettings {
        self.settings.get(queue).copied().unwrap_or_default()
    }

    /// The queues whose settings are not the default.
    pub fn limited(&self) -> impl Iterator<Item = (&Arc<str>, &QueueSettings)> {
        self.settings.iter()
    }

    /// How many jobs of each queue the nodes run at once, in the order of the queues.
    pub fn slots(&self) -> impl Iterator<Item = (&Arc<str>, NodeLife, u32)> {
        self.slots.iter().map(|((queue, life), slots)| (queue, *life, *slots))
    }

    /// How many jobs of a queue a node runs at once.
    #[must_use]
    pub fn slots_of(&self, queue: &Arc<str>, life: NodeLife) -> u32 {
        self.slots.get(&(queue.clone(), life)).copied().unwrap_or_default()
    }

    /// The job, if this is its current run.
    #[must_use]
    pub fn current(&self, id: JobId, run: RunToken) -> Option<&JobRecord> {
        let is_current = |job: &&JobRecord| matches!(job.status, JobStatus::Running { token, .. } if token == run);
        self.table.get(id).filter(is_current)
    }

    /// Whether a run with this token has begun, which may be over.
    #[must_use]
    pub const fn has_given(&self, run: RunToken) -> bool {
        run.0 <= self.last
    }

    /// The runs that a node was given after `after`.
    pub fn runs_on(
        &self,
        life: NodeLife,
        after: RunToken,
    ) -> impl Iterator<Item = (RunToken, JobId)> {
        self.table.runs_on(life, after)
    }

    /// The bytes that count against [`JOBS_BYTES_MAX`].
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.table.bytes() + self.schedules.bytes()
    }

    /// The bytes that count against [`FAILED_BYTES_MAX`].
    #[must_use]
    pub const fn failed_bytes(&self) -> u64 {
        self.table.failed_bytes()
    }

    /// The logical time at which a batch without steps has something to do, in milliseconds.
    #[must_use]
    pub fn next_due(&self, nodes: &BTreeMap<NodeId, NodeRecord>) -> Option<u64> {
        let has_lost = self.table.lives().any(|life| !life.is_current(nodes));
        if has_lost || self.failed_bytes() > FAILED_BYTES_MAX {
            return Some(0);
        }
        let delayed = self.table.next_delayed().map(|(at, _)| at);
        delayed.into_iter().chain(self.due_ms).min()
    }

    /// The logical time from which a batch removes the oldest failed job, in milliseconds.
    #[must_use]
    pub fn next_expiry(&self) -> Option<u64> {
        self.table.oldest_failed().map(|(since_ms, _)| since_ms.saturating_add(FAILED_MS_MAX))
    }

    /// The jobs that start at a time of day, in order.
    pub fn dated(&self) -> impl Iterator<Item = (UnixMillis, JobId)> {
        self.table.dated()
    }

    /// Whether a job or a schedule waits for a time of day.
    #[must_use]
    pub fn has_dates(&self) -> bool {
        !self.schedules.all().is_empty() || self.table.dated().next().is_some()
    }

    /// A schedule, by queue and job name.
    #[must_use]
    pub fn schedule(&self, key: &(Arc<str>, Arc<str>)) -> Option<&Schedule> {
        self.schedules.get(key)
    }

    /// The schedules, by queue and job name.
    pub fn schedules(&self) -> impl Iterator<Item = (&(Arc<str>, Arc<str>), &Schedule)> {
        self.schedules.all().iter()
    }

    /// Leaves out as many ids and tokens as those may have been given that a recovery forgets.
    pub(super) const fn leap(&mut self) {
        self.last += LEAP;
    }

    /// Forgets a node that never comes back.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.senders.forget(node);
    }

    /// The sessions of all shards are over, and no event comes again.
    pub(super) fn forget_events(&mut self) {
        self.events = RedBlackTreeMapSync::default();
    }
}

impl NodeLife {
    /// The node as it is now, unless it is lost.
    #[must_use]
    pub fn current(node: NodeId, nodes: &BTreeMap<NodeId, NodeRecord>) -> Option<Self> {
        let found = nodes.get(&node).filter(|found| found.presence == NodePresence::Present)?;
        Some(Self { node, boot: found.boot, losses: found.losses })
    }

    /// Whether it has not ended yet.
    #[must_use]
    pub fn is_current(self, nodes: &BTreeMap<NodeId, NodeRecord>) -> bool {
        Self::current(self.node, nodes) == Some(self)
    }
}
