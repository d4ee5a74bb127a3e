//! A consumer inside the node, for bots that use another protocol than the WebSocket API.
//!
//! It reads its events in order. The next event of a guild therefore need not wait for the last acknowledgement, and
//! acknowledgements may come late.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use super::{
    Group, Groups,
    offer::DeliverableEvent,
    pool::{ConsumerId, Handed},
    traffic,
};
use apolo_base::model::{Epoch, Sequence, SessionNumber, ShardId, ShardShare};
use apolo_shards::bot::{DeliveryPoint, Event};

/// A place in a consumer group. When it is dropped, the unacknowledged events go to the next consumer.
#[derive(Debug)]
pub(crate) struct Subscription {
    groups: Groups,
    id: ConsumerId,
    wake: Arc<Notify>,
}

/// The group is used by consumers of the WebSocket API, or by a bot process with some of the same shards.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Occupied;

/// An event that the subscriber has taken, and must acknowledge.
#[derive(Clone, Debug)]
pub(crate) struct TakenEvent(Handed);

impl Groups {
    /// Joins a group, and gets all events of these shards.
    pub(crate) fn subscribe(
        &self,
        group: &Group,
        share: ShardShare,
    ) -> Result<Subscription, Occupied> {
        let (id, wake) = (self.next_id(), Arc::new(Notify::new()));
        let joined = self.pool().join_in_order(id, group, share, Arc::clone(&wake), Instant::now());
        joined.map_err(|_| Occupied)?;
        traffic::connected(1.0);
        Ok(Subscription { groups: self.clone(), id, wake })
    }
}

impl Subscription {
    /// The next event. The events of a shard are in order.
    pub(crate) fn take(&self) -> Option<TakenEvent> {
        let taken = self.groups.pool().take(self.id, Instant::now());
        taken.map(TakenEvent)
    }

    /// Waits until there may be more events, or until a shard that is stopping waits for acknowledgements. Cancel safe.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Acknowledges events.
    pub(crate) fn acknowledge(&self, events: impl IntoIterator<Item = TakenEvent>) {
        let now = Instant::now();
        for TakenEvent(handed) in events {
            // The event may have been withdrawn by its shard.
            let _ = self.groups.pool().acknowledge(self.id, handed.offer.number, None, now);
        }
    }

    /// Leaves an event to the shard's next owner. The shard is stopping, and the event was not sent to the bot.
    #[expect(clippy::unused_self, reason = "only who has the event can say so")]
    pub(crate) fn leave_to_next_owner(&self, TakenEvent(handed): &TakenEvent) {
        handed.offer.abandon();
    }

    /// Says whether the subscriber's process is connected. One that is not keeps its events, because it may come back.
    pub(crate) fn set_connected(&self, is_connected: bool) {
        if self.groups.pool().set_connected(self.id, is_connected, Instant::now()) {
            traffic::connected(if is_connected { 1.0 } else { -1.0 });
        }
    }

    /// The number of events that were dropped since the last call. Only optional groups miss events.
    pub(crate) fn missed(&self) -> u64 {
        let missed = self.groups.pool().missed(self.id, Instant::now());
        missed.map_or(0, |missed| missed.events)
    }

    /// How far the events of these shards have been delivered. Shards that don't answer within this time are missing.
    pub(crate) async fn points(
        &self,
        shards: &[ShardId],
        within: Duration,
    ) -> BTreeMap<ShardId, DeliveryPoint> {
        let points = self.groups.points();
        match timeout(within, points.of(shards)).await {
            Ok(all) => all,
            Err(_) => points.so_far(shards),
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.set_connected(false);
        self.groups.pool().leave(self.id, Instant::now());
    }
}

impl TakenEvent {
    /// What happened.
    pub(crate) fn event(&self) -> &Event {
        &self.deliverable().event
    }

    /// The event's shard, session and sequence number.
    pub(crate) fn place(&self) -> (ShardId, SessionNumber, Sequence) {
        let DeliverableEvent { shard, session, sequence, .. } = self.deliverable();
        (*shard, *session, *sequence)
    }

    /// The epoch of the event's shard.
    pub(crate) fn epoch(&self) -> Epoch {
        self.deliverable().epoch
    }

    /// Whether the event may have been delivered before this run of its shard.
    pub(crate) fn is_redelivered(&self) -> bool {
        self.deliverable().redelivered
    }

    /// Whether its shard is stopping, and waits for the acknowledgement.
    pub(crate) fn is_urgent(&self) -> bool {
        self.deliverable().stopping.is_cancelled()
    }

    /// Whether its shard no longer runs here. Discord then sends the event again, to this node or another one.
    pub(crate) fn is_over(&self) -> bool {
        let DeliverableEvent { fence, over, .. } = self.deliverable();
        fence.is_down() || over.is_cancelled()
    }

    fn deliverable(&self) -> &DeliverableEvent {
        &self.0.offer.deliverable
    }
}
