//! Runs messages for the receivers on this node, each message once.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::FutureExt as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, SetOnce},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    deduplication::{DeduplicationWindow, Key},
    handlers::{Answer, Call, Handlers},
    message::Receiver,
    plane::Plane,
    route::ReceiverEpoch,
    traffic,
    wire::{Address, Failure},
};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{BootEpoch, Epoch, NodeId, ShardId, Unpoisoned as _};

/// The most bytes of messages whose handlers are running or waiting.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// How often a stopping node checks whether handlers are still running.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// What messages need to know about this node.
pub trait Residents: Send + Sync + 'static {
    /// The epoch in which this node runs a shard, if it owns the shard and holds a valid lease.
    fn runs(&self, shard: ShardId) -> Option<Epoch>;
    /// Whether this node belongs to a quorum, as far as it knows.
    fn has_quorum(&self) -> bool;
}

/// A message that has arrived: where its answer will appear, and the token that tells its handler that the sender no
/// longer waits.
struct Arrival {
    answer: SetOnce<Answer>,
    cancelled: CancellationToken,
}

/// The part of a node that receives messages.
pub(super) struct Local {
    pub(super) plane: Plane,
    pub(super) me: NodeId,
    boot: BootEpoch,
    pub(super) handlers: Handlers,
    pub(super) residents: Arc<dyn Residents>,
    window: Mutex<DeduplicationWindow<Arc<Arrival>>>,
    handler_slots: Mutex<BTreeMap<Receiver, Arc<Semaphore>>>,
    bytes: Arc<Semaphore>,
    closed: AtomicBool,
}

/// A message's data. It takes up room until the last handler has dropped it.
#[derive(Clone)]
pub(super) struct ReservedData {
    data: Bytes,
    _room: Arc<OwnedSemaphorePermit>,
}

/// A message for one receiver on this node.
pub(super) struct Job {
    pub(super) call: Call,
    pub(super) address: Address,
    pub(super) data: ReservedData,
    pub(super) deadline: Instant,
}

/// Passes on the cancellation when the sender no longer waits for the second copy of a message. The first copy has
/// started the handler, which therefore only knows the first copy's token.
struct PassCancellation {
    from: CancellationToken,
    to: CancellationToken,
}

impl Drop for PassCancellation {
    fn drop(&mut self) {
        if self.from.is_cancelled() {
            self.to.cancel();
        }
    }
}

thread_local! {
    /// Whether a handler is currently being polled for the first time on this thread.
    static IN_FIRST_POLL: Cell<bool> = const { Cell::new(false) };
}

/// Polls a job for the first time, without a task. Returns whether it has finished.
///
/// If a job is started by another job's first poll, it is not polled. Otherwise, shards that pass a message on to each
/// other would let the stack grow with each step.
fn poll_once(job: &mut (impl Future<Output = ()> + Unpin)) -> bool {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            IN_FIRST_POLL.set(false);
        }
    }
    if IN_FIRST_POLL.replace(true) {
        return false;
    }
    let _reset = Reset;
    job.now_or_never().is_some()
}

/// Takes a slot. Returns `None` if none is free by the deadline.
pub(super) async fn slot_by(slots: &Semaphore, deadline: Instant) -> Option<SemaphorePermit<'_>> {
    match slots.try_acquire() {
        Ok(slot) => Some(slot),
        Err(_) => timeout_at(deadline, slots.acquire()).await.ok()?.ok(),
    }
}

/// A message whose answer is known, or will be.
pub(super) struct StartedJob {
    arrival: Arc<Arrival>,
    deadline: Instant,
    _pass_cancellation: Option<PassCancellation>,
}

impl StartedJob {
    /// The answer, if the handler has finished.
    pub(super) fn answer_now(&self) -> Option<&Answer> {
        self.arrival.answer.get()
    }

    /// Waits for the answer until the message's deadline.
    pub(super) async fn answer(self) -> Answer {
        let answered = timeout_at(self.deadline, self.arrival.answer.wait()).await;
        answered.map_or(Err(Failure::Late), Clone::clone)
    }
}

impl Local {
    pub(super) fn new(
        plane: Plane,
        me: NodeId,
        boot: BootEpoch,
        handlers: Handlers,
        residents: Arc<dyn Residents>,
    ) -> Self {
        Self {
            plane,
            me,
            boot,
            handlers,
            residents,
            window: Mutex::default(),
            handler_slots: Mutex::default(),
            bytes: Arc::new(Semaphore::new(BYTES_MAX)),
            closed: AtomicBool::new(false),
        }
    }

    /// Reserves room for a message's data. Returns `None` if there is too much data already.
    pub(super) fn reserve(&self, data: Bytes) -> Option<ReservedData> {
        let bytes = u32::try_from(data.len()).ok()?;
        let room = Arc::clone(&self.bytes).try_acquire_many_owned(bytes).ok()?;
        Some(ReservedData { data, _room: Arc::new(room) })
    }

    /// Runs a message's handler, unless it is running or has run already, and waits for the answer. If the message has
    /// a single receiver, its handler starts in the caller's task. Otherwise, the handlers run in parallel.
    pub(super) async fn run(self: &Arc<Self>, job: Job, is_single: bool) -> Answer {
        self.start(job, is_single)?.answer().await
    }

    /// Starts a message's handler, or finds the message's earlier arrival.
    pub(super) fn start(
        self: &Arc<Self>,
        job: Job,
        is_single: bool,
    ) -> Result<StartedJob, Failure> {
        let deadline = job.deadline;
        let cancelled = job.call.cancelled.clone();
        let arrival = Arc::new(Arrival { answer: SetOnce::new(), cancelled });
        if let Some(earlier) = self.begin(&job, Arc::clone(&arrival))?
            && !is_planted(PlantedFault::RepeatedMessage)
        {
            let pass = PassCancellation { from: job.call.cancelled, to: earlier.cancelled.clone() };
            return Ok(StartedJob { arrival: earlier, deadline, _pass_cancellation: Some(pass) });
        }
        let this = Arc::clone(self);
        let own = Arc::clone(&arrival);
        let mut running = Box::pin(async move {
            let answer = this.run_handler(job, &own.cancelled).await;
            own.answer.set(answer).expect("a message has one handler");
        });
        // Most handlers finish at the first poll, and need no task.
        if !(is_single && poll_once(&mut running)) {
            tokio::spawn(running);
        }
        Ok(StartedJob { arrival, deadline, _pass_cancellation: None })
    }

    async fn run_handler(&self, job: Job, cancelled: &CancellationToken) -> Answer {
        let Job { call, address, data, deadline } = job;
        let key = (call.receiver, call.id);
        let withdraw = || {
            self.window().withdraw(key);
            Err(Failure::Moved)
        };

        // 1. Wait for a slot. In the meantime, the receiver may have moved, or the sender may have given up.
        let slots = self.handler_slots(call.receiver);
        let slot = slot_by(&slots, deadline).await;
        if slot.is_none() || cancelled.is_cancelled() || !self.is_here(&address) {
            return withdraw();
        }

        // 2. Run the handler. At the deadline, it is told that the sender no longer waits, but it may continue.
        let running = self.handlers.run(call, data.data);
        tokio::pin!(running);
        let answer = match timeout_at(deadline, &mut running).await {
            Ok(answer) => answer,
            Err(_) => {
                cancelled.cancel();
                running.await
            }
        };

        // 3. Keep the answer. A handler that reports a lack of room has not run, so the message may run if it is sent
        //    again.
        if matches!(answer, Err(Failure::Overloaded)) {
            return withdraw();
        }
        self.window().finish(key, answer.as_ref().map_or(0, Bytes::len));
        answer
    }

    /// Forgets a message, because its sender has the answer.
    pub(super) fn confirm(&self, key: Key) {
        self.window().forget(key);
    }

    /// Accepts no more messages, and waits until no handler is running.
    pub(super) async fn close(&self) {
        self.closed.store(true, Ordering::Release);
        while self.window().running() > 0 {
            sleep(CHECK_EVERY).await;
        }
    }

    /// Waits until every answer is confirmed or has expired.
    pub(super) async fn answered(&self) {
        while self.unconfirmed() > 0 {
            sleep(CHECK_EVERY).await;
        }
    }

    fn unconfirmed(&self) -> usize {
        let mut window = self.window();
        window.expire(Instant::now());
        window.unconfirmed()
    }

    /// The messages in the deduplication window.
    #[cfg(test)]
    pub(super) fn remembered(&self) -> usize {
        self.window().len()
    }

    /// Returns the message's earlier arrival, if there was one. Otherwise, the caller has to run the handler. All
    /// checks happen under one lock, because another copy of the message may arrive at the same time.
    fn begin(&self, job: &Job, arrival: Arc<Arrival>) -> Result<Option<Arc<Arrival>>, Failure> {
        let Job { call, address, deadline, .. } = job;
        let key = (call.receiver, call.id);
        let now = Instant::now();
        let mut window = self.window();
        window.expire(now);
        // This must be checked first. A message that has run here gets its answer here, even if the receiver has moved.
        if let Some(earlier) = window.find(key) {
            return Ok(Some(earlier));
        }
        let is_certain = |boot: BootEpoch| boot == self.boot && window.is_complete_for(*deadline);
        if address.earlier_boot.is_some_and(|boot| !is_certain(boot)) {
            return Err(Failure::Forgotten);
        }
        if *deadline <= now {
            return Err(Failure::Late);
        }
        if !self.handlers.has(&call.event) {
            return Err(Failure::NoHandler);
        }
        if !self.is_here(address) {
            return Err(Failure::Moved);
        }
        if !window.begin(key, arrival, *deadline) {
            return Err(Failure::Overloaded);
        }
        if self.plane != Plane::Guilds {
            traffic::received();
        }
        Ok(None)
    }

    /// Whether this node runs the receiver, in the epoch that the sender knows.
    fn is_here(&self, address: &Address) -> bool {
        let here = match address.receiver {
            Receiver::Shard(shard) => self.residents.runs(shard).map(ReceiverEpoch::Shard),
            Receiver::Node(node) => (node == self.me).then_some(ReceiverEpoch::Node(self.boot)),
        };
        here == Some(address.epoch) && !self.closed.load(Ordering::Acquire)
    }

    fn handler_slots(&self, receiver: Receiver) -> Arc<Semaphore> {
        let mut slots = self.handler_slots.lock().unpoisoned();
        let slots = slots.entry(receiver);
        Arc::clone(slots.or_insert_with(|| Arc::new(Semaphore::new(self.plane.handlers_max()))))
    }

    fn window(&self) -> MutexGuard<'_, DeduplicationWindow<Arc<Arrival>>> {
        self.window.lock().unpoisoned()
    }
}
