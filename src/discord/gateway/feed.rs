//! The bounded queue between a shard's connection and the deliverer.
//!
//! It is bounded by items and by bytes, and the sender never waits. Some places are reserved for markers (a new
//! session, a lost one, the end of a connection), so that they fit into a queue that is full of events.
//!
//! The events of one poll of the socket enter the queue as one [`ItemBatch`](super::batch::ItemBatch), which saves
//! locks and wake-ups.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use tokio::{sync::Notify, task::coop};

use super::port::GatewayItem;
use apolo_base::model::Unpoisoned as _;

/// How many times as many items the queue of a paused shard holds. With usual events, its limit on bytes then comes first.
const WIDE_FACTOR: usize = 16;

/// How much a shard's queue may hold.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FeedLimits {
    /// Number of dispatches. The default, 4,096, is a little more than Discord's own replay buffer is believed to hold
    /// (3,500). A longer queue would only delay the RESUME that brings dropped events back.
    pub items: usize,
    /// Bytes of payload. The default, 32 MiB, limits 64 stuck shards to 2 GiB. A queue that is at most half full takes one
    /// more payload of any size.
    pub bytes: usize,
}

impl Default for FeedLimits {
    fn default() -> Self {
        Self { items: 4_096, bytes: 32 * 1_024 * 1_024 }
    }
}

impl FeedLimits {
    /// Whether at least half of the queue is free.
    const fn is_low(self, level: Level) -> bool {
        level.items <= self.items / 2 && level.bytes <= self.bytes / 2
    }
}

/// How much is in a queue.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Level {
    pub(super) items: usize,
    pub(super) bytes: usize,
}

impl Level {
    pub(super) const fn plus(self, other: Self) -> Self {
        Self { items: self.items + other.items, bytes: self.bytes + other.bytes }
    }
}

/// Creates a queue and returns its two ends.
pub fn feed(limits: FeedLimits) -> (Intake, Feed) {
    let shared = Arc::new(FeedState {
        limits,
        bytes_max: AtomicUsize::new(usize::MAX),
        is_wide: AtomicBool::new(false),
        queue: Mutex::default(),
        unread: AtomicBool::new(false),
        idle: AtomicBool::new(false),
        drained: Notify::new(),
    });
    (Intake(Arc::new(FeedSender(Arc::clone(&shared)))), Feed { shared })
}

/// The receiving end of a shard's queue.
#[derive(Debug)]
pub struct Feed {
    shared: Arc<FeedState>,
}

impl Feed {
    /// Waits for the next item. Returns `None` once the connector has returned and the queue is empty. Cancel safe.
    pub async fn recv(&mut self) -> Option<GatewayItem> {
        poll_fn(|cx| self.poll_taken(cx, FeedQueue::pop)).await
    }

    /// Waits for at least one item, and appends up to `limit` of them to `items`. Returns how many, or 0 if there will
    /// be no more or `limit` is 0. Cancel safe.
    pub async fn recv_many(&mut self, items: &mut Vec<GatewayItem>, limit: usize) -> usize {
        if limit == 0 {
            return 0;
        }
        let taken = poll_fn(|cx| self.poll_taken(cx, |queue| queue.take(items, limit))).await;
        taken.unwrap_or(0)
    }

    /// Takes the next item, if there is one.
    pub fn try_recv(&mut self) -> Option<GatewayItem> {
        let mut queue = self.shared.queue();
        let item = queue.pop()?;
        self.shared.taken(queue);
        Some(item)
    }

    /// Lowers the limit on bytes, or lifts that with `None`.
    pub fn limit_bytes(&self, bytes: Option<usize>) {
        self.shared.bytes_max.store(bytes.unwrap_or(usize::MAX), Ordering::Relaxed);
    }

    /// How many items are waiting.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.level().items
    }

    /// Whether no items are waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Takes something from the queue, or registers the reader's waker. `None` means that there will be no more items.
    fn poll_taken<T>(
        &self,
        cx: &mut Context<'_>,
        take: impl FnOnce(&mut FeedQueue) -> Option<T>,
    ) -> Poll<Option<T>> {
        let budget = ready!(coop::poll_proceed(cx));
        let mut queue = self.shared.queue();
        let taken = take(&mut queue);
        if taken.is_none() && !queue.finished {
            queue.reader = Some(cx.waker().clone());
            self.shared.idle.store(true, Ordering::Relaxed);
            return Poll::Pending;
        }
        budget.made_progress();
        self.shared.taken(queue);
        Poll::Ready(taken)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.shared.unread.store(true, Ordering::SeqCst);
        let waiting = std::mem::take(&mut *self.shared.queue());
        self.shared.drained.notify_one();
        drop(waiting);
    }
}

/// The sending end.
#[derive(Clone, Debug)]
pub struct Intake(Arc<FeedSender>);

impl Intake {
    pub(super) fn limits(&self) -> FeedLimits {
        self.0.0.limits()
    }

    /// Raises the limit on items until the receiver has emptied the queue. A RESUME could not bring back all events of a
    /// long pause.
    pub(super) fn widen(&self) {
        self.0.0.is_wide.store(true, Ordering::Relaxed);
    }

    /// How much is in the queue.
    pub(super) fn level(&self) -> Level {
        self.0.0.level()
    }

    /// Whether the receiver is gone.
    pub(super) fn is_closed(&self) -> bool {
        self.0.0.unread.load(Ordering::Relaxed)
    }

    /// Whether the receiver is waiting for an item. This is only a hint: everything is handed over at the end of a poll
    /// in any case.
    pub(super) fn is_idle(&self) -> bool {
        self.0.0.idle.load(Ordering::Relaxed)
    }

    /// Appends all of `items`, whose payloads have `bytes` bytes in total. The caller checks the limits. Returns how
    /// much is in the queue now.
    pub(super) fn append(&self, items: &mut VecDeque<GatewayItem>, bytes: usize) -> Level {
        let shared = &self.0.0;
        let mut queue = shared.queue();
        if self.is_closed() {
            drop(queue);
            items.clear();
            return Level::default();
        }
        if queue.items.is_empty() {
            std::mem::swap(&mut queue.items, items);
        } else {
            queue.items.append(items);
        }
        queue.bytes += bytes;
        let level = queue.level();
        let reader = queue.reader.take();
        shared.idle.store(false, Ordering::Relaxed);
        drop(queue);
        if let Some(reader) = reader {
            reader.wake();
        }
        level
    }

    /// Whether at least half of the queue is free, in items and in bytes, or the receiver is gone.
    pub(super) fn is_low(&self) -> bool {
        self.limits().is_low(self.level()) || self.is_closed()
    }

    /// Waits until half of the queue is free, or the receiver is gone.
    pub(super) async fn low(&self) {
        loop {
            self.0.0.queue().awaited = true;
            if self.is_low() {
                break;
            }
            self.0.0.drained.notified().await;
        }
        self.0.0.queue().awaited = false;
    }
}

/// Tells the receiver that no more items will come, once the last [`Intake`] is dropped.
#[derive(Debug)]
struct FeedSender(Arc<FeedState>);

impl Drop for FeedSender {
    fn drop(&mut self) {
        let mut queue = self.0.queue();
        queue.finished = true;
        let reader = queue.reader.take();
        drop(queue);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

#[derive(Debug)]
struct FeedState {
    limits: FeedLimits,
    /// A lower limit on bytes that the receiver has set.
    bytes_max: AtomicUsize,
    /// See [`Intake::widen`].
    is_wide: AtomicBool,
    queue: Mutex<FeedQueue>,
    /// Whether the receiver is gone.
    unread: AtomicBool,
    /// Whether the receiver is waiting for an item.
    idle: AtomicBool,
    drained: Notify,
}

#[derive(Debug, Default)]
struct FeedQueue {
    items: VecDeque<GatewayItem>,
    bytes: usize,
    /// Wakes the receiver.
    reader: Option<Waker>,
    /// Whether the sender is waiting for `drained`.
    awaited: bool,
    /// Whether all senders are gone.
    finished: bool,
}

impl FeedState {
    fn limits(&self) -> FeedLimits {
        let bytes = self.limits.bytes.min(self.bytes_max.load(Ordering::Relaxed));
        let factor = if self.is_wide.load(Ordering::Relaxed) { WIDE_FACTOR } else { 1 };
        FeedLimits { bytes, items: self.limits.items.saturating_mul(factor) }
    }

    fn queue(&self) -> MutexGuard<'_, FeedQueue> {
        self.queue.lock().unpoisoned()
    }

    fn level(&self) -> Level {
        self.queue().level()
    }

    /// Releases the queue after something was taken from it. Wakes a waiting sender if at least half is free.
    fn taken(&self, mut queue: MutexGuard<'_, FeedQueue>) {
        if queue.items.is_empty() && self.is_wide.load(Ordering::Relaxed) {
            self.is_wide.store(false, Ordering::Relaxed);
            queue.items.shrink_to_fit();
        }
        let tell = queue.awaited && self.limits().is_low(queue.level());
        drop(queue);
        if tell {
            self.drained.notify_one();
        }
    }
}

impl FeedQueue {
    fn level(&self) -> Level {
        Level { items: self.items.len(), bytes: self.bytes }
    }

    fn pop(&mut self) -> Option<GatewayItem> {
        let item = self.items.pop_front()?;
        self.bytes -= cost(&item);
        Some(item)
    }

    /// Appends up to `limit` items to `into`. Returns `None` if there are none.
    fn take(&mut self, into: &mut Vec<GatewayItem>, limit: usize) -> Option<usize> {
        let count = limit.min(self.items.len());
        let before = into.len();
        if count == self.items.len() {
            self.bytes = 0;
            into.extend(self.items.drain(..));
        } else {
            into.extend(self.items.drain(..count));
            self.bytes -= into.iter().skip(before).map(cost).sum::<usize>();
        }
        (count > 0).then_some(count)
    }
}

/// How much an item counts against the limit on bytes: the length of its payload. The limit on items covers the rest.
pub(super) const fn cost(item: &GatewayItem) -> usize {
    match item {
        GatewayItem::Dispatch(dispatch) => dispatch.json.len(),
        GatewayItem::Marker(_) => 0,
    }
}

const _: () = assert!(size_of::<GatewayItem>() <= 128, "a full queue must stay below a megabyte");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::{
        EventName,
        batch::{BatchRefusal, MARKERS_PER_CONNECTION},
        port::{Dispatch, FeedMarker},
    };
    use apolo_base::model::{Sequence, SessionNumber};

    fn dispatch(bytes: usize) -> Dispatch {
        Dispatch {
            sequence: Sequence(1),
            name: EventName::new("MESSAGE_CREATE"),
            json: "x".repeat(bytes),
            oddity: None,
        }
    }

    #[test]
    fn the_queue_is_bounded_by_items_and_keeps_room_for_markers() {
        let (intake, mut feed) = feed(FeedLimits { items: 2, bytes: 1_000 });

        intake.dispatch(dispatch(1)).unwrap();
        intake.dispatch(dispatch(1)).unwrap();

        assert_eq!(intake.dispatch(dispatch(1)), Err(BatchRefusal::Full));
        for _ in 0..MARKERS_PER_CONNECTION {
            intake.mark(FeedMarker::Connected { resumed: true });
        }
        assert_eq!(feed.len(), 2 + MARKERS_PER_CONNECTION);
        assert!(matches!(feed.try_recv(), Some(GatewayItem::Dispatch(_))));
    }

    #[test]
    fn the_queue_is_bounded_by_bytes_but_an_empty_one_takes_anything() {
        let (intake, mut feed) = feed(FeedLimits { items: 10, bytes: 100 });

        intake.dispatch(dispatch(400)).unwrap();
        assert_eq!(intake.dispatch(dispatch(1)), Err(BatchRefusal::Full));
        feed.try_recv().unwrap();

        intake.dispatch(dispatch(60)).unwrap();
        assert_eq!(intake.dispatch(dispatch(60)), Err(BatchRefusal::Full));
    }

    #[test]
    fn a_receiver_that_is_gone_is_told_apart_from_a_full_queue() {
        let (intake, feed) = feed(FeedLimits::default());

        drop(feed);

        assert_eq!(intake.dispatch(dispatch(1)), Err(BatchRefusal::Closed));
        assert!(intake.is_low(), "nobody waits for a receiver that is gone");
    }

    #[tokio::test]
    async fn the_sender_is_woken_when_half_of_the_queue_is_free() {
        let (intake, mut feed) = feed(FeedLimits { items: 4, bytes: 1_000 });
        for _ in 0..4 {
            intake.dispatch(dispatch(1)).unwrap();
        }
        let low = intake.low();
        tokio::pin!(low);

        for left in [3, 2] {
            assert!(futures_util::poll!(low.as_mut()).is_pending(), "{left} left");
            feed.recv().await.unwrap();
        }

        low.await;
    }

    #[tokio::test]
    async fn a_batch_gives_back_all_its_bytes() {
        let (intake, mut feed) = feed(FeedLimits { items: 10, bytes: 100 });
        intake.dispatch(dispatch(50)).unwrap();
        intake.dispatch(dispatch(50)).unwrap();
        intake.mark(FeedMarker::Rewound { session: SessionNumber(1), after: Sequence(0) });
        let mut items = Vec::new();

        let taken = feed.recv_many(&mut items, 10).await;

        assert_eq!((taken, items.len()), (3, 3));
        intake.dispatch(dispatch(100)).unwrap();
    }
}
