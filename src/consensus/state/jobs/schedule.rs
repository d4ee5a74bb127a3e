//! Jobs that are added again and again, by a cron pattern.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use super::JobSpec;
use apolo_base::model::{JobId, UnixMillis};

/// A schedule. The leader evaluates its pattern, since time zones change while the log must always mean the same.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// A cron pattern.
    pub pattern: Arc<str>,
    /// The time zone in which it counts, such as `Europe/Berlin`.
    pub zone: Arc<str>,
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The last time for which a job was added, or was due while the one before had not ended. For a new schedule, the
    /// time at which it was set.
    pub last: UnixMillis,
    /// The job that was added last.
    pub job: Option<JobId>,
}

type Map = RedBlackTreeMapSync<(Arc<str>, Arc<str>), Schedule>;

/// Schedules by queue and job name, and their total size. Only the schedules are serialized.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(from = "Map", into = "Map")]
pub(super) struct Schedules {
    map: Map,
    bytes: u64,
}

impl Schedules {
    /// The size of all schedules, in bytes. Each counts its job twice, so that there is always room for the next one.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) const fn all(&self) -> &Map {
        &self.map
    }

    pub(super) fn get(&self, key: &(Arc<str>, Arc<str>)) -> Option<&Schedule> {
        self.map.get(key)
    }

    pub(super) fn set(&mut self, key: (Arc<str>, Arc<str>), schedule: Schedule) {
        self.remove(&key);
        self.bytes += counted(&schedule);
        self.map.insert_mut(key, schedule);
    }

    /// Whether there was one.
    pub(super) fn remove(&mut self, key: &(Arc<str>, Arc<str>)) -> bool {
        self.bytes -= self.map.get(key).map_or(0, counted);
        self.map.remove_mut(key)
    }
}

pub(super) fn counted(schedule: &Schedule) -> u64 {
    2 * schedule.spec.bytes()
}

impl From<Map> for Schedules {
    fn from(map: Map) -> Self {
        Self { bytes: map.values().map(counted).sum(), map }
    }
}

impl From<Schedules> for Map {
    fn from(schedules: Schedules) -> Self {
        schedules.map
    }
}
