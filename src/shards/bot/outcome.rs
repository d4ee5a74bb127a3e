//! How the delivery of an event to a bot ends.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::future::{BoxFuture, FutureExt as _};

use super::{HandlerError, HandlerResult};

/// How the delivery of an event ends.
#[derive(Debug)]
#[doc(hidden)]
pub enum EventOutcome {
    /// The bot has handled the event.
    Handled,
    /// The bot has failed to handle the event, which is not delivered again.
    Failed(HandlerError),
    /// The checkpoint stays before the event, so that the shard's next owner gets it. Only for a shard that is
    /// stopping: while a shard runs, Discord would not send the event again.
    LeftToNextOwner,
}

/// Waits for an [`EventOutcome`].
#[doc(hidden)]
pub enum PendingOutcome {
    /// A handler. It is kept as it is, because a second box would cost an allocation for each event.
    Handler(BoxFuture<'static, HandlerResult>),
    /// The acknowledgements of consumers.
    Consumers(BoxFuture<'static, EventOutcome>),
}

impl PendingOutcome {
    /// Waits for the outcome as a handler would. For an event that is left to the next owner, this never ends, which
    /// keeps the checkpoint before it.
    pub async fn into_handler_result(self) -> HandlerResult {
        match self.await {
            EventOutcome::Handled => Ok(()),
            EventOutcome::Failed(error) => Err(error),
            EventOutcome::LeftToNextOwner => std::future::pending().await,
        }
    }
}

impl Future for PendingOutcome {
    type Output = EventOutcome;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<EventOutcome> {
        match self.get_mut() {
            Self::Handler(handler) => match handler.poll_unpin(cx) {
                Poll::Ready(Ok(())) => Poll::Ready(EventOutcome::Handled),
                Poll::Ready(Err(error)) => Poll::Ready(EventOutcome::Failed(error)),
                Poll::Pending => Poll::Pending,
            },
            Self::Consumers(acknowledged) => acknowledged.poll_unpin(cx),
        }
    }
}

impl fmt::Debug for PendingOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PendingOutcome")
    }
}
