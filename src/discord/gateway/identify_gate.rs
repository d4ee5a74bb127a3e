//! Connects twilight's identify queue to [`Permits`].
//!
//! twilight requests permission through a one-shot channel. If its sender is dropped, twilight asks again at once, in a
//! busy loop. So the sender is kept for as long as the connection lives, and is answered once.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use twilight_gateway::queue::Queue;

use super::port::{Permit, PermitError, Permits};
use apolo_base::model::{ShardId, Unpoisoned as _};

/// Holds the sender that twilight waits on. Each connection has its own.
#[derive(Clone, Debug, Default)]
pub(super) struct IdentifyGate(Arc<Mutex<Option<oneshot::Sender<()>>>>);

impl Queue for IdentifyGate {
    fn enqueue(&self, _shard: u32) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        *self.0.lock().unpoisoned() = Some(sender);
        receiver
    }
}

impl IdentifyGate {
    /// Takes the sender if twilight has asked for permission since the last call.
    pub(super) fn asked(&self) -> Option<oneshot::Sender<()>> {
        self.0.lock().unpoisoned().take()
    }
}

/// A permit request that is waiting for its answer. Dropping it withdraws the request.
pub(super) struct PermitWait {
    sender: oneshot::Sender<()>,
    leave: BoxFuture<'static, Result<Permit, PermitError>>,
}

impl PermitWait {
    pub(super) fn new(permits: &dyn Permits, shard: ShardId, sender: oneshot::Sender<()>) -> Self {
        Self { sender, leave: permits.acquire(shard) }
    }

    /// Waits for the permit. Cancel safe.
    pub(super) async fn granted(&mut self) -> Result<Permit, PermitError> {
        (&mut self.leave).await
    }

    /// Lets twilight send IDENTIFY.
    pub(super) fn open(self) {
        // This fails if the connection has ended. Then there is nothing to send.
        let _ = self.sender.send(());
    }

    /// Keeps twilight's sender without ever answering it.
    pub(super) fn never(self) -> Self {
        Self { sender: self.sender, leave: Box::pin(std::future::pending()) }
    }

    /// Requests another permit, because the last one had expired.
    pub(super) fn again(self, permits: &dyn Permits, shard: ShardId) -> Self {
        Self::new(permits, shard, self.sender)
    }
}
