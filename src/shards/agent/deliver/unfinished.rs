//! Events that are not handled yet. Some are acknowledged after their handlers have ended. Those that a lapse of the
//! lease interrupts are kept, and delivered under the next lease.

use std::{
    collections::BTreeMap,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{future::FutureExt as _, stream::StreamExt as _};

use super::{
    Deliverer, FenceClosed, HandlerWork, PendingEvent,
    handlers::{HandlerEnd, ended},
    lanes::LaneEntry as _,
};
use crate::bot::PendingOutcome;
use apolo_base::model::Sequence;

/// The events that have left their lanes and are not handled yet, by generation and sequence. No RESUME brings them again.
#[derive(Default)]
pub(super) struct UnfinishedEvents {
    events: BTreeMap<(u64, Sequence), PendingEvent>,
    bytes: usize,
}

impl UnfinishedEvents {
    /// The size of their payloads.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Keeps an event that the bot has not got. Guilds are left out, because all are introduced again.
    pub(super) fn keep(&mut self, pending: PendingEvent) {
        if matches!(pending.work, HandlerWork::Event { .. }) {
            self.bytes += pending.bytes();
            let key = (pending.generation, pending.position.sequence);
            self.bytes -= self.events.insert(key, pending).map_or(0, |it| it.bytes());
        }
    }

    /// Keeps an event that the bot has got.
    pub(super) fn keep_started(&mut self, mut pending: PendingEvent) {
        pending.position.redelivered = true;
        self.keep(pending);
    }

    pub(super) fn finish(&mut self, generation: u64, sequence: Sequence) {
        self.bytes -= self.events.remove(&(generation, sequence)).map_or(0, |it| it.bytes());
    }
}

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
    /// If the lease has lapsed: ends the running handlers, waits for the next lease, and starts them again. Cancel safe.
    pub(super) async fn wait_for_lease(&mut self) -> Result<(), FenceClosed> {
        while self.shared.fence.is_down() || self.shared.lapsed.is_cancelled() {
            // A handler that was told to stop may have left its work undone, so no outcome counts any more.
            self.shared.lapsed.cancel();
            self.unacknowledged.clear();
            self.running.shutdown().await;
            mem::take(&mut self.lanes).into_waiting().for_each(|it| self.unfinished.keep(it));

            self.contexts.changed().await.map_err(|_| FenceClosed)?;
            self.shared = Arc::clone(&self.contexts.borrow_and_update());

            self.introductions.restart();
            let unfinished = mem::take(&mut self.unfinished).events;
            unfinished.into_values().for_each(|it| self.start_in_turn(it));
            self.publish_progress();
        }
        Ok(())
    }

    /// Handles an acknowledgement, and all others that have arrived by now.
    pub(super) fn note_acknowledgements(&mut self, first: LateAcknowledgement) {
        let mut next = Some(first);
        while let Some(LateAcknowledgement { sequence, generation, ended }) = next {
            self.record_outcome(sequence, generation, ended);
            next = self.unacknowledged.next().now_or_never().flatten();
        }
    }
}
