//! Collects the events of one poll of the socket, so that they enter the queue together.

use std::collections::VecDeque;

use super::{
    feed::{Intake, Level},
    port::{Dispatch, FeedMarker, GatewayItem},
};
use apolo_base::log::error;

/// Places in the queue that only markers may take: enough for a dozen connections with [`MARKERS_PER_CONNECTION`] each.
const MARKERS_RESERVED: usize = 64;

/// The most markers that one connection yields: rewound, session lost, session started, connected, disconnected.
pub(super) const MARKERS_PER_CONNECTION: usize = 5;

/// Collects items, so that they enter the queue with one lock and one wake-up.
///
/// It never waits for the receiver. A receiver that has nothing to do does not wait either: it gets the first item at
/// once.
///
/// Collected items count as queued. The length of the queue itself is read only when items are handed over, or when a
/// limit seems to be reached, because the receiver may have made room in the meantime.
#[derive(Debug)]
pub(super) struct ItemBatch {
    intake: Intake,
    items: VecDeque<GatewayItem>,
    bytes: usize,
    /// The level of the queue when it was last read. It can only have fallen since.
    seen: Level,
}

/// Why a dispatch was not accepted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BatchRefusal {
    /// The limit on items or bytes is reached.
    Full,
    /// The receiver is gone.
    Closed,
}

impl ItemBatch {
    pub(super) fn new(intake: Intake) -> Self {
        let seen = intake.level();
        Self { intake, items: VecDeque::new(), bytes: 0, seen }
    }

    /// The queue that the items go to.
    pub(super) const fn intake(&self) -> &Intake {
        &self.intake
    }

    /// Adds a dispatch, unless that would exceed a limit.
    pub(super) fn dispatch(&mut self, dispatch: Dispatch) -> Result<(), BatchRefusal> {
        if self.intake.is_closed() {
            return Err(BatchRefusal::Closed);
        }
        let bytes = dispatch.json.len();
        if !self.has_room(bytes) {
            self.seen = self.intake.level();
            if !self.has_room(bytes) {
                return Err(BatchRefusal::Full);
            }
        }
        self.items.push_back(GatewayItem::Dispatch(dispatch));
        self.bytes += bytes;
        if self.intake.is_idle() {
            self.flush();
        }
        Ok(())
    }

    /// Adds a marker, and hands over everything collected so far.
    ///
    /// There is always room, because the connector waits for [`ItemBatch::has_room_for_markers`] before it opens a
    /// connection. If the receiver is gone, the marker is dropped.
    pub(super) fn mark(&mut self, marker: FeedMarker) {
        self.seen = self.intake.level();
        if self.level().items >= self.places() {
            debug_assert!(false, "no room for {marker:?}");
            error!(?marker, "the event queue had no room for a marker; this is a bug in apolo");
            return;
        }
        self.items.push_back(GatewayItem::Marker(marker));
        self.flush();
    }

    /// Moves the collected items into the queue.
    pub(super) fn flush(&mut self) {
        if !self.items.is_empty() {
            self.seen = self.intake.append(&mut self.items, std::mem::take(&mut self.bytes));
        }
    }

    /// Whether there is room for all markers that one more connection can yield.
    pub(super) fn has_room_for_markers(&self) -> bool {
        let waiting = self.intake.level().items + self.items.len();
        waiting.saturating_add(MARKERS_PER_CONNECTION) <= self.places() || self.intake.is_closed()
    }

    /// Whether the queue is nearly full: no place is free, or less than a quarter of the bytes.
    pub(super) fn is_full(&self) -> bool {
        let limits = self.intake.limits();
        let fills =
            |level: Level| level.items >= limits.items || level.bytes > limits.bytes / 4 * 3;
        fills(self.level()) && fills(self.intake.level().plus(self.gathered()))
    }

    fn has_room(&self, bytes: usize) -> bool {
        let limits = self.intake.limits();
        let level = self.level();
        // The largest guilds are larger than the queue. A RESUME would bring them again, and again find no room.
        let over =
            level.bytes > limits.bytes / 2 && level.bytes.saturating_add(bytes) > limits.bytes;
        !over && level.items < limits.items
    }

    fn level(&self) -> Level {
        self.seen.plus(self.gathered())
    }

    fn gathered(&self) -> Level {
        Level { items: self.items.len(), bytes: self.bytes }
    }

    fn places(&self) -> usize {
        self.intake.limits().items.saturating_add(MARKERS_RESERVED)
    }
}

/// For tests that take the place of a connection. Each item enters the queue at once.
#[cfg(any(test, feature = "testing"))]
impl Intake {
    pub fn dispatch(&self, dispatch: Dispatch) -> Result<(), BatchRefusal> {
        let mut batch = ItemBatch::new(self.clone());
        batch.dispatch(dispatch)?;
        batch.flush();
        Ok(())
    }

    pub fn mark(&self, marker: FeedMarker) {
        ItemBatch::new(self.clone()).mark(marker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::{EventName, FeedLimits, feed};
    use apolo_base::model::Sequence;

    fn dispatch(sequence: u64, bytes: usize) -> Dispatch {
        let name = EventName::new("TYPING_START");
        Dispatch { sequence: Sequence(sequence), name, json: "x".repeat(bytes), oddity: None }
    }

    fn sequences(items: &[GatewayItem]) -> Vec<u64> {
        let of = |item: &GatewayItem| match item {
            GatewayItem::Dispatch(dispatch) => dispatch.sequence.0,
            GatewayItem::Marker(_) => 0,
        };
        items.iter().map(of).collect()
    }

    #[test]
    fn batched_events_count_against_the_limits_before_they_are_flushed() {
        let (intake, mut feed) = feed(FeedLimits { items: 3, bytes: 100 });
        let mut batch = ItemBatch::new(intake);

        batch.dispatch(dispatch(1, 60)).unwrap();
        assert_eq!(batch.dispatch(dispatch(2, 60)), Err(BatchRefusal::Full));
        batch.dispatch(dispatch(2, 10)).unwrap();
        batch.flush();
        assert!(!batch.is_full());
        batch.dispatch(dispatch(3, 10)).unwrap();

        assert!(batch.is_full());
        assert_eq!(batch.dispatch(dispatch(4, 1)), Err(BatchRefusal::Full));
        assert_eq!(feed.len(), 2);
        feed.try_recv().unwrap();
        assert!(!batch.is_full(), "the receiver has made room");
        batch.dispatch(dispatch(4, 1)).unwrap();
    }

    #[test]
    fn a_queue_that_is_half_full_takes_one_payload_of_any_size() {
        let (intake, _feed) = feed(FeedLimits { items: 9, bytes: 100 });
        let mut batch = ItemBatch::new(intake);
        batch.dispatch(dispatch(1, 50)).unwrap();

        assert_eq!(batch.dispatch(dispatch(2, 400)), Ok(()));

        assert_eq!(batch.dispatch(dispatch(3, 1)), Err(BatchRefusal::Full));
    }

    #[tokio::test]
    async fn a_receiver_that_waits_gets_the_first_and_then_the_rest_in_order() {
        let (intake, mut feed) = feed(FeedLimits::default());
        let mut batch = ItemBatch::new(intake);
        let mut items = Vec::new();
        {
            let waiting = feed.recv_many(&mut items, 10);
            tokio::pin!(waiting);
            assert!(futures_util::poll!(waiting.as_mut()).is_pending());

            for sequence in 1..=3 {
                batch.dispatch(dispatch(sequence, 1)).unwrap();
            }
            assert_eq!(waiting.await, 1);
        }
        batch.mark(FeedMarker::Connected { resumed: true });
        drop(batch);
        while feed.recv_many(&mut items, 2).await > 0 {}

        assert_eq!(sequences(&items), [1, 2, 3, 0]);
    }
}
