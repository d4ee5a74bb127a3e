//! The bot that passes its events on to consumers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot, watch,
    },
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{
    group::Group,
    guilds::{Introduction, SentGuilds},
    memory::{MemoryBudget, ReservedMemory},
    offer::{DeliverableEvent, Offer, OfferOutcome},
    outgoing,
    points::Points,
    pool::{ConsumerId, GroupStanding, Offered, Pool},
    traffic,
};
use crate::api::ConsumerGroup;
use crate::bot::{
    Context, DeliveryPoint, DynBot, Event, HandlerResult, Notice, Unacknowledged, Unhandled,
};
use crate::gateway::EventTypeFlags;
use crate::model::{GuildId, Sequence};

/// The first number of a delivery is random, and below this. JavaScript represents twice as many numbers exactly.
const NUMBERS: u64 = 1 << 52;

/// The consumers of a node, and the bot that passes the node's events on to them. Clones share the same consumers.
#[derive(Clone, Debug)]
pub struct Consumers(Arc<ConsumersState>);

#[derive(Debug)]
struct ConsumersState {
    pool: Mutex<Pool>,
    lines: Mutex<BTreeMap<ConsumerId, ConsumerLine>>,
    ids: AtomicU64,
    memory_budget: MemoryBudget,
    /// Changes when the shards have to offer their guilds again.
    rounds: watch::Sender<u64>,
    points: Points,
}

/// A frame that is to be sent to a consumer.
#[derive(Debug)]
pub(super) struct OutgoingFrame {
    pub(super) text: String,
    /// Set for an answer, because a consumer may have many unread answers. It is released when the answer is written.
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

/// Withdraws an offer when it is dropped, unless the event was handled. The deliverer no longer waits for it then.
struct Withdrawn {
    consumers: Consumers,
    offer: Arc<Offer>,
}

impl Withdrawn {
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
                self.consumers.pool().stop(&self.offer);
                settled.await
            }
        };
        settled.unwrap_or(OfferOutcome::Unhandled)
    }
}

impl Drop for Withdrawn {
    fn drop(&mut self) {
        // Copies of it may still be on their way to groups that it does not wait for.
        if self.offer.is_handled() {
            return;
        }
        let number = self.offer.number;
        let holders = self.consumers.pool().withdraw(number);
        for line in holders.iter().filter_map(|id| self.consumers.line(*id)) {
            // If the consumer reads too slowly to get this, it sees from the shard's next epoch that the event was
            // cancelled.
            let _ = line.outbox.try_send(outgoing::event_cancelled(number).into());
        }
    }
}

impl Consumers {
    /// Creates the consumers of a node. Every event waits until each group in `required` has acknowledged it. Other
    /// groups get a copy of the events that arrive while they have a consumer, as long as they are fast enough.
    #[must_use]
    pub fn new(required: BTreeSet<Group>) -> Self {
        let pool = Pool::new(required, rand::random_range(0..NUMBERS), Instant::now());
        let (pool, lines, ids) = (Mutex::new(pool), Mutex::default(), AtomicU64::new(0));
        let (memory_budget, rounds) = (MemoryBudget::default(), watch::Sender::new(0));
        let points = Points::default();
        Self(Arc::new(ConsumersState { pool, lines, ids, memory_budget, rounds, points }))
    }

    /// The status of each group.
    #[must_use]
    pub fn groups(&self) -> Vec<ConsumerGroup> {
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let row = |(group, standing): (Group, GroupStanding)| ConsumerGroup {
            name: group.to_string(),
            required: standing.required,
            consumers: standing.consumers,
            waiting: standing.waiting,
            unacknowledged: standing.unacknowledged,
            oldest_ms: standing.oldest.map(millis),
            stalled_ms: standing.stalled.map(millis),
            absent_ms: standing.absent.map(millis),
            missed: standing.missed,
        };
        self.pool().standing(Instant::now()).into_iter().map(row).collect()
    }

    /// Updates the metrics.
    pub fn publish(&self) {
        traffic::show(&self.pool());
    }

    pub(super) fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lines(&self) -> MutexGuard<'_, BTreeMap<ConsumerId, ConsumerLine>> {
        self.0.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn rounds(&self) -> &watch::Sender<u64> {
        &self.0.rounds
    }

    pub(super) fn points(&self) -> &Points {
        &self.0.points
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
        ConsumerId(self.0.ids.fetch_add(1, Relaxed))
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

    async fn deliver(&self, deliverable: DeliverableEvent) -> HandlerResult {
        let stopping = deliverable.stopping.clone();
        let offered = self.pool().offer(deliverable);
        let Some(Offered { offer, settled, wants_copies }) = offered else { return Ok(()) };
        if wants_copies {
            self.copy(&offer);
        }
        let withdrawn = Withdrawn { consumers: self.clone(), offer };
        let settled = withdrawn.settled(settled, &stopping).await;
        if settled == OfferOutcome::Passed
            && let Some(later) = withdrawn.offer.later()
        {
            let acknowledged = async move { result(withdrawn.settled(later, &stopping).await) };
            return Err(Unacknowledged::until(acknowledged).into());
        }
        result(settled)
    }
}

fn result(settled: OfferOutcome) -> HandlerResult {
    match settled {
        OfferOutcome::Handled(Ok(())) => Ok(()),
        OfferOutcome::Handled(Err(error)) => Err(error.into()),
        OfferOutcome::Unhandled | OfferOutcome::Passed => Err(Unhandled.into()),
    }
}

impl DynBot for Consumers {
    fn event(self: Arc<Self>, context: Context, event: Event) -> BoxFuture<'static, HandlerResult> {
        async move { self.deliver(DeliverableEvent::new(&context, event)).await }.boxed()
    }

    fn notice(self: Arc<Self>, context: Context, notice: Notice) -> BoxFuture<'static, ()> {
        async move { self.tell_notice(&outgoing::notice(&context, &notice)) }.boxed()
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

    fn asks_for_points(&self) -> Option<watch::Receiver<u64>> {
        Some(self.points().asked())
    }

    fn take_point(&self, point: DeliveryPoint) {
        self.points().take(point);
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
