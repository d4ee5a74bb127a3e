//! A node's own lease, and the fences that come down when it ends.
//!
//! The lease is a moment up to which the node may run shards. Every delivery and every poll compares it with the clock
//! first, so that a process that was frozen does nothing when it wakes. An OS thread compares it too, because the async
//! runtime may be stuck.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use tokio::sync::watch;

use super::{Clock, Moment, Timing};
use apolo_base::log::warn;
use apolo_base::model::Unpoisoned as _;
use apolo_base::vital::vital_thread;

/// How often the thread checks while there is no lease, because the next one may be short.
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// The thread sleeps until the lease ends, but at most this long, because a sleep stands still during a suspend. No
/// lease is shortened to less than this.
const SLEEP_MAX: Duration = Duration::from_millis(250);

/// This node's lease, which allows it to run shards. Clones share one lease.
#[derive(Clone, Debug)]
pub struct OwnLease(Arc<SharedLease>);

#[derive(Debug)]
struct SharedLease {
    clock: Clock,
    timing: Timing,
    /// The moment at which the lease ends.
    until: AtomicU64,
    /// Grows when the lease ends. A fence of an earlier generation stays down.
    generation: AtomicU64,
    /// Whether the lease has ended for good.
    over: AtomicBool,
    /// Locked during each change, so that no new lease begins before the fences of the old one are down.
    change: Mutex<()>,
    ended: watch::Sender<u64>,
    /// Grows when a lease begins.
    begun: watch::Sender<u64>,
}

impl OwnLease {
    /// A lease that has not begun, and the thread that watches it.
    #[must_use]
    pub fn new(clock: Clock, timing: Timing) -> Self {
        timing.check();
        let lease = Self::unwatched(clock, timing);
        if matches!(clock, Clock::Boottime) {
            let watched = Arc::downgrade(&lease.0);
            let work = vital_thread("the thread that watches the lease", move || watch(&watched));
            let spawned = thread::Builder::new().name("fence".into()).spawn(work);
            spawned.expect("a node that can't start a thread can't run");
        }
        lease
    }

    fn unwatched(clock: Clock, timing: Timing) -> Self {
        Self(Arc::new(SharedLease {
            clock,
            timing,
            until: AtomicU64::new(Moment::NEVER.nanos()),
            generation: AtomicU64::new(0),
            over: AtomicBool::new(false),
            change: Mutex::default(),
            ended: watch::Sender::new(0),
            begun: watch::Sender::new(0),
        }))
    }

    /// The clock that measures the lease.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.0.clock
    }

    /// The durations of the lease protocol.
    #[must_use]
    pub fn timing(&self) -> &Timing {
        &self.0.timing
    }

    /// Extends the lease: a quorum of the voters has promised it in answer to requests that were sent at `sent` or later.
    pub fn grant(&self, sent: Moment) {
        let _change = self.change();
        self.0.extend(sent + self.0.timing.ttl);
    }

    /// Makes the lease endless, because this node is the only member: no other node can own its shards.
    pub fn make_endless(&self) {
        self.grant(Moment::FOREVER);
    }

    /// Gives an endless lease the usual length, because there are other members, or are about to be.
    pub fn make_finite(&self) {
        let _change = self.change();
        self.0.until.fetch_min((self.0.clock.now() + self.0.timing.ttl).nanos(), SeqCst);
    }

    /// Ends the lease at once, because the leader says that this node has lost its shards. By the node's own clock, the
    /// lease may still be valid: a hypervisor can pause a machine together with its clock. Returns whether there was a
    /// lease. The next grant begins a new one.
    pub fn revoke(&self) -> bool {
        let _change = self.change();
        let before = self.0.until.swap(Moment::NEVER.nanos(), SeqCst);
        let had_lease = before != Moment::NEVER.nanos();
        if had_lease {
            self.0.bring_down();
        }
        had_lease
    }

    /// Ends the lease for good: this process never runs a shard again.
    pub fn end(&self) {
        self.0.over.store(true, SeqCst);
        self.0.bring_down();
    }

    /// Whether shards may run.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.0.holds()
    }

    /// Changes whenever a new lease begins.
    #[must_use]
    pub fn begun(&self) -> watch::Receiver<u64> {
        self.0.begun.subscribe()
    }

    /// How long the lease lasts if it is not renewed, or `None` if it is endless.
    #[must_use]
    pub fn left(&self) -> Option<Duration> {
        let until = self.0.until();
        (until != Moment::FOREVER).then(|| until.since(self.0.clock.now()))
    }

    /// A fence for a shard that starts now. Without a valid lease it is down until one begins.
    #[must_use]
    pub fn fence(&self) -> Fence {
        let generation = self.0.generation.load(SeqCst);
        Fence { lease: Arc::clone(&self.0), generation }
    }

    /// Brings the fences down if the lease has ended. Simulations call it, since they have no thread that does.
    pub fn look(&self) {
        let _change = self.change();
        self.0.look();
    }

    fn change(&self) -> MutexGuard<'_, ()> {
        self.0.change.lock().unpoisoned()
    }
}

impl SharedLease {
    fn until(&self) -> Moment {
        Moment::of_nanos(self.until.load(SeqCst))
    }

    fn holds(&self) -> bool {
        !self.over.load(SeqCst) && self.clock.now() < self.until()
    }

    /// If the lease has ended in the meantime, this first brings the fences down, and then begins a new lease.
    fn extend(&self, until: Moment) {
        self.look();
        if until <= self.clock.now() {
            // The answers have come too late.
            return;
        }
        let before = self.until.fetch_max(until.nanos(), SeqCst);
        if before == Moment::NEVER.nanos() {
            self.begun.send_modify(|count| *count += 1);
        }
    }

    fn look(&self) {
        let until = self.until();
        if until != Moment::NEVER && self.clock.now() >= until {
            // A renewal that came in time is not lost, because `extend` calls this function first.
            let ended =
                self.until.compare_exchange(until.nanos(), Moment::NEVER.nanos(), SeqCst, SeqCst);
            if ended.is_ok() {
                self.bring_down();
            }
        }
    }

    fn bring_down(&self) {
        let next = self.generation.fetch_add(1, SeqCst) + 1;
        self.ended.send_replace(next);
    }
}

fn watch(lease: &Weak<SharedLease>) {
    let mut pause = LOOK_EVERY;
    loop {
        thread::sleep(pause);
        let Some(lease) = lease.upgrade().map(OwnLease) else { return };
        let before = lease.0.generation.load(SeqCst);
        lease.look();
        if lease.0.generation.load(SeqCst) != before && !lease.0.over.load(SeqCst) {
            warn!("the lease has ended: this node runs no shard until it has a new one");
        }
        pause = lease.left().unwrap_or(SLEEP_MAX).clamp(LOOK_EVERY, SLEEP_MAX);
    }
}

/// Stops a shard whose lease has ended. It is checked before every delivery and every poll. Once its lease has ended, it
/// stays down, even if the node gets a new one.
#[derive(Clone, Debug)]
pub struct Fence {
    lease: Arc<SharedLease>,
    generation: u64,
}

impl Default for Fence {
    /// A fence that only [`Fence::take_down`] brings down.
    fn default() -> Self {
        // This lease never ends, so any clock will do. Reading the boot time crashes under valgrind.
        let lease = OwnLease::unwatched(Clock::Simulated(tokio::time::Instant::now()), Timing::LAN);
        lease.make_endless();
        lease.fence()
    }
}

impl Fence {
    /// Brings it down, and all other fences of the same lease.
    pub fn take_down(&self) {
        self.lease.over.store(true, SeqCst);
        self.lease.bring_down();
    }

    /// Whether it is down.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.lease.generation.load(SeqCst) != self.generation || !self.lease.holds()
    }

    /// Waits until it is down.
    pub async fn fallen(&self) {
        let mut ended = self.lease.ended.subscribe();
        // This fence keeps the sender alive.
        let _ = ended.wait_for(|generation| *generation != self.generation).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, advance};

    use super::*;

    fn lease() -> OwnLease {
        OwnLease::unwatched(Clock::Simulated(Instant::now()), Timing::LAN)
    }

    fn granted(lease: &OwnLease) {
        lease.grant(lease.clock().now());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_counts_from_the_sending_of_its_renewal() {
        let lease = lease();
        let sent = lease.clock().now();
        advance(Duration::from_millis(1_500)).await;

        lease.grant(sent);

        assert_eq!(lease.left(), Some(Duration::from_millis(500)));
        advance(Duration::from_millis(500)).await;
        assert!(!lease.holds());
    }

    #[tokio::test(start_paused = true)]
    async fn the_fence_of_an_expired_lease_stays_closed_after_a_renewal() {
        let lease = lease();
        granted(&lease);
        let fence = lease.fence();
        assert!(!fence.is_down());

        // Nothing checks the lease while the process is frozen. After that, the first thing that it does is to renew.
        advance(Timing::LAN.ttl).await;
        granted(&lease);

        assert!(fence.is_down());
        assert!(lease.holds());
        assert!(!lease.fence().is_down());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_that_the_leader_calls_over_ends_though_its_clock_stood_still() {
        let lease = lease();
        granted(&lease);
        let fence = lease.fence();

        assert!(lease.revoke());

        assert!(fence.is_down() && !lease.holds());
        assert!(!lease.revoke(), "once");
        granted(&lease);
        assert!(fence.is_down() && lease.holds());
    }

    #[tokio::test(start_paused = true)]
    async fn a_grant_that_is_over_already_begins_nothing() {
        let lease = lease();
        let sent = lease.clock().now();
        advance(Timing::LAN.ttl).await;
        let begun = lease.begun();
        let ended = lease.0.ended.subscribe();

        lease.grant(sent);
        lease.look();

        assert!(!begun.has_changed().unwrap() && !ended.has_changed().unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_that_is_renewed_in_time_brings_no_fence_down() {
        let lease = lease();
        granted(&lease);
        let fence = lease.fence();
        for _ in 0..100 {
            advance(Timing::LAN.renew_every).await;
            granted(&lease);
            lease.look();
        }

        assert!(!fence.is_down());
    }

    #[tokio::test(start_paused = true)]
    async fn a_sole_voter_needs_no_renewal_until_it_is_one_of_several() {
        let lease = lease();
        lease.make_endless();
        advance(Duration::from_hours(1)).await;
        assert!(lease.holds());
        let fence = lease.fence();

        lease.make_finite();
        assert!(!fence.is_down());
        advance(Timing::LAN.ttl).await;

        assert!(fence.is_down());
    }

    #[tokio::test(start_paused = true)]
    async fn an_end_is_heard_of() {
        let lease = lease();
        granted(&lease);
        let fence = lease.fence();
        advance(Timing::LAN.ttl).await;

        lease.look();

        fence.fallen().await;
    }

    #[test]
    fn a_thread_brings_the_fence_down_even_if_it_is_never_checked() {
        let timing = Timing { ttl: Duration::from_millis(1_700), ..Timing::LAN };
        let lease = OwnLease::new(Clock::Boottime, timing);
        lease.grant(lease.clock().now() - Duration::from_millis(1_650));
        let fence = lease.fence();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let fallen = runtime.block_on(async {
            tokio::time::timeout(Duration::from_secs(20), fence.fallen()).await
        });

        assert!(fallen.is_ok());
    }
}
