//! Events that are not handled yet. Those that a lapse of the lease interrupts are kept, and delivered under the next lease.

use std::{collections::BTreeMap, mem, sync::Arc};

use super::{Deliverer, FenceClosed, HandlerWork, PendingEvent, lanes::LaneEntry as _};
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
            self.bytes -= self.events.insert(key, pending).map_or(0, |event| event.bytes());
        }
    }

    /// Keeps an event that the bot has got.
    pub(super) fn keep_started(&mut self, mut pending: PendingEvent) {
        pending.position.redelivered = true;
        self.keep(pending);
    }

    pub(super) fn finish(&mut self, generation: u64, sequence: Sequence) {
        self.bytes -= self.events.remove(&(generation, sequence)).map_or(0, |event| event.bytes());
    }
}

impl Deliverer {
    /// If the lease has lapsed: ends the running handlers, waits for the next lease, and starts them again. Cancel safe.
    pub(super) async fn wait_for_lease(&mut self) -> Result<(), FenceClosed> {
        while self.shared.fence.is_down() || self.shared.lapsed.is_cancelled() {
            // A handler that was told to stop may have left its work undone, so no outcome counts any more.
            self.shared.lapsed.cancel();
            self.running.shutdown().await;
            mem::take(&mut self.lanes).into_waiting().for_each(|event| self.unfinished.keep(event));

            self.contexts.changed().await.map_err(|_| FenceClosed)?;
            self.shared = Arc::clone(&self.contexts.borrow_and_update());

            self.introductions.restart();
            let unfinished = mem::take(&mut self.unfinished).events;
            unfinished.into_values().for_each(|event| self.start_in_turn(event));
            self.publish_progress();
        }
        Ok(())
    }
}
