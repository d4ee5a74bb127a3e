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
    /// The event is not handled yet, but all its consumers read their events in order. So the guild's next event may
    /// follow. [`Offer::later`] returns the final outcome.
    Passed,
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
    /// Those of `groups` that read their events in order, and have been given this one.
    passed: BTreeSet<Group>,
    error: Option<String>,
    told: Option<oneshot::Sender<OfferOutcome>>,
    later: Option<oneshot::Receiver<OfferOutcome>>,
    was_passed: bool,
}

impl PendingGroup {
    fn send_outcome(&mut self) {
        if self.groups.is_empty() {
            if let Some(told) = self.told.take() {
                let _ = told.send(OfferOutcome::Handled(self.error.take().map_or(Ok(()), Err)));
            }
        } else if !self.was_passed && self.groups.is_subset(&self.passed) {
            self.was_passed = true;
            let (told, later) = oneshot::channel();
            if let Some(first) = self.told.replace(told) {
                self.later = Some(later);
                let _ = first.send(OfferOutcome::Passed);
            }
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
        let mut pending = PendingGroup {
            groups,
            passed: BTreeSet::new(),
            error: None,
            told: Some(told),
            later: None,
            was_passed: false,
        };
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

    /// Records that a group that reads its events in order has been given this one.
    pub(crate) fn pass(&self, group: &Group) {
        let mut pending = self.pending();
        if !pending.was_passed && pending.groups.contains(group) {
            pending.passed.insert(group.clone());
            pending.send_outcome();
        }
    }

    /// The receiver of the final outcome, after [`OfferOutcome::Passed`].
    pub(crate) fn later(&self) -> Option<oneshot::Receiver<OfferOutcome>> {
        self.pending().later.take()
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
