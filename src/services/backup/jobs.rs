//! The part of a backup that holds the job queue.

use serde::{Deserialize, Serialize};

use apolo_base::model::JobId;
use apolo_consensus::state::jobs::{JOB_BATCH_BYTES_MAX, JOB_STEPS_MAX, JobStep, SavedItem};

/// The most bytes of one part. With the rest of its step, it fits into one batch.
pub(super) const PART_BYTES_MAX: usize = JOB_BATCH_BYTES_MAX - 1_024;

/// The job queue in a backup.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct BackupJobs<'a> {
    /// Its description.
    pub header: JobsHeader,
    /// Its items, in parts that [`decode_jobs`] reads.
    pub parts: Vec<&'a [u8]>,
}

/// A description of the job queue in a backup.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct JobsHeader {
    /// The last id that the cluster had used.
    pub last: JobId,
    /// How many items there are.
    pub counts: JobCounts,
}

/// The number of items of each kind.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobCounts {
    /// Number of jobs, in any state.
    pub jobs: u64,
    /// Number of schedules.
    pub schedules: u64,
    /// Number of queues that are paused or have limits.
    pub limited_queues: u64,
}

impl JobCounts {
    pub(super) const fn count(&mut self, item: &SavedItem) {
        match item {
            SavedItem::Queue { .. } => self.limited_queues += 1,
            SavedItem::Job(..) => self.jobs += 1,
            SavedItem::Schedule(_) => self.schedules += 1,
        }
    }
}

/// Encodes items, in parts that each fit into one step of a restore.
pub(super) fn parts(items: impl Iterator<Item = SavedItem>) -> impl Iterator<Item = Vec<u8>> {
    let mut items = items.map(|item| postcard::to_stdvec(&item).expect("it serializes")).peekable();
    std::iter::from_fn(move || {
        let mut part = items.next()?;
        for _ in 1..JOB_STEPS_MAX {
            let fits = |item: &Vec<u8>| part.len() + item.len() <= PART_BYTES_MAX;
            let Some(item) = items.next_if(fits) else { break };
            part.extend(item);
        }
        Some(part)
    })
}

/// Decodes and checks the items of a part.
///
/// # Errors
///
/// What is wrong with the part, as a sentence.
pub fn decode_jobs(mut part: &[u8]) -> Result<Vec<SavedItem>, String> {
    let mut items = Vec::new();
    while !part.is_empty() {
        let (item, rest) = postcard::take_from_bytes(part)
            .map_err(|error| format!("a part with jobs can't be read: {error}"))?;
        items.push(item);
        part = rest;
    }
    let step = JobStep::Restore { after: JobId(0), items: items.clone() };
    step.check().map(|()| items).map_err(|refusal| refusal.to_string())
}
