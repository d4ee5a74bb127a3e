//! Keeps a stopping node's ports open until the bot beside it has ended.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

/// By this time, the supervisor has killed the bot.
const ENDS_WITHIN: Duration = Duration::from_secs(17);

/// The step of a stop at which the shards have stopped, and the ports are still open. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastCall {
    /// Asks the node to stop.
    pub(crate) wanted: CancellationToken,
    /// Tells the bot to end.
    pub(crate) begun: CancellationToken,
    holders: TaskTracker,
}

impl LastCall {
    /// Keeps the ports open until the result is dropped.
    pub(crate) fn hold(&self) -> TaskTrackerToken {
        self.holders.token()
    }

    /// Tells the bot to end, and waits for that.
    pub(crate) async fn make(&self) {
        self.begun.cancel();
        self.holders.close();
        let _ = timeout(ENDS_WITHIN, self.holders.wait()).await;
    }
}
