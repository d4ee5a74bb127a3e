//! Limits the number of connections. If there are too many, the oldest one without a request in progress is closed, or
//! the oldest of all if each has one. So clients that keep connections open can't prevent a probe from being answered.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use apolo_base::model::Unpoisoned as _;

/// The limit on a listener's connections.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionPlaces {
    free: Arc<Semaphore>,
    taken: Arc<Mutex<TakenPlaces>>,
    /// Counts a connection that was closed to make room.
    evicted: fn(),
    /// How long an idle connection keeps its place, because a request or an answer may be on its way.
    grace: Duration,
}

/// The open connections, by age.
#[derive(Debug, Default)]
struct TakenPlaces {
    next: u64,
    open: BTreeMap<u64, (CancellationToken, Busy)>,
}

/// Counts the requests of a connection that are in progress.
#[derive(Clone, Debug)]
pub(crate) struct Busy(Arc<Mutex<(usize, Instant)>>);

impl Default for Busy {
    fn default() -> Self {
        Self(Arc::new(Mutex::new((0, Instant::now()))))
    }
}

impl Busy {
    /// Marks a request as in progress until the returned value is dropped.
    pub(crate) fn begin(&self) -> Working {
        self.0.lock().unpoisoned().0 += 1;
        Working(self.clone())
    }

    /// Since when no request is in progress.
    fn idle_since(&self) -> Option<Instant> {
        let (requests, since) = *self.0.lock().unpoisoned();
        (requests == 0).then_some(since)
    }
}

/// A request that is in progress.
#[derive(Debug)]
pub(crate) struct Working(Busy);

impl Drop for Working {
    fn drop(&mut self) {
        let mut state = self.0.0.lock().unpoisoned();
        *state = (state.0 - 1, Instant::now());
    }
}

/// A connection's place within the limit. It is released when this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPlace {
    /// Cancelled when the connection has to make room for another one.
    pub(crate) must_go: CancellationToken,
    pub(crate) busy: Busy,
    number: u64,
    taken: Arc<Mutex<TakenPlaces>>,
    _free: OwnedSemaphorePermit,
}

impl ConnectionPlaces {
    /// Allows `count` connections. `evicted` is called for each one that is closed to make room.
    pub(crate) fn new(count: usize, evicted: fn()) -> Self {
        Self {
            free: Arc::new(Semaphore::new(count)),
            taken: Arc::default(),
            evicted,
            grace: Duration::ZERO,
        }
    }

    /// Lets a new connection wait until another has been idle for this long.
    pub(crate) fn with_grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    /// Whether fewer than this many places are free.
    pub(crate) fn has_fewer_than(&self, count: usize) -> bool {
        self.free.available_permits() < count
    }

    /// Takes a place. If there is none, waits for one grace at most, closes another connection, and waits until that
    /// has ended.
    pub(crate) async fn take(&self) -> ConnectionPlace {
        let deadline = Instant::now() + self.grace;
        loop {
            if let Some(place) = self.take_unless_busy().await {
                return place;
            }
            let since =
                lock(&self.taken).open.values().filter_map(|(_, busy)| busy.idle_since()).min();
            let Some(due) = since.map(|since| since + self.grace).filter(|due| *due <= deadline)
            else {
                break;
            };
            if let Ok(place) = timeout_at(due, self.wait_for_place()).await {
                return place;
            }
        }
        if !self.evict(|busy| busy.idle_since().is_some()) {
            self.evict(|_| true);
        }
        self.wait_for_place().await
    }

    /// The same, but it closes no connection with a request in progress or within its grace. `None` if all are such.
    pub(crate) async fn take_unless_busy(&self) -> Option<ConnectionPlace> {
        let now = Instant::now();
        let may_go = |busy: &Busy| busy.idle_since().is_some_and(|since| now - since >= self.grace);
        match Arc::clone(&self.free).try_acquire_owned() {
            Ok(free) => Some(self.place(free)),
            Err(_) if self.evict(may_go) => Some(self.wait_for_place().await),
            Err(_) => None,
        }
    }

    /// Closes the oldest connection that may go. Returns whether there was one.
    fn evict(&self, may_go: impl Fn(&Busy) -> bool) -> bool {
        let oldest = lock(&self.taken).open.extract_if(.., |_, (_, busy)| may_go(busy)).next();
        let Some((_, (must_go, _))) = oldest else { return false };
        must_go.cancel();
        (self.evicted)();
        true
    }

    async fn wait_for_place(&self) -> ConnectionPlace {
        self.place(Arc::clone(&self.free).acquire_owned().await.expect("it is never closed"))
    }

    fn place(&self, free: OwnedSemaphorePermit) -> ConnectionPlace {
        let must_go = CancellationToken::new();
        let busy = Busy::default();
        let mut taken = lock(&self.taken);
        let number = taken.next;
        taken.next += 1;
        taken.open.insert(number, (must_go.clone(), busy.clone()));
        ConnectionPlace { must_go, busy, number, taken: Arc::clone(&self.taken), _free: free }
    }
}

impl Drop for ConnectionPlace {
    fn drop(&mut self) {
        lock(&self.taken).open.remove(&self.number);
    }
}

fn lock(taken: &Mutex<TakenPlaces>) -> MutexGuard<'_, TakenPlaces> {
    taken.lock().unpoisoned()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn the_oldest_gives_way_and_a_free_place_is_used_first() {
        let places = ConnectionPlaces::new(2, || {});
        let first = places.take().await;
        let second = places.take().await;
        drop(first);
        let third = places.take().await;
        assert!(!second.must_go.is_cancelled());

        let mut fourth = Box::pin(places.take());
        assert!(fourth.as_mut().now_or_never().is_none(), "the oldest has not gone yet");
        assert!(second.must_go.is_cancelled() && !third.must_go.is_cancelled());
        drop(second);

        let _fourth = fourth.await;
        assert!(!third.must_go.is_cancelled());
    }

    #[tokio::test]
    async fn a_connection_that_waits_for_a_change_is_closed_last() {
        let places = ConnectionPlaces::new(2, || {});
        let first = places.take().await;
        let second = places.take().await;
        let working = first.busy.begin();

        assert!(Box::pin(places.take()).as_mut().now_or_never().is_none());
        assert!(!first.must_go.is_cancelled() && second.must_go.is_cancelled());

        drop(working);
        assert!(Box::pin(places.take()).as_mut().now_or_never().is_none());
        assert!(first.must_go.is_cancelled());
    }

    #[tokio::test]
    async fn a_busy_connection_need_not_give_way() {
        let places = ConnectionPlaces::new(1, || {});
        let first = places.take().await;
        let _working = first.busy.begin();

        assert!(places.take_unless_busy().await.is_none());
        assert!(!first.must_go.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_has_time_for_its_request_before_it_gives_way() {
        let grace = Duration::from_secs(2);
        let began = Instant::now();
        let places = ConnectionPlaces::new(2, || {}).with_grace(grace);
        let first = places.take().await;
        let second = places.take().await;
        let mut third = Box::pin(places.take());
        assert!(third.as_mut().now_or_never().is_none() && !first.must_go.is_cancelled());
        let _working = first.busy.begin();

        tokio::join!(third, async move {
            second.must_go.cancelled().await;
            drop(second);
        });

        assert!(began.elapsed() >= grace && !first.must_go.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_younger_connection_keeps_its_time_if_the_oldest_sends_its_request() {
        let grace = Duration::from_secs(2);
        let places = ConnectionPlaces::new(2, || {}).with_grace(grace);
        let first = places.take().await;
        tokio::time::advance(grace / 2).await;
        let second = places.take().await;
        let opened = Instant::now();
        let mut third = Box::pin(places.take());
        assert!(third.as_mut().now_or_never().is_none());
        let _working = first.busy.begin();

        tokio::join!(third, async move {
            second.must_go.cancelled().await;
            drop(second);
        });

        assert_eq!(opened.elapsed(), grace);
    }
}
