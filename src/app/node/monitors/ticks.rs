//! Detects whether the node's core threads hang, or Raft's loop on them. Such a process looks healthy in every other
//! way.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use apolo_consensus::raft::RaftHandle;

/// How often to check.
const EVERY: Duration = Duration::from_secs(1);

/// When the threads and the loop last responded.
#[derive(Clone, Debug)]
pub(in crate::app::node) struct Ticks(Arc<watch::Sender<Instant>>);

impl Ticks {
    pub(in crate::app::node) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(Instant::now())))
    }

    /// How long ago they last responded.
    pub(in crate::app::node) fn silent(&self) -> Duration {
        self.0.borrow().elapsed()
    }

    /// Checks until `stop`, on the same threads that it observes.
    pub(in crate::app::node) async fn watch(self, raft: RaftHandle, stop: CancellationToken) {
        let looking = async {
            // If Raft has stopped, the node ends for that reason.
            while raft.turns().await {
                self.0.send_replace(Instant::now());
                raft.beat().tick(EVERY).await;
            }
        };
        let _ = stop.run_until_cancelled(looking).await;
    }
}
