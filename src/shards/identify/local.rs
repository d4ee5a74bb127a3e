//! The queue of requests for identify permits to the leader's loop in this process.

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::{mpsc, oneshot};

use apolo_base::model::ShardId;
use apolo_discord::gateway::{Permit, PermitError, Permits};

/// How many requests may be on their way to the leader's loop. Each shard has at most one.
const ASKS_MAX: usize = 1_024;

/// A shard's request.
#[derive(Debug)]
pub(crate) struct QueuedPermit {
    pub(super) shard: ShardId,
    pub(super) reply: oneshot::Sender<Permit>,
}

/// Permits from the leader's loop in this process, while this node leads.
#[derive(Clone, Debug)]
pub struct LocalPermits(mpsc::Sender<QueuedPermit>);

impl LocalPermits {
    pub(crate) fn new() -> (Self, mpsc::Receiver<QueuedPermit>) {
        let (asks, inbox) = mpsc::channel(ASKS_MAX);
        (Self(asks), inbox)
    }
}

impl Permits for LocalPermits {
    fn acquire(&self, shard: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>> {
        let asks = self.0.clone();
        async move {
            let (reply, permit) = oneshot::channel();
            asks.send(QueuedPermit { shard, reply }).await.map_err(|_| PermitError)?;
            permit.await.map_err(|_| PermitError)
        }
        .boxed()
    }
}
