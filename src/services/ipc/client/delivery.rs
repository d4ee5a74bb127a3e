//! Delivers one message to all its receivers, until each has answered or the deadline has passed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    future::{BoxFuture, FutureExt as _},
    stream::{FuturesUnordered, StreamExt as _},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    Receivers,
    attempt::{Header, run_here, send_to_node},
    progress::{DeliveryProgress, Outcome, Results, Slot},
    slots::ReceiverSlots,
};
use crate::ipc::{
    error::IpcError,
    local::Local,
    message::{MessageKind, Receiver},
    route::Location,
    wire::{Address, RECEIVERS_MAX},
};
use apolo_base::model::{NodeId, ShardTotal};
use apolo_consensus::state::State;
use apolo_consensus::transport::Transport;

/// The pause after the first attempt that did not reach its receiver. It doubles up to [`RETRY_MAX`]. So a thousand
/// waiting messages cost little, and a receiver that has moved is found within twice the time that its move took.
const RETRY_MIN: Duration = Duration::from_millis(5);

/// The longest pause between two attempts.
const RETRY_MAX: Duration = Duration::from_millis(160);

/// How long this node may be without a quorum before unreachable receivers count as lost. An election takes a second or
/// two.
const NO_QUORUM_MAX: Duration = Duration::from_secs(5);

/// How many outcomes may wait to be handled. Further ones wait in their streams.
const OUTCOMES_MAX: usize = 256;

const UNKEPT: &str = "its answer was dropped, because too many answers wait for other receivers";

pub(super) struct Delivery {
    header: Header,
    local: Arc<Local>,
    states: watch::Receiver<Arc<State>>,
    transport: Option<Transport>,
    progress: DeliveryProgress,
    /// The slots that limit the messages in progress to each receiver.
    receiver_slots: Arc<ReceiverSlots>,
    /// The slots that this message is queued for.
    queued: FuturesUnordered<BoxFuture<'static, (Receiver, Option<Slot>)>>,
    /// The attempts in progress. A single attempt is part of this future and has no task, so that its answer wakes the
    /// caller directly.
    attempts: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Cancelled when the node stops.
    closed: CancellationToken,
    without_quorum_since: Option<Instant>,
    /// The room that its answers take up, if they wait for those of other receivers.
    gathered: Option<OwnedSemaphorePermit>,
}

impl Delivery {
    pub(super) fn new(
        header: Header,
        local: Arc<Local>,
        states: watch::Receiver<Arc<State>>,
        transport: Option<Transport>,
        receiver_slots: Arc<ReceiverSlots>,
        closed: CancellationToken,
    ) -> Self {
        let mut progress =
            DeliveryProgress::new(header.plane, local.handlers.is_idempotent(&header.event));
        if header.kind == MessageKind::Broadcast {
            progress.ask_lost_nodes();
        }
        Self {
            progress,
            header,
            local,
            states,
            transport,
            receiver_slots,
            queued: FuturesUnordered::new(),
            attempts: FuturesUnordered::new(),
            closed,
            without_quorum_since: None,
            gathered: None,
        }
    }

    /// Sends the message to no shard of another total.
    pub(super) const fn keep_to(mut self, total: Option<ShardTotal>) -> Self {
        self.progress.keep_to(total);
        self
    }

    /// Keeps answers only while `room` has a permit for each of their bytes.
    pub(super) fn gather_in(mut self, room: &Arc<Semaphore>) -> Self {
        self.gathered = Arc::clone(room).try_acquire_many_owned(0).ok();
        self
    }

    /// Waits for a slot at the only receiver of a message. `earlier` is where the message may already have arrived.
    ///
    /// # Errors
    ///
    /// [`IpcError::TimedOut`].
    pub(super) async fn wait_for_slot(
        &mut self,
        receiver: Receiver,
        earlier: Option<Location>,
    ) -> Result<(), IpcError> {
        let slots = self.receiver_slots.of(receiver).single;
        let slot = timeout_at(self.header.deadline, slots.acquire_owned()).await;
        let slot = slot.map_err(|_| IpcError::TimedOut { may_have_run: earlier.is_some() })?;
        self.progress.add([receiver].into());
        if let Ok(slot) = slot {
            self.progress.grant(receiver, slot);
        }
        if let Some(earlier) = earlier {
            self.progress.doubt(receiver, earlier);
        }
        Ok(())
    }

    /// Delivers the message to all `receivers`. Dropping the future cancels the attempts in progress.
    pub(super) async fn run(mut self, receivers: Receivers) -> Results {
        self.progress.add(receivers);
        let (report, mut outcomes) = mpsc::channel(OUTCOMES_MAX);
        let mut next_look = Instant::now();
        let mut pause = RETRY_MIN;
        let mut needs_retry = false;
        loop {
            // 1. Send the message to the receivers that can be reached now.
            let now = Instant::now();
            if now >= next_look {
                next_look = now + pause;
                pause = RETRY_MAX.min(2 * pause);
                self.send_what_waits(&report);
                needs_retry = self.progress.needs_retry();
            }
            if self.progress.is_finished() {
                return self.progress.finish();
            }

            // 2. Wait for an outcome, a slot, the time of the next attempt, or the end.
            tokio::select! {
                Some(slot) = self.queued.next() => {
                    self.take_slots(slot);
                    next_look = Instant::now();
                }
                Some((receiver, outcome)) = outcomes.recv() => {
                    let outcome = match outcome {
                        Outcome::Finished(Ok(answer)) => Outcome::Finished(self.keep(answer)),
                        other => other,
                    };
                    needs_retry |= self.progress.apply_attempt(&self.states.borrow(), receiver, outcome);
                }
                Some(()) = self.attempts.next() => {}
                () = self.closed.cancelled() => return self.progress.finish(),
                () = sleep_until(self.header.deadline) => return self.progress.finish(),
                () = sleep_until(next_look), if needs_retry => {}
            }
        }
    }

    /// What is kept of an answer until all receivers have answered.
    fn keep(&mut self, answer: Bytes) -> Result<Bytes, IpcError> {
        if self.header.kind == MessageKind::Broadcast {
            return Ok(Bytes::new());
        }
        if let Some(gathered) = &mut self.gathered {
            let more = Arc::clone(gathered.semaphore()).try_acquire_many_owned(answer.len() as u32);
            gathered.merge(more.map_err(|_| IpcError::HandlerFailed { message: UNKEPT.into() })?);
        }
        Ok(answer)
    }

    /// Starts all attempts that can be made now, with one request frame for each node.
    fn send_what_waits(&mut self, report: &mpsc::Sender<(Receiver, Outcome)>) {
        // No caller waits for a broadcast, so it waits for a quorum until its deadline.
        if self.header.kind != MessageKind::Broadcast && self.is_without_quorum() {
            self.progress.give_up_unreached();
        }
        let state = Arc::clone(&self.states.borrow());
        let receiver_slots = &self.receiver_slots;
        let queued = &self.queued;
        let attempts = self.progress.next_attempts(&state, |receiver| {
            let slots = receiver_slots.of(receiver).many;
            let slot = Arc::clone(&slots).try_acquire_owned().ok();
            if slot.is_none() {
                // A slow receiver does not hold up the others.
                let slot = slots.acquire_owned();
                queued.push(slot.map(move |slot| (receiver, slot.ok())).boxed());
            }
            slot
        });
        let is_single = attempts.len() == 1;
        for (node, addresses) in attempts {
            if node == self.local.me {
                self.send_here(addresses, report, is_single);
            } else {
                self.send_there(node, &addresses, report, is_single);
            }
        }
    }

    fn send_here(
        &self,
        addresses: Vec<Address>,
        report: &mpsc::Sender<(Receiver, Outcome)>,
        is_single: bool,
    ) {
        let is_single = is_single && addresses.len() == 1;
        for address in addresses {
            let local = Arc::clone(&self.local);
            let header = self.header.clone();
            let report = report.clone();
            let attempt = async move {
                let outcome = run_here(&local, &header, address, is_single).await;
                let _ = report.send((address.receiver, outcome)).await;
            };
            self.begin(attempt, is_single);
        }
    }

    fn send_there(
        &self,
        node: NodeId,
        addresses: &[Address],
        report: &mpsc::Sender<(Receiver, Outcome)>,
        is_single: bool,
    ) {
        for addresses in addresses.chunks(RECEIVERS_MAX) {
            let transport = self.transport.clone();
            let header = self.header.clone();
            let addresses = addresses.to_vec();
            let report = report.clone();
            let attempt = async move {
                send_to_node(transport.as_ref(), node, &header, addresses, &report).await;
            };
            self.begin(attempt, is_single);
        }
    }

    /// Starts an attempt. A single one runs as part of this future. Several get a task each, so that they run in
    /// parallel.
    fn begin(&self, attempt: impl Future<Output = ()> + Send + 'static, is_single: bool) {
        self.attempts.push(match is_single {
            true => attempt.boxed(),
            false => AbortOnDropHandle::new(tokio::spawn(attempt)).map(drop).boxed(),
        });
    }

    /// Takes a slot, and all others that are free by now, so that receivers on the same node share a request frame.
    fn take_slots(&mut self, first: (Receiver, Option<Slot>)) {
        let mut next = Some(first);
        while let Some((receiver, slot)) = next {
            if let Some(slot) = slot {
                self.progress.grant(receiver, slot);
            }
            next = self.queued.next().now_or_never().flatten();
        }
    }

    /// Whether this node has been without a quorum for too long to wait for unreachable receivers.
    fn is_without_quorum(&mut self) -> bool {
        if self.local.residents.has_quorum() {
            self.without_quorum_since = None;
            return false;
        }
        self.without_quorum_since.get_or_insert_with(Instant::now).elapsed() >= NO_QUORUM_MAX
    }
}
