//! Tracks events that are acknowledged after their handlers have ended.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{future::FutureExt as _, stream::StreamExt as _};

use super::{
    Deliverer,
    handlers::{HandlerEnd, ended},
};
use crate::base::model::Sequence;
use crate::shards::bot::PendingOutcome;

/// An event whose handler has ended, but which is not acknowledged yet.
pub(super) struct Acknowledging {
    pub(super) sequence: Sequence,
    pub(super) generation: u64,
    pub(super) unacknowledged: PendingOutcome,
}

impl Future for Acknowledging {
    type Output = LateAcknowledgement;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<LateAcknowledgement> {
        let (sequence, generation) = (self.sequence, self.generation);
        let acknowledged = Pin::new(&mut self.unacknowledged).poll(cx);
        acknowledged.map(|result| LateAcknowledgement {
            sequence,
            generation,
            ended: ended(Ok(result)),
        })
    }
}

/// The late acknowledgement of an event.
pub(super) struct LateAcknowledgement {
    sequence: Sequence,
    generation: u64,
    ended: HandlerEnd,
}

impl Deliverer {
    /// Handles an acknowledgement, and all others that have arrived by now.
    pub(super) fn note_acknowledgements(&mut self, first: LateAcknowledgement) {
        let mut next = Some(first);
        while let Some(LateAcknowledgement { sequence, generation, ended }) = next {
            self.record_outcome(sequence, generation, ended);
            next = self.unacknowledged.next().now_or_never().flatten();
        }
    }
}
