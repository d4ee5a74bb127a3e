//! Lends a request's body to the HTTP client, until the client begins to read it.
//!
//! The client reads a body only once it has a connection, and before it sends the request's head. So a request whose
//! body was taken back has not left the node, and never will.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use super::body::BodyError;
use crate::base::model::Unpoisoned as _;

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
    let (size, is_empty) = (body.size_hint(), body.is_end_stream());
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
