//! How a connector is stopped: in an orderly way, at once, or for a while.

use std::{
    fmt,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often a paused connector checks whether it may go on. Only commands and new connections wait for this.
const PAUSE_CHECK_EVERY: Duration = Duration::from_millis(25);

/// Stops a connector, in an orderly way ([`Stop::drain`]) or at once ([`Stop::fence`]).
///
/// Both keep the session, so that another node can resume it, except after [`Stop::ending_session`].
#[derive(Clone, Default)]
pub struct Stop {
    drain: CancellationToken,
    fence: CancellationToken,
    fenced: Arc<FenceCheck>,
    ends_session: Arc<AtomicBool>,
    /// Whether the node has already lost the shard or its lease, even if [`Stop::fence`] has not been called yet.
    ended: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
    /// See [`Stop::pausing`].
    paused: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

impl fmt::Debug for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stop")
            .field("drain", &self.drain.is_cancelled())
            .field("fence", &self.is_fenced())
            .finish_non_exhaustive()
    }
}

/// Whether the shard is fenced. This is checked for every event, and a [`CancellationToken`] would take a lock each
/// time.
#[derive(Debug, Default)]
struct FenceCheck {
    here: AtomicBool,
    above: Option<Arc<Self>>,
}

impl Stop {
    /// A stop that has not been requested yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A stop that also counts as fenced when `ended` returns true. `ended` is called before every poll, so that a
    /// process that was frozen sends nothing when it continues.
    pub fn guarded(ended: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { ended: Some(Arc::new(ended)), ..Self::default() }
    }

    /// A stop that pauses the connector while `paused` returns true. An open connection is still read, and sends its
    /// heartbeats. No connection is opened, and no IDENTIFY, RESUME, command or close frame is sent.
    pub fn pausing(paused: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { paused: Some(Arc::new(paused)), ..Self::default() }
    }

    /// Makes [`Stop::drain`] close with code 1000, which ends the session. For a session that is never resumed.
    #[must_use]
    pub fn ending_session(self) -> Self {
        Self { ends_session: Arc::new(true.into()), ..self }
    }

    /// Like [`Stop::drain`], but with code 1000, which ends the session.
    pub fn end_session(&self) {
        self.ends_session.store(true, Ordering::Release);
        self.drain();
    }

    pub(super) fn ends_session(&self) -> bool {
        self.ends_session.load(Ordering::Acquire)
    }

    /// A stop that is triggered together with this one, and can also be triggered alone.
    #[must_use]
    pub fn child(&self) -> Self {
        Self {
            drain: self.drain.child_token(),
            fence: self.fence.child_token(),
            fenced: Arc::new(FenceCheck {
                here: AtomicBool::new(false),
                above: Some(Arc::clone(&self.fenced)),
            }),
            ends_session: Arc::new(self.ends_session().into()),
            ended: self.ended.clone(),
            paused: self.paused.clone(),
        }
    }

    /// Closes the connection with code 4000, waits briefly for the answer, and returns.
    pub fn drain(&self) {
        self.drain.cancel();
    }

    /// Stops reading and writing at once, and drops the socket without a close frame. For an owner that has lost the
    /// shard: it must not even send a heartbeat.
    pub fn fence(&self) {
        self.fenced.here.store(true, Ordering::Release);
        self.fence.cancel();
    }

    /// Whether [`Stop::fence`] was called or is due. Checked before every poll of the socket.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.fenced.is_up() || self.ended.as_ref().is_some_and(|ended| ended())
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused.as_ref().is_some_and(|paused| paused())
    }

    /// Waits for `work`, which is not polled during a pause.
    pub(super) async fn outside_pause<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let polled = poll_fn(|cx| {
                if self.is_paused() { Poll::Ready(None) } else { work.as_mut().poll(cx).map(Some) }
            });
            if let Some(done) = polled.await {
                return done;
            }
            sleep(PAUSE_CHECK_EVERY).await;
        }
    }

    /// Waits for [`Stop::drain`].
    pub(super) async fn drained(&self) {
        self.drain.cancelled().await;
    }

    /// Waits for [`Stop::fence`].
    pub(super) async fn fenced(&self) {
        self.fence.cancelled().await;
    }
}

impl FenceCheck {
    fn is_up(&self) -> bool {
        self.here.load(Ordering::Acquire) || self.above.as_ref().is_some_and(|above| above.is_up())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_applies_to_children_and_not_to_the_parent() {
        let above = Stop::new();
        let one = above.child();
        let other = above.child();

        one.fence();
        assert_eq!([&above, &one, &other].map(Stop::is_fenced), [false, true, false]);
        above.fence();

        assert_eq!([&above, &one, &other].map(Stop::is_fenced), [true; 3]);
    }
}
