//! Keeps a stopping node's ports open until the bot beside it has ended.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

/// What the bot's end may take beyond `--stop-timeout`: its last events before the signal, and the kill afterwards.
const ENDS_LATER_BY: Duration = Duration::from_secs(10);

/// The step of a stop at which the shards have stopped, and the ports are still open. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastCall {
    /// Asks the node to stop.
    pub(crate) wanted: CancellationToken,
    /// Tells the bot to end.
    pub(crate) begun: CancellationToken,
    /// The value of `--stop-timeout`.
    stop_timeout: Duration,
    holders: TaskTracker,
}

impl LastCall {
    pub(crate) fn new(stop_timeout: Duration) -> Self {
        Self { stop_timeout, ..Self::default() }
    }

    /// Keeps the ports open until the result is dropped.
    pub(crate) fn keep_ports_open(&self) -> TaskTrackerToken {
        self.holders.token()
    }

    /// Tells the bot to end, and waits for that.
    pub(crate) async fn make(&self) {
        self.begun.cancel();
        self.holders.close();
        let _ = timeout(self.stop_timeout + ENDS_LATER_BY, self.holders.wait()).await;
    }
}
