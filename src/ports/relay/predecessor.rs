//! Serves the channel of a process that has handed over.
//!
//! Such a process can't subscribe again, because its claim has moved. So when the channel's connection is replaced, as
//! for a new certificate, its subscription moves to a new channel:
//!
//! 1. The owner sends [`ToEntry::Moves`] as its last message, and keeps later events.
//! 2. The entry node ends the channel after its acknowledgements, and opens one with
//!    [`Request::Continue`](super::Request::Continue).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{sync::oneshot, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{
    channel::{Inbox, Outlet, next},
    message::{ToEntry, ToOwner},
    owner::Owner,
};
use apolo_base::model::{BotShard, Epoch, ShardId, Unpoisoned as _};
use apolo_discord::gateway::Intents;
use apolo_shards::backlog::Subscription;

/// How long the next channel may take. An entry node needs a round trip, unless it is lost.
const MOVES_WITHIN: Duration = Duration::from_secs(5);

/// Names a subscription by its shard, its bot shard and the epoch of its claim.
type SubscriptionKey = (ShardId, BotShard, Epoch);

/// The owner's end of a channel.
#[derive(Debug)]
pub(super) struct OwnerChannel {
    pub(super) inbox: Inbox<ToOwner>,
    pub(super) replies: Arc<Outlet<ToEntry>>,
    /// Says that its stream is about to end.
    pub(super) retired: CancellationToken,
}

/// The subscriptions that wait for their next channel.
#[derive(Debug, Default)]
pub(super) struct MovingSubscriptions(
    Mutex<BTreeMap<SubscriptionKey, oneshot::Sender<OwnerChannel>>>,
);

impl MovingSubscriptions {
    /// Gives a subscription its next channel. The channel ends if none waits for it.
    pub(super) fn continue_on(&self, key: SubscriptionKey, channel: OwnerChannel) -> Option<()> {
        self.0.lock().unpoisoned().remove(&key)?.send(channel).ok()
    }

    async fn next_channel(
        &self,
        key: SubscriptionKey,
        subscription: &Subscription,
        mut old: OwnerChannel,
    ) -> Option<OwnerChannel> {
        let (sender, new) = oneshot::channel();
        self.0.lock().unpoisoned().insert(key, sender);
        old.replies.send(ToEntry::Moves);
        let moved = async {
            while let Some(ToOwner::Acknowledge(acknowledgement)) = next(&mut old.inbox).await {
                subscription.acknowledge(&acknowledgement);
            }
            new.await.ok()
        };
        let moved = timeout(MOVES_WITHIN, moved).await;
        // If the channel was cut during the handover, the session has subscribed again. The key may then be in use.
        self.0.lock().unpoisoned().retain(|_, sender| !sender.is_closed());
        moved.ok().flatten()
    }
}

impl Owner {
    /// Lends events to a process that has handed over, until it ends its channel.
    pub(super) async fn serve_predecessor(
        &self,
        key: SubscriptionKey,
        subscription: Subscription,
        mut channel: OwnerChannel,
    ) -> Option<()> {
        // The claim moves only after the answer below.
        let intents = self.states.borrow().claims().of(key.1).map(|claim| claim.process.intents);
        let intents = intents.map_or(Intents::all(), Intents::from_bits_truncate);
        // The window bounds the events that wait here during a move.
        let (sink, mut lent) = Outlet::alone();
        channel.replies.send(ToEntry::Done);
        subscription.assist(intents, Box::new(move |delivery| sink.send(delivery)));
        loop {
            tokio::select! {
                message = next(&mut channel.inbox) => match message? {
                    ToOwner::Acknowledge(acknowledgement) => subscription.acknowledge(&acknowledgement),
                    _ => return None,
                },
                Some(delivery) = next(&mut lent) => channel.replies.send(ToEntry::Delivery(delivery)),
                () = channel.retired.cancelled() => {
                    channel = self.moving.next_channel(key, &subscription, channel).await?;
                    channel.replies.send(ToEntry::Done);
                }
            }
        }
    }
}
