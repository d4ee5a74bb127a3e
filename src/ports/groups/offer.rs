//! An event that is offered to consumers, until its outcome is known.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::group::Group;
use apolo_base::model::{Epoch, Sequence, SessionNumber, ShardId, Unpoisoned as _};
use apolo_consensus::lease::Fence;
use apolo_discord::guilds::GuildReader;
use apolo_shards::bot::{Context, Event};

/// An event, with the conditions under which it may be delivered.
#[derive(Debug)]
pub(crate) struct DeliverableEvent {
    pub(crate) event: Event,
    pub(crate) shard: ShardId,
    pub(crate) session: SessionNumber,
    pub(crate) sequence: Sequence,
    pub(crate) epoch: Epoch,
    pub(crate) redelivered: bool,
    pub(crate) fence: Fence,
    /// The node's copy of the shard's guilds.
    pub(crate) guilds: GuildReader,
    /// Cancelled when the shard stops and takes no more events.
    pub(crate) stopping: CancellationToken,
    /// Cancelled when the shard no longer runs.
    pub(crate) over: CancellationToken,
}

/// The outcome of an event.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum OfferOutcome {
    /// Every required group has acknowledged the event, possibly with an error.
    Handled(Result<(), String>),
    /// No consumer has the event, and the shard is stopping. The consumers of its next owner get the event.
    Unhandled,
}

/// An event that waits for the acknowledgement of each required group.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) number: u64,
    pub(crate) deliverable: DeliverableEvent,
    pending: Mutex<PendingGroup>,
}

#[derive(Debug)]
struct PendingGroup {
    groups: BTreeSet<Group>,
    error: Option<String>,
    told: Option<oneshot::Sender<OfferOutcome>>,
}

impl PendingGroup {
    fn send_outcome(&mut self) {
        if self.groups.is_empty()
            && let Some(told) = self.told.take()
        {
            let _ = told.send(OfferOutcome::Handled(self.error.take().map_or(Ok(()), Err)));
        }
    }
}

impl DeliverableEvent {
    pub(crate) fn new(context: &Context, event: Event) -> Self {
        Self {
            event,
            shard: context.shard(),
            session: context.session(),
            sequence: context.sequence(),
            epoch: context.epoch(),
            redelivered: context.redelivered(),
            fence: context.fence().clone(),
            guilds: context.guilds().clone(),
            stopping: context.stopping().clone(),
            over: context.cancelled().clone(),
        }
    }
}

impl Offer {
    /// Creates an offer that waits for `groups`, and the receiver of its outcome. Without groups, the event is handled
    /// at once.
    pub(crate) fn new(
        number: u64,
        deliverable: DeliverableEvent,
        groups: BTreeSet<Group>,
    ) -> (Arc<Self>, oneshot::Receiver<OfferOutcome>) {
        let (told, settled) = oneshot::channel();
        let mut pending = PendingGroup { groups, error: None, told: Some(told) };
        pending.send_outcome();
        (Arc::new(Self { number, deliverable, pending: Mutex::new(pending) }), settled)
    }

    /// Records that a group has acknowledged the event, or does not want it.
    pub(crate) fn record_acknowledgement(&self, group: &Group, error: Option<String>) {
        let mut pending = self.pending();
        pending.groups.remove(group);
        pending.error = pending.error.take().or(error);
        pending.send_outcome();
    }

    /// Whether all groups have acknowledged the event, or don't want it.
    pub(crate) fn is_handled(&self) -> bool {
        self.pending().groups.is_empty()
    }

    /// Gives the event up, because no consumer will handle it here.
    pub(crate) fn abandon(&self) {
        if let Some(told) = self.pending().told.take() {
            let _ = told.send(OfferOutcome::Unhandled);
        }
    }

    fn pending(&self) -> MutexGuard<'_, PendingGroup> {
        self.pending.lock().unpoisoned()
    }
}
