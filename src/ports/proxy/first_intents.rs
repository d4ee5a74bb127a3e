//! Passes the intents of the bot's first IDENTIFY to a node that has none of its own.

use std::sync::Arc;

use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

/// The intents of the first IDENTIFY, on their way to the cluster configuration. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct FirstIntents {
    offered: Arc<SetOnce<u64>>,
    /// Cancelled once they are committed.
    pub(crate) committed: CancellationToken,
}

impl FirstIntents {
    /// Offers the intents of an IDENTIFY, and waits until the first ones are committed.
    pub(super) async fn offer(&self, intents: u64) {
        // Later offers are checked against the first, like any IDENTIFY.
        let _ = self.offered.set(intents);
        self.committed.cancelled().await;
    }

    /// Waits for the first offer.
    pub(crate) async fn offered(&self) -> u64 {
        *self.offered.wait().await
    }
}
