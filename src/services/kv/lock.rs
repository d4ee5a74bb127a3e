//! Locks. A lock has only one holder in the whole cluster, and each acquisition has a higher token than the one before.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Kv, KvError, KvRefusal, Namespace, namespace::millis};
use apolo_base::model::Unpoisoned as _;
use apolo_consensus::lease::Moment;
use apolo_consensus::state::kv::{KeyPath, KvOperation, KvOutcome};

/// The shortest time to live (TTL) of a lock. The lock is renewed three times within it. Use at least 10 s if the lock
/// must survive the election of a new leader.
pub const LOCK_TTL_MIN: Duration = Duration::from_secs(1);

/// How often a lock is renewed within its TTL.
const RENEWALS: u32 = 3;

/// The holder ends its lock early by one part in this many of the TTL, because its clock may be slower than the
/// leader's.
const MARGIN: u32 = 16;

/// The pause after a failed renewal or a failed attempt.
const RETRY: Duration = Duration::from_millis(100);

/// How often to try again if no change is seen. This is only a fallback, because a release and an expiry are both
/// visible as changes.
const TRY_EVERY: Duration = Duration::from_secs(5);

/// A lock that this process holds. It is renewed automatically, and released when it is dropped.
///
/// A process that was frozen can't know in time that it has lost the lock. If you write to another system under the
/// lock, send the [`token`](Self::token) along, so that the system can refuse a lower token than it has seen.
#[derive(Debug)]
pub struct Lock {
    kv: Kv,
    path: KeyPath,
    token: u64,
    until: Arc<Mutex<Moment>>,
    lost: CancellationToken,
    /// Stops the renewals when the lock is dropped.
    _renewing: DropGuard,
    released: bool,
}

impl Namespace {
    /// Takes a lock if it is free. The lock becomes free again if it was not renewed for `ttl`, which is at least
    /// [`LOCK_TTL_MIN`].
    ///
    /// # Errors
    ///
    /// [`KvError`]; [`KvRefusal::Taken`] if another process holds the lock. After [`KvError::InDoubt`], the lock may
    /// stay taken for `ttl` although this process does not hold it. The same is true if you drop the future early.
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Lock, KvError> {
        if ttl < LOCK_TTL_MIN {
            return Err(KvError::Refused(KvRefusal::Ttl(millis(ttl))));
        }
        let kv = self.kv.clone();
        let path = self.path(name);
        let holder = format!("{}-{:016x}", kv.node, rand::random::<u64>()).into();
        // The holder counts the TTL from before the request. The leader counts it from a later moment, so the lock does
        // not expire there first.
        let until = end(kv.clock.now(), ttl);
        let acquire = KvOperation::Acquire { path: path.clone(), holder, ttl_ms: millis(ttl) };
        match kv.submit(acquire).await? {
            KvOutcome::Locked { token } => Ok(Lock::acquired(kv, path, token, until, ttl)),
            other => unreachable!("{other:?} does not answer it"),
        }
    }

    /// Waits until a lock is free, and takes it.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn lock_when_free(&self, name: &str, ttl: Duration) -> Result<Lock, KvError> {
        loop {
            let mut changes = self.watch(name);
            match self.lock(name, ttl).await {
                Err(KvError::Refused(KvRefusal::Taken { .. })) => {}
                Err(error) if error.is_retryable() => sleep(RETRY).await,
                done => return done,
            }
            // If another process takes the lock first, this one waits again.
            let _ = timeout(TRY_EVERY, changes.next()).await;
        }
    }
}

impl Lock {
    fn acquired(kv: Kv, path: KeyPath, token: u64, until: Moment, ttl: Duration) -> Self {
        let until = Arc::new(Mutex::new(until));
        let lost = CancellationToken::new();
        let stop = CancellationToken::new();
        let renewing =
            Renewing { kv: kv.clone(), path: path.clone(), token, ttl, until: Arc::clone(&until) };
        let told = lost.clone();
        let stopped = stop.clone();
        tokio::spawn(async move {
            if stopped.run_until_cancelled(renewing.run()).await.is_some() {
                told.cancel();
            }
        });
        Self { kv, path, token, until, lost, _renewing: stop.drop_guard(), released: false }
    }

    /// The lock's token. It is higher each time the lock is taken.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }

    /// Whether this process still holds the lock. If so, no other process does, even after a suspend of the machine.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.lost.is_cancelled() && self.kv.clock.now() < *lock(&self.until)
    }

    /// Is cancelled when the lock is lost, because it could not be renewed in time or was deleted.
    #[must_use]
    pub const fn lost(&self) -> &CancellationToken {
        &self.lost
    }

    /// Releases the lock, and returns once others can take it.
    ///
    /// # Errors
    ///
    /// [`KvError`]. The lock then expires by itself.
    pub async fn release(mut self) -> Result<(), KvError> {
        let release = KvOperation::Release { path: self.path.clone(), token: self.token };
        let released = self.kv.submit(release).await;
        // If the caller drops this future before this line, `drop` releases the lock.
        self.released = true;
        match released {
            // In both cases, the lock is no longer held.
            Ok(_) | Err(KvError::Refused(KvRefusal::NotHeld { .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if !self.released {
            let op = KvOperation::Release { path: self.path.clone(), token: self.token };
            // If the queue is full, the lock expires on its own.
            self.kv.writes.submit_later(op);
        }
    }
}

struct Renewing {
    kv: Kv,
    path: KeyPath,
    token: u64,
    ttl: Duration,
    until: Arc<Mutex<Moment>>,
}

impl Renewing {
    /// Renews the lock until it is lost.
    async fn run(self) {
        // A renewal is due when this much time is left. So it counts from the last request, and not from its answer.
        let reserve = self.ttl - self.ttl / MARGIN - self.ttl / RENEWALS;
        let mut pause = Duration::ZERO;
        loop {
            let left = lock(&self.until).since(self.kv.clock.now());
            if left.is_zero() {
                return;
            }
            sleep(left.saturating_sub(reserve).max(pause).min(left)).await;
            let path = self.path.clone();
            let token = self.token;
            let sent = self.kv.clock.now();
            let left = lock(&self.until).since(sent);
            let renew = KvOperation::Renew { path, token, ttl_ms: millis(self.ttl) };
            pause = match timeout(left, self.kv.submit(renew)).await {
                Ok(Ok(_)) => {
                    *lock(&self.until) = end(sent, self.ttl);
                    Duration::ZERO
                }
                Ok(Err(KvError::Refused(_) | KvError::Stopped)) => return,
                Ok(Err(_)) | Err(_) => RETRY,
            };
        }
    }
}

/// Until when a holder may rely on the lock if it sent its request at `sent`.
fn end(sent: Moment, ttl: Duration) -> Moment {
    sent + (ttl - ttl / MARGIN)
}

fn lock(until: &Mutex<Moment>) -> std::sync::MutexGuard<'_, Moment> {
    until.lock().unpoisoned()
}
