//! Offers an event to the groups, and waits until they have acknowledged it.

use std::sync::Arc;

use tokio::{sync::oneshot, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Groups,
    offer::{DeliverableEvent, Offer, OfferOutcome},
    pool::{ConsumerId, Offered},
};
use apolo_base::log::warn;
use apolo_shards::bot::EventOutcome;

/// Withdraws an offer when it is dropped, unless the event was handled. The deliverer no longer waits for it then.
struct OfferGuard<C: Fn(u64, &[ConsumerId])> {
    groups: Groups,
    /// Tells the consumers that have the event.
    cancel: C,
    offer: Arc<Offer>,
}

impl<C: Fn(u64, &[ConsumerId])> OfferGuard<C> {
    /// The outcome of the offer. When the shard stops, an event that no consumer has is left to the next owner.
    async fn settled(
        &self,
        mut settled: oneshot::Receiver<OfferOutcome>,
        stopping: &CancellationToken,
    ) -> OfferOutcome {
        let first = tokio::select! {
            biased;
            settled = &mut settled => Some(settled),
            () = stopping.cancelled() => None,
        };
        let settled = match first {
            Some(settled) => settled,
            None => {
                self.groups.pool().stop(&self.offer);
                settled.await
            }
        };
        settled.unwrap_or(OfferOutcome::Unhandled)
    }
}

impl<C: Fn(u64, &[ConsumerId])> Drop for OfferGuard<C> {
    fn drop(&mut self) {
        // Copies of it may still be on their way to groups that it does not wait for.
        if self.offer.is_handled() {
            return;
        }
        let number = self.offer.number;
        let holders = self.groups.pool().withdraw(number);
        (self.cancel)(number, &holders);
    }
}

impl Groups {
    /// Passes a copy to the groups that events don't wait for.
    fn copy(&self, offer: &Arc<Offer>) {
        // This may parse a long payload, so it is done before the pool is locked.
        let lane = (offer.deliverable.shard, offer.deliverable.event.guild());
        let missed = {
            let mut pool = self.pool();
            pool.copy(offer, lane);
            pool.missed_to_log(Instant::now())
        };
        if let Some((group, events)) = missed {
            warn!(
                %group,
                events,
                "consumers of a group outside --wait-for were too slow or disconnected, and missed events"
            );
        }
    }

    /// Offers an event to the groups, and waits for its outcome. If the event is no longer needed before that, `cancel`
    /// gets its number and the consumers that have it.
    pub(crate) async fn deliver(
        &self,
        deliverable: DeliverableEvent,
        cancel: impl Fn(u64, &[ConsumerId]) + Send + Sync + 'static,
    ) -> EventOutcome {
        let stopping = deliverable.stopping.clone();
        let offered = self.pool().offer(deliverable);
        let Some(Offered { offer, settled, wants_copies }) = offered else {
            return EventOutcome::Handled;
        };
        if wants_copies {
            self.copy(&offer);
        }
        let guard = OfferGuard { groups: self.clone(), cancel, offer };
        outcome(guard.settled(settled, &stopping).await)
    }
}

fn outcome(settled: OfferOutcome) -> EventOutcome {
    match settled {
        OfferOutcome::Handled(Ok(())) => EventOutcome::Handled,
        OfferOutcome::Handled(Err(error)) => EventOutcome::Failed(error.into()),
        OfferOutcome::Unhandled => EventOutcome::LeftToNextOwner,
    }
}
