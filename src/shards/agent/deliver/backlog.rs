//! Feeds the shard's backlog, and keeps to the limits that it sets.

use std::{future::pending, sync::Arc};

use tokio::time::Instant;

use super::Deliverer;
use crate::backlog::{Arrival, BacklogFeed};
use crate::bot::EventPosition;
use crate::gateway::EventName;
use crate::model::{Checkpoint, Sequence, Unpoisoned as _};

impl Deliverer {
    /// Gives an event to the backlog.
    pub(super) fn keep(&mut self, at: EventPosition, name: &EventName, raw: &Arc<String>) {
        let Some(backlog) = &mut self.backlog else { return };
        backlog.push(Arrival {
            position: Checkpoint { session: at.session, sequence: at.sequence },
            name: name.clone(),
            raw: Arc::clone(raw),
            is_repeated: at.redelivered,
            at: Instant::now(),
        });
    }

    /// Asks the backlog for its limits. Returns how far the checkpoint may go.
    pub(super) fn read_limits(&mut self) -> Sequence {
        let handled = self.tracker.handled();
        let position = self.window.position(handled);
        self.limits = self.backlog.as_mut().and_then(|backlog| backlog.limits(position));
        self.limits.map_or(handled, |limits| handled.min(limits.checkpoint))
    }

    /// Tells the next owner exactly which events the stopped shard takes with it.
    pub(super) async fn commit_final_note(&mut self) {
        self.read_committed_checkpoint();
        let Some(backlog) = &self.backlog else { return };
        let checkpoint = self.progress.lock().unpoisoned().kept().max(self.window.committed());
        let handled = backlog.handled_early(checkpoint);
        if !handled.is_empty() {
            self.log.skip_events(self.window.session(), handled).await;
        }
        let note = backlog.final_note(checkpoint);
        if note.as_ref() != self.states.borrow().backlog_notes().get(&self.shared.shard) {
            self.log.note_backlog(note).await;
        }
    }
}

/// Waits until the backlog's limits may have changed. Cancel safe.
pub(super) async fn changed(backlog: Option<&BacklogFeed>) {
    match backlog {
        Some(backlog) => backlog.changed().await,
        None => pending().await,
    }
}

/// Waits until the processes have acknowledged the events of a stopping shard.
pub(super) async fn stop(backlog: Option<&BacklogFeed>) {
    if let Some(backlog) = backlog {
        backlog.stop().await;
    }
}
