//! The key-value store: values, counters, leaderboards and locks, replicated to every node.
//!
//! - Once a write has returned its revision, it survives as long as a majority of the voters keep their disks.
//! - A write takes effect once, even if the leader changes meanwhile.
//! - A read sees every write that was answered before it began, unless you ask for a [local](Namespace::local) one.
//! - Every call ends by its deadline. If the outcome of a write is unknown by then, it returns [`KvError::InDoubt`].
//!
//! Every write goes to every node, so do not store what changes with each message of a large bot.
//!
//! ```text
//!  Namespace ──op──▶ queue ──▶ Batcher: one batch in progress ──▶ RaftHandle::propose ──▶ KvState, on all replicas
//!            ──read─▶ queue ──▶ reader: one request in progress ─▶ RaftHandle::catch_up ─▶ Arc<State>
//!  Watch, local reads ◀── watch<Arc<State>>      expiry, on the leader: proposes the time when a key has expired
//! ```
//!
//! Writes that arrive while a batch is in progress form the next batch, so several of them share one `fsync`. Each node
//! has one batch in progress, and the leader accepts eight at once. So an entry that a failover needs waits behind less
//! than a megabyte.
//!
//! To use it, call [`Kv::new`] and run the returned future. Then call [`Kv::namespace`], and read and write through the
//! [`Namespace`].

mod error;
mod leaderboard;
mod lock;
mod namespace;
#[cfg(test)]
mod tests;
mod watch;

pub use error::KvError;
pub use leaderboard::{Leaderboard, Rank};
pub use lock::{LOCK_TTL_MIN, Lock};
pub use namespace::{Consistency, Found, Namespace, PutOptions};
pub use watch::{Change, Watch};

pub use apolo_consensus::state::kv::{
    Compacted, Condition, KEY_BYTES_MAX, KeyChange, KvRefusal, MEMBERS_MAX, NAME_BYTES_MAX,
    NAMESPACE_BYTES_MAX, TOTAL_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX, ValueKind,
};

use std::{future::Future, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot, watch as values},
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::batcher::{BatchQueue, BatchedChange, DueWork, SubmitError};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{BootEpoch, NodeId};
use apolo_consensus::lease::Clock;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{
    Command, Outcome, State,
    kv::{BATCH_BYTES_MAX, BATCH_OPS_MAX, BatchSender, KvBatch, KvOperation, KvOutcome},
};

/// The most operations that may wait on one node. This is one batch of small operations, or at most 16 MiB with the
/// longest values.
const WRITES_MAX: usize = 256;

/// How long a call may take by default. This is enough for two elections.
pub const WITHIN: Duration = Duration::from_secs(10);

/// The longest time limit of a call.
const WITHIN_MAX: Duration = Duration::from_hours(1);

/// Removes expired keys. A change of leader prolongs a TTL by at most the tick.
const EXPIRY: DueWork = DueWork {
    next: |state| state.kv().next_due(),
    batch: || Command::Kv(KvBatch::default()),
    tick: Duration::from_secs(10),
};

/// What the key-value store needs from its node.
#[derive(Debug)]
pub struct Options {
    /// Raft, which replicates the batches.
    pub raft: RaftHandle,
    /// The boot epoch of the node.
    pub boot: BootEpoch,
    /// The clock for locks.
    pub clock: Clock,
}

/// Access to the key-value store. Cheap to clone. After the node has stopped, calls return [`KvError::Stopped`].
#[derive(Clone, Debug)]
pub struct Kv {
    node: NodeId,
    writes: BatchQueue<KvOperation>,
    reads: mpsc::Sender<Read>,
    states: values::Receiver<Arc<State>>,
    clock: Clock,
    within: Duration,
}

impl Kv {
    /// Returns the access, and a future that must run until `stop` is cancelled.
    pub fn new(
        options: Options,
        stop: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let Options { raft, boot, clock } = options;
        let (writes, batcher) = BatchQueue::new(raft.clone(), boot, WRITES_MAX);
        let (reads, to_read) = mpsc::channel(READS_MAX);
        let node = raft.id();
        let states = raft.states();
        let within = WITHIN;
        let kv = Self { node, writes, reads, states, clock, within };
        let running = Box::pin(async move {
            tokio::join!(
                batcher.run(),
                serve_reads(raft.clone(), to_read),
                EXPIRY.run(raft.clone())
            )
        });
        let running = async move {
            stop.run_until_cancelled(running).await;
        };
        (kv, running)
    }

    /// Access to a node that has stopped, for tests.
    #[cfg(any(test, feature = "testing"))]
    #[doc(hidden)]
    pub fn stopped(states: values::Receiver<Arc<State>>) -> Self {
        let writes = BatchQueue::stopped();
        let (reads, _) = mpsc::channel(1);
        let node = NodeId(1);
        let clock = Clock::Boottime;
        let within = WITHIN;
        Self { node, writes, reads, states, clock, within }
    }

    /// The same access, with another time limit for each call.
    #[must_use]
    pub fn within(&self, within: Duration) -> Self {
        Self { within, ..self.clone() }
    }

    /// A namespace of keys, which need not be created. All namespaces share the cluster's size limit.
    #[must_use]
    pub fn namespace(&self, name: impl Into<Arc<str>>) -> Namespace {
        Namespace::new(self.clone(), name.into())
    }

    /// Commits one operation, and returns its outcome. The operation continues if you drop the future.
    ///
    /// # Errors
    ///
    /// [`KvError`], also if the cluster refuses the operation.
    pub async fn submit(&self, op: KvOperation) -> Result<KvOutcome, KvError> {
        // The state checks this too, but an operation that is longer than a log entry would never get there.
        op.check()?;
        let outcome = self.writes.submit(op, self.within.min(WITHIN_MAX)).await?;
        match outcome {
            KvOutcome::Refused(refusal) => Err(KvError::Refused(refusal)),
            outcome => Ok(outcome),
        }
    }

    /// The replicated state. All keys that you read from it are from the same moment.
    ///
    /// # Errors
    ///
    /// [`KvError::Unavailable`] if no leader answers in time, and [`KvError::Stopped`]. A local read never fails.
    pub async fn read(&self, consistency: Consistency) -> Result<Arc<State>, KvError> {
        if consistency == Consistency::Local || is_planted(PlantedFault::StaleRead) {
            return Ok(Arc::clone(&self.states.borrow()));
        }
        let deadline = Instant::now() + self.within.min(WITHIN_MAX);
        let (reply, answer) = oneshot::channel();
        match timeout_at(deadline, self.reads.send(reply)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(KvError::Stopped),
            Err(_) => return Err(KvError::Unavailable),
        }
        match timeout_at(deadline, answer).await {
            Ok(Ok(state)) => state,
            Ok(Err(_)) => Err(KvError::Stopped),
            Err(_) => Err(KvError::Unavailable),
        }
    }
}

impl BatchedChange for KvOperation {
    type Outcome = KvOutcome;
    const WEIGHT_MAX: usize = BATCH_OPS_MAX;
    const BYTES_MAX: usize = BATCH_BYTES_MAX;

    fn bytes(&self) -> usize {
        self.bytes()
    }

    fn command(sent: BatchSender, ops: Vec<Self>) -> Command {
        Command::Kv(KvBatch { sent: Some(sent), now_ms: 0, ops })
    }

    fn outcomes(outcome: Outcome) -> Option<Vec<KvOutcome>> {
        if let Outcome::User(outcomes) = outcome { Some(outcomes) } else { None }
    }

    /// Releases a lock that was acquired for a caller that had given up.
    fn undo(self, outcome: &KvOutcome) -> Option<Self> {
        match (self, outcome) {
            (Self::Acquire { path, .. }, KvOutcome::Locked { token }) => {
                Some(Self::Release { path, token: *token })
            }
            _ => None,
        }
    }
}

impl From<SubmitError> for KvError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Unavailable => Self::Unavailable,
            SubmitError::InDoubt => Self::InDoubt,
            SubmitError::Busy => Self::Busy,
            SubmitError::Stopped => Self::Stopped,
        }
    }
}

/// The most reads that may wait on one node. One request serves all of them, so this many can wait only if no leader
/// answers.
const READS_MAX: usize = 1_024;

/// How long to search for a leader. This is enough for several elections.
const FIND_WITHIN: Duration = Duration::from_secs(5);

/// The channel for the result of a read.
type Read = oneshot::Sender<Result<Arc<State>, KvError>>;

/// Serves reads until all senders are dropped.
async fn serve_reads(raft: RaftHandle, mut inbox: mpsc::Receiver<Read>) {
    let mut waiting = Vec::new();
    // All of these reads began before the leader is asked, so its answer is valid for each of them.
    while inbox.recv_many(&mut waiting, READS_MAX).await > 0 {
        let caught_up = raft.catch_up(Instant::now() + FIND_WITHIN).await;
        let state = match caught_up {
            Ok(()) => Ok(Arc::clone(&raft.states().borrow())),
            Err(_) => Err(KvError::Unavailable),
        };
        for read in waiting.drain(..) {
            // The caller may have given up.
            let _ = read.send(state.clone());
        }
    }
}
