//! The bot that passes its events on to consumers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        watch,
    },
    time::Instant,
};

use super::{
    asked_ends::AskedEnds,
    guilds::{Introduction, SentGuilds},
    memory::{MemoryBudget, ReservedMemory},
    outgoing,
};
use crate::api::ConsumerGroup;
use crate::groups::{ConsumerId, DeliverableEvent, Group, Groups, Pool};
use apolo_base::model::{GuildId, Sequence, Unpoisoned as _};
use apolo_discord::gateway::EventTypeFlags;
use apolo_shards::bot::{
    Context, DynBot, Event, EventOutcome, HandlerResult, Notice, PendingOutcome,
};

/// The consumers of a node, and the bot that passes the node's events on to them. Clones share the same consumers.
#[derive(Clone, Debug)]
pub struct Consumers(Arc<ConsumersState>);

#[derive(Debug)]
struct ConsumersState {
    groups: Groups,
    lines: Mutex<BTreeMap<ConsumerId, ConsumerLine>>,
    memory_budget: MemoryBudget,
    /// Changes when the shards have to offer their guilds again.
    rounds: watch::Sender<u64>,
    asked_ends: Mutex<AskedEnds>,
}

/// A frame that is to be sent to a consumer.
#[derive(Debug)]
pub(super) struct OutgoingFrame {
    pub(super) text: String,
    /// Set for an answer or a message, because a consumer may have many unread ones. It is released when it is written.
    pub(super) reserved_memory: Option<ReservedMemory>,
    /// Set for a guild, which is sent only if the consumer does not have it by then.
    pub(super) introduction: Option<Introduction>,
}

impl From<String> for OutgoingFrame {
    fn from(text: String) -> Self {
        Self { text, reserved_memory: None, introduction: None }
    }
}

/// The means to reach a connected consumer.
#[derive(Clone, Debug)]
pub(super) struct ConsumerLine {
    pub(super) outbox: mpsc::Sender<OutgoingFrame>,
    pub(super) wants_notices: bool,
    pub(super) known: Arc<SentGuilds>,
}

impl Consumers {
    /// Creates the consumers of a node. Every event waits until each group in `required` has acknowledged it. Other
    /// groups get a copy of the events that arrive while they have a consumer, as long as they are fast enough.
    #[must_use]
    pub fn new(required: BTreeSet<Group>) -> Self {
        let groups = Groups::new(required);
        let lines = Mutex::default();
        let memory_budget = MemoryBudget::default();
        let rounds = watch::Sender::new(0);
        let asked_ends = Mutex::default();
        Self(Arc::new(ConsumersState { groups, lines, memory_budget, rounds, asked_ends }))
    }

    /// The groups that get the node's events.
    pub fn all_groups(&self) -> &Groups {
        &self.0.groups
    }

    /// The status of each group.
    #[must_use]
    pub fn groups(&self) -> Vec<ConsumerGroup> {
        self.0.groups.status()
    }

    /// Updates the metrics.
    pub fn publish(&self) {
        self.0.groups.publish();
    }

    /// Notes that a start of the bot's command is about to get its signal, so that its jobs count no loss.
    #[doc(hidden)]
    pub fn expect_end(&self, start: u64, began: Instant, stop_timeout: Duration) {
        self.asked_ends().add(start, began, stop_timeout, Instant::now());
    }

    pub(super) fn asked_ends(&self) -> MutexGuard<'_, AskedEnds> {
        self.0.asked_ends.lock().unpoisoned()
    }

    pub(super) fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.groups.pool()
    }

    pub(super) fn lines(&self) -> MutexGuard<'_, BTreeMap<ConsumerId, ConsumerLine>> {
        self.0.lines.lock().unpoisoned()
    }

    pub(super) fn rounds(&self) -> &watch::Sender<u64> {
        &self.0.rounds
    }

    pub(super) fn line(&self, id: ConsumerId) -> Option<ConsumerLine> {
        self.lines().get(&id).cloned()
    }

    /// The frame with an answer, if there is room for it until it is read. Otherwise, the frame with `refusal`.
    pub(super) fn answer(
        &self,
        id: ConsumerId,
        text: String,
        refusal: impl FnOnce() -> String,
    ) -> OutgoingFrame {
        match self.reserve_memory(id, text.len()) {
            Some(reserved_memory) => OutgoingFrame {
                reserved_memory: Some(reserved_memory),
                ..OutgoingFrame::from(text)
            },
            None => refusal().into(),
        }
    }

    /// Reserves room for a consumer's request or answer of this size.
    pub(super) fn reserve_memory(&self, id: ConsumerId, bytes: usize) -> Option<ReservedMemory> {
        self.0.memory_budget.take(id, bytes)
    }

    pub(super) fn next_id(&self) -> ConsumerId {
        self.0.groups.next_id()
    }

    /// Sends a notice to the consumers that want notices. Nothing waits for a consumer that does not read: it misses
    /// the notice.
    pub(super) fn tell_notice(&self, text: &str) {
        let lines = self.lines().clone();
        for (id, line) in lines.into_iter().filter(|(_, line)| line.wants_notices) {
            let told = line.outbox.try_send(text.to_owned().into());
            if let Err(TrySendError::Full(_)) = told {
                self.pool().miss_notice(id);
            }
        }
    }

    /// Tells the consumers that have an event that it is no longer needed.
    fn cancel(&self, number: u64, holders: &[ConsumerId]) {
        for line in holders.iter().filter_map(|id| self.line(*id)) {
            // If the consumer reads too slowly to get this, it sees from the shard's next epoch that the event was
            // cancelled.
            let _ = line.outbox.try_send(outgoing::event_cancelled(number).into());
        }
    }
}

impl DynBot for Consumers {
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult> {
        self.deliver(context, event).into_handler_result().boxed()
    }

    fn deliver(self: Arc<Self>, context: Context, event: Event) -> PendingOutcome {
        if !self.0.groups.pool().is_wanted(event.name()) {
            return PendingOutcome::Consumers(async { EventOutcome::Handled }.boxed());
        }
        let groups = self.0.groups.clone();
        let cancel = move |number, holders: &[ConsumerId]| self.cancel(number, holders);
        let deliverable = DeliverableEvent::new(&context, event);
        PendingOutcome::Consumers(async move { groups.deliver(deliverable, cancel).await }.boxed())
    }

    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()> {
        async move {
            self.tell_notice(&outgoing::notice(&context, &notice));
            if let Notice::Resharded { to, .. } = notice {
                self.empty_removed_shards(to).await;
            }
        }
        .boxed()
    }

    fn events(&self) -> EventTypeFlags {
        EventTypeFlags::all()
    }

    fn typed(&self) -> bool {
        false
    }

    fn introductions(&self) -> Option<watch::Receiver<u64>> {
        Some(self.0.rounds.subscribe())
    }

    fn introduce(
        self: Arc<Self>,
        context: Context,
        guild: GuildId,
        before: Sequence,
    ) -> BoxFuture<'static, HandlerResult> {
        async move {
            self.send_guild(&context, guild, before).await;
            Ok(())
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::groups::{Missed, WantedEvents};

    #[test]
    fn notices_do_not_wait_for_a_consumer_that_does_not_read() {
        let consumers = Consumers::new(BTreeSet::new());
        let connect = |id| {
            let (outbox, inbox) = mpsc::channel(2);
            consumers.lines().insert(
                ConsumerId(id),
                ConsumerLine { outbox, wants_notices: true, known: Arc::default() },
            );
            let group = Group::new("bot").unwrap();
            consumers
                .pool()
                .join(ConsumerId(id), group, WantedEvents::All, 100, Arc::default(), Instant::now())
                .unwrap();
            inbox
        };
        let _stuck = connect(1);
        let mut reads = connect(2);

        for _ in 0..5 {
            consumers.tell_notice("{}");
            assert!(reads.try_recv().is_ok());
        }

        let mut pool = consumers.pool();
        assert_eq!(
            pool.missed(ConsumerId(1), Instant::now()),
            Some(Missed { events: 0, notices: 3 })
        );
        assert_eq!(pool.missed(ConsumerId(2), Instant::now()), None);
    }
}
