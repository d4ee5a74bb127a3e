//! Forwards a body in parts, with a limit for pauses.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use thiserror::Error;
use tokio::{
    sync::oneshot,
    time::{Sleep, sleep},
};

/// The longest pause between two parts of a body. The sender already has all of it, so a longer pause means that the
/// connection is dead.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why a body ended early.
#[derive(Debug, Error)]
pub(super) enum BodyError {
    /// The sender paused for too long.
    #[error("the body stopped for {} s", PAUSE_MAX.as_secs())]
    Stalled,
    /// Its connection broke.
    #[error(transparent)]
    Broken(Box<dyn std::error::Error + Send + Sync>),
}

/// Forwards a body, and fails after a pause of [`PAUSE_MAX`].
#[derive(Debug)]
pub(super) struct ForwardedBody<B> {
    inner: B,
    /// Runs while we wait for the sender, but not while the receiver is slow.
    pause: Option<Pin<Box<Sleep>>>,
    /// Dropped with the body.
    _taken: Option<oneshot::Sender<()>>,
}

impl<B> ForwardedBody<B> {
    pub(super) fn new(inner: B) -> Self {
        Self { inner, pause: None, _taken: None }
    }

    /// Drops `taken` when the body was forwarded or has failed.
    pub(super) fn telling(self, taken: oneshot::Sender<()>) -> Self {
        Self { _taken: Some(taken), ..self }
    }
}

impl<B> Body for ForwardedBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.inner).poll_frame(context) {
            this.pause = None;
            let broken = |error: B::Error| BodyError::Broken(error.into());
            return Poll::Ready(frame.map(|frame| frame.map_err(broken)));
        }
        let pause = this.pause.get_or_insert_with(|| Box::pin(sleep(PAUSE_MAX)));
        pause.as_mut().poll(context).map(|()| Some(Err(BodyError::Stalled)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
