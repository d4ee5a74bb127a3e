//! Forwards a body in parts, with a limit for pauses.
//!
//! The client reads a body only once it has a connection, and before it sends the request's head. So a request whose
//! body was taken back has not left the node, and never will.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use thiserror::Error;
use tokio::{
    sync::oneshot,
    time::{Sleep, sleep},
};

use apolo_base::model::Unpoisoned as _;

/// The longest pause between two parts of a body. The sender already has all of it, so a longer pause means that the
/// connection is dead.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The body of a bot's request, or of the node's own.
pub(super) type RequestBody = Either<Incoming, Full<Bytes>>;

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
    /// What was read before the receiver has asked for it.
    ahead: VecDeque<Result<Frame<Bytes>, BodyError>>,
    has_ended: bool,
    /// Runs while we wait for the sender, but not while the receiver is slow.
    pause: Option<Pin<Box<Sleep>>>,
    /// Dropped with the body.
    _taken: Option<oneshot::Sender<()>>,
}

impl<B> ForwardedBody<B> {
    pub(super) fn new(inner: B) -> Self {
        Self { inner, ahead: VecDeque::new(), has_ended: false, pause: None, _taken: None }
    }

    /// Drops `taken` when the body was forwarded or has failed.
    pub(super) fn telling(self, taken: oneshot::Sender<()>) -> Self {
        Self { _taken: Some(taken), ..self }
    }
}

impl<B> ForwardedBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// Reads until the end, or until about `bytes` are kept for the receiver. Dropping the future loses nothing.
    pub(super) async fn read_ahead(&mut self, bytes: usize) -> Result<(), BodyError> {
        let mut kept = self.bytes_ahead();
        while kept < bytes
            && let Some(frame) = poll_fn(|context| self.poll_inner(context)).await.transpose()?
        {
            kept += frame.data_ref().map_or(0, Bytes::len);
            self.ahead.push_back(Ok(frame));
        }
        Ok(())
    }

    /// Reads the first part, for [`Self::beginning`]. An error is kept for the receiver.
    pub(super) async fn peek(&mut self) {
        let first = poll_fn(|context| self.poll_inner(context)).await;
        self.ahead.extend(first);
    }

    /// The first part, if it was read ahead.
    pub(super) fn beginning(&self) -> &[u8] {
        self.parts_ahead().next().map_or(&[], |part| part)
    }

    /// The whole body, if all of it was read ahead.
    pub(super) fn whole(&self) -> Option<Vec<u8>> {
        let is_read = self.has_ended || self.inner.is_end_stream();
        is_read.then(|| self.parts_ahead().map(|part| &part[..]).collect::<Vec<_>>().concat())
    }

    fn parts_ahead(&self) -> impl Iterator<Item = &Bytes> {
        self.ahead.iter().flatten().filter_map(Frame::data_ref)
    }

    fn bytes_ahead(&self) -> usize {
        self.parts_ahead().map(Bytes::len).sum()
    }

    fn poll_inner(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        if let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) {
            self.pause = None;
            self.has_ended = frame.is_none();
            let broken = |error: B::Error| BodyError::Broken(error.into());
            return Poll::Ready(frame.map(|frame| frame.map_err(broken)));
        }
        let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(PAUSE_MAX)));
        pause.as_mut().poll(context).map(|()| Some(Err(BodyError::Stalled)))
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
        match self.ahead.pop_front() {
            Some(frame) => Poll::Ready(Some(frame)),
            None => self.poll_inner(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ahead.is_empty() && (self.has_ended || self.inner.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.inner.size_hint().exact();
        rest.map_or_else(SizeHint::new, |rest| {
            SizeHint::with_exact(rest + self.bytes_ahead() as u64)
        })
    }
}

/// The lender's side.
#[derive(Debug)]
pub(super) struct BodyLoan<B>(Arc<Mutex<Option<B>>>);

/// The client's side.
#[derive(Debug)]
pub(super) struct LentBody<B> {
    loan: BodyLoan<B>,
    taken: Option<B>,
    size: SizeHint,
    is_empty: bool,
}

pub(super) fn lend<B: Body>(body: B) -> (BodyLoan<B>, LentBody<B>) {
    let size = body.size_hint();
    let is_empty = body.is_end_stream();
    let shared = Arc::new(Mutex::new(Some(body)));
    (
        BodyLoan(Arc::clone(&shared)),
        LentBody { loan: BodyLoan(shared), taken: None, size, is_empty },
    )
}

impl<B> BodyLoan<B> {
    /// The body, unless the other side has it. An empty body is never read, so it proves nothing.
    pub(super) fn take(&self) -> Option<B> {
        self.0.lock().unpoisoned().take()
    }
}

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> Body for LentBody<B> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.taken.is_none() {
            self.taken = self.loan.take();
        }
        match &mut self.taken {
            Some(body) => Pin::new(body).poll_frame(context),
            None => Poll::Ready(Some(Err(BodyError::Broken("it was taken back".into())))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.taken.as_ref().map_or(self.is_empty, Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.taken.as_ref().map_or(self.size, Body::size_hint)
    }
}
