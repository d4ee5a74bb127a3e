//! Decides which consumer gets an event of the node's shards. `consumer` does the sending.
//!
//! Each group gets all events, and gives each to one of its consumers. An event is handled when every required group
//! has acknowledged it. Other groups get copies, and miss them if they are too slow.
//!
//! ```text
//!  Deliverer ─▶ Groups::deliver ─▶ pool ─▶ take ─▶ a process ─▶ acknowledge ─▶ pool ─▶ handled
//! ```

mod deliver;
mod group;
mod members;
mod offer;
mod pool;
#[cfg(test)]
mod tests;
mod traffic;

pub use group::{GROUP_DEFAULT, Group, GroupError};
pub(crate) use {
    members::WantedEvents,
    offer::DeliverableEvent,
    pool::{ConsumerId, Handed, Missed, NotJoined, Pool, WINDOW_DEFAULT, WINDOW_MAX},
    traffic::connected as count_connected,
};

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::api::ConsumerGroup;
use apolo_base::model::{Unpoisoned as _, whole_millis};
use pool::GroupStanding;

/// The first number of a delivery is random, and below this. JavaScript represents twice as many numbers exactly.
const NUMBERS: u64 = 1 << 52;

/// How long the gateway may take to give its group back. That is one commit.
const GIVEN_BACK_WITHIN: Duration = Duration::from_secs(2);

/// How often to check for that.
const ASK_BACK_EVERY: Duration = Duration::from_millis(50);

/// The groups of a node. Clones share them.
#[derive(Clone, Debug)]
pub struct Groups(Arc<GroupsState>);

#[derive(Debug)]
struct GroupsState {
    pool: Mutex<Pool>,
    ids: AtomicU64,
}

impl Groups {
    /// Every event waits until each group in `required` has acknowledged it.
    pub(crate) fn new(required: BTreeSet<Group>) -> Self {
        let pool = Mutex::new(Pool::new(required, rand::random_range(0..NUMBERS), Instant::now()));
        Self(Arc::new(GroupsState { pool, ids: AtomicU64::new(0) }))
    }

    /// The status of each group.
    pub(crate) fn status(&self) -> Vec<ConsumerGroup> {
        let row = |(group, standing): (Group, GroupStanding)| ConsumerGroup {
            name: group.to_string(),
            required: standing.required,
            consumers: standing.consumers,
            waiting: standing.waiting,
            unacknowledged: standing.unacknowledged,
            oldest_ms: standing.oldest.map(whole_millis),
            stalled_ms: standing.stalled.map(whole_millis),
            absent_ms: standing.absent.map(whole_millis),
            missed: standing.missed,
        };
        self.pool().standing(Instant::now()).into_iter().map(row).collect()
    }

    /// Leaves the group `bot` to the cluster's gateway, unless it has a consumer. `take_over` must make sure that its
    /// events are kept.
    pub(crate) fn cede(&self, take_over: impl FnOnce()) -> bool {
        self.pool().cede(Group::new(GROUP_DEFAULT).expect("it is a name"), take_over)
    }

    /// Serves the group `bot` again.
    pub(crate) fn take_back(&self) {
        self.pool().take_back(Instant::now());
    }

    /// Whether a consumer has asked for the group `bot` since the last call, while the gateway has it.
    pub(crate) fn is_asked_back(&self) -> bool {
        self.pool().is_asked_back()
    }

    /// If the gateway has this group, waits a moment for it to give it back. It does so unless it has processes.
    pub(crate) async fn ask_back(&self, group: &Group) {
        let late = Instant::now() + GIVEN_BACK_WITHIN;
        while self.pool().ask_back(group) && Instant::now() < late {
            sleep(ASK_BACK_EVERY).await;
        }
    }

    /// Updates the metrics.
    pub(crate) fn publish(&self) {
        traffic::show(&self.pool());
    }

    pub(crate) fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.pool.lock().unpoisoned()
    }

    /// Whether a consumer has connected since the node has started.
    pub(crate) fn had_consumers(&self) -> bool {
        self.0.ids.load(Relaxed) > 0
    }

    pub(crate) fn next_id(&self) -> ConsumerId {
        ConsumerId(self.0.ids.fetch_add(1, Relaxed))
    }
}
