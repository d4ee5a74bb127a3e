//! The client side of a shared stream, which sends requests.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    runtime::Handle,
    sync::{Notify, oneshot},
    task::{JoinSet, yield_now},
    time::{Instant, sleep, timeout_at},
};

use super::{
    FRAME_WITHIN, WRITE_WITHIN,
    wire::{self, CallerFrame, ReceiverFrame, SharedRequest},
};
use crate::ipc::{
    message::Receiver,
    wire::{Failure, Json},
};
use apolo_base::log::debug;
use apolo_base::model::{BootEpoch, NodeId, Unpoisoned as _};
use apolo_consensus::transport::{
    FrameBatch, Protocol, Stream, StreamError, StreamReceiver, StreamRefused, StreamSender,
    Transport,
};

/// The number of shared streams to one node. Each receiver always uses the same one. With several streams, a lost
/// packet delays only some of the requests. With more than two, batches get small, and each costs a packet.
const STREAMS: usize = 2;

/// How long a stream may take to open.
const OPEN_WITHIN: Duration = Duration::from_secs(2);

/// How long an answer may stay unconfirmed if no request is sent that could carry the confirmation.
const CONFIRM_WITHIN: Duration = Duration::from_millis(20);

/// The result of a request.
#[derive(Debug)]
pub(in crate::ipc) enum Reply {
    Answered(Result<Bytes, Failure>),
    /// The node has no room for it at the moment.
    Busy,
    /// The request has not left this node.
    Unsent,
    /// The request may have arrived.
    InDoubt,
}

/// This node's streams to others.
#[derive(Debug)]
pub(in crate::ipc) struct SharedStreams {
    protocol: Protocol,
    open: Mutex<OpenStreams>,
    /// Runs the drivers. A caller's own runtime might stand still while other callers wait.
    runtime: Option<Handle>,
}

#[derive(Debug, Default)]
struct OpenStreams {
    by_place: BTreeMap<(NodeId, usize), OpenStream>,
    /// Includes the drivers of replaced streams that still wait for their last answers.
    drivers: JoinSet<()>,
}

#[derive(Debug)]
struct OpenStream {
    stream: Arc<SharedStream>,
    /// The start of the node that the stream leads to.
    boot: BootEpoch,
}

/// Closes a stream when its driver ends, which also ends the waiting requests.
struct CloseOnDrop(Arc<SharedStream>);

/// One stream, from the callers' side.
#[derive(Debug, Default)]
pub(in crate::ipc) struct SharedStream {
    state: Mutex<StreamState>,
    /// Signalled when there is something to write.
    wake: Notify,
    /// Signalled when [`StreamState::due`] has become earlier.
    due_sooner: Notify,
}

#[derive(Debug, Default)]
struct StreamState {
    /// The number of the last request.
    last: u64,
    /// Requests up to this number may have left this node.
    sent: u64,
    waiting: BTreeMap<u64, WaitingCaller>,
    /// When to look for late requests and unconfirmed answers. One timer serves all requests.
    due: Option<Instant>,
    batch: FrameBatch,
    /// Answers that have arrived, but are not confirmed yet. The other node keeps them until then.
    unconfirmed: Vec<u64>,
    /// Whether it accepts no more requests.
    is_closed: bool,
    /// Whether the node does not support these streams.
    is_refused: bool,
}

#[derive(Debug)]
struct WaitingCaller {
    replied: oneshot::Sender<Reply>,
    deadline: Instant,
}

/// Cancels a request when its caller is dropped.
struct CancelOnDrop<'a> {
    stream: &'a SharedStream,
    number: u64,
}

impl SharedStreams {
    pub(in crate::ipc) fn on_this_runtime(protocol: Protocol) -> Self {
        Self { protocol, open: Mutex::default(), runtime: Handle::try_current().ok() }
    }

    /// Returns the stream for a receiver on another node, and opens it if necessary. Returns `None` if that node is not
    /// connected, or if it runs an older version of apolo that does not support these streams.
    pub(in crate::ipc) fn to(
        &self,
        node: NodeId,
        receiver: Receiver,
        transport: impl FnOnce() -> Option<Transport>,
    ) -> Option<Arc<SharedStream>> {
        let place = match receiver {
            Receiver::Shard(shard) => shard.0 as usize % STREAMS,
            Receiver::Node(_) => 0,
        };
        let OpenStreams { by_place, drivers } = &mut *self.lock();
        let known = by_place.get(&(node, place));
        if let Some(open) = known.filter(|open| !open.stream.state().is_closed) {
            return Some(Arc::clone(&open.stream));
        }
        let transport = transport()?;
        let boot = transport.watch(node)?.borrow().as_ref()?.boot;
        if known.is_some_and(|open| open.boot == boot && open.stream.state().is_refused) {
            return None;
        }
        let stream = Arc::new(SharedStream::default());
        while drivers.try_join_next().is_some() {}
        let closes = CloseOnDrop(Arc::clone(&stream));
        let protocol = self.protocol;
        let _runtime = self.runtime.as_ref().map(Handle::enter);
        drivers.spawn(async move {
            tokio::select! {
                () = closes.0.run(transport, node, protocol) => {}
                () = closes.0.keep_time() => {}
            }
        });
        by_place.insert((node, place), OpenStream { stream: Arc::clone(&stream), boot });
        Some(stream)
    }

    /// Closes all streams.
    pub(in crate::ipc) fn close(&self) {
        drop(std::mem::take(&mut *self.lock()));
    }

    fn lock(&self) -> MutexGuard<'_, OpenStreams> {
        self.open.lock().unpoisoned()
    }
}

impl SharedStream {
    /// Sends a request, and waits for the reply until the deadline. Returns `None` if the stream has just closed.
    pub(in crate::ipc) async fn request(
        &self,
        request: SharedRequest<'_>,
        deadline: Instant,
    ) -> Option<Reply> {
        let (number, reply) = self.begin(request, deadline)?;
        let cancel = CancelOnDrop { stream: self, number };
        let reply = reply.await.unwrap_or(Reply::InDoubt);
        std::mem::forget(cancel);
        Some(reply)
    }

    /// Adds a request to the next batch. Returns `None` if the stream has just closed.
    fn begin(
        &self,
        mut request: SharedRequest<'_>,
        deadline: Instant,
    ) -> Option<(u64, oneshot::Receiver<Reply>)> {
        let (replied, reply) = oneshot::channel();
        let mut state = self.state();
        if state.is_closed {
            return None;
        }
        state.last += 1;
        let number = state.last;
        request.number = number;
        wire::push(&mut state.batch, &CallerFrame::Request(request));
        state.waiting.insert(number, WaitingCaller { replied, deadline });
        self.look_by(&mut state, deadline);
        drop(state);
        self.wake.notify_one();
        Some((number, reply))
    }

    /// Opens the stream, and reads and writes until it ends.
    async fn run(&self, transport: Transport, node: NodeId, protocol: Protocol) {
        let opened = transport.open(node, protocol, OPEN_WITHIN).await;
        drop(transport);
        match opened {
            Ok(Stream { sender, mut receiver, retired }) => {
                receiver.read_ahead();
                let written = async {
                    tokio::select! {
                        written = self.write(sender) => written,
                        () = async { retired.cancelled().await; self.retire().await } => Ok(()),
                    }
                };
                let ended = tokio::select! {
                    written = written => written,
                    read = self.read(receiver) => read,
                };
                debug!(%node, ?ended, "a shared stream has ended");
                self.note_refusal(&ended);
            }
            Err(error) => debug!(%node, %error, "could not open a shared stream"),
        }
    }

    /// Writes batches until the stream ends.
    async fn write(&self, mut sender: StreamSender) -> Result<(), StreamError> {
        loop {
            self.wake.notified().await;
            if self.state().has_many_callers() {
                // Gives other callers that are ready a chance to join this batch.
                yield_now().await;
            }
            let batch = self.state().take_batch();
            if batch.bytes() > 0 {
                sender.send_batch(batch, WRITE_WITHIN).await?;
            }
        }
    }

    async fn read(&self, mut receiver: StreamReceiver) -> Result<(), StreamError> {
        while let Some(frame) = receiver.receive(FRAME_WITHIN).await? {
            let Ok(read) = wire::decode(&frame) else { return Err(StreamError::Truncated) };
            let (number, reply) = match read {
                ReceiverFrame::Answered { number, answer } => {
                    (number, Reply::Answered(answer.map(|Json(json)| frame.slice_ref(json))))
                }
                ReceiverFrame::Busy { number } => (number, Reply::Busy),
            };
            let mut state = self.state();
            // A cancelled request has no caller any more.
            if let Some(waiting) = state.waiting.remove(&number) {
                if state.unconfirmed.is_empty() {
                    self.look_by(&mut state, Instant::now() + CONFIRM_WITHIN);
                }
                state.unconfirmed.push(number);
                drop(state);
                let _ = waiting.replied.send(reply);
            }
        }
        Ok(())
    }

    /// Ends late requests, and lets the writer confirm answers that no request has followed. Never returns.
    async fn keep_time(&self) {
        loop {
            let due = self.state().due;
            let sooner = self.due_sooner.notified();
            let Some(due) = due else {
                sooner.await;
                continue;
            };
            if timeout_at(due, sooner).await.is_err() {
                self.state().expire(Instant::now());
                self.wake.notify_one();
            }
        }
    }

    /// Makes [`keep_time`](Self::keep_time) look at the stream no later than `at`.
    fn look_by(&self, state: &mut StreamState, at: Instant) {
        if state.due.is_none_or(|due| at < due) {
            state.due = Some(at);
            self.due_sooner.notify_one();
        }
    }

    /// Accepts no more requests, and waits for the missing answers.
    async fn retire(&self) {
        self.state().is_closed = true;
        while !self.state().waiting.is_empty() {
            sleep(CONFIRM_WITHIN).await;
        }
        // The last answers are confirmed within this time.
        sleep(2 * CONFIRM_WITHIN).await;
    }

    /// Notes whether the node has refused the stream. If so, it has not read any request.
    fn note_refusal(&self, ended: &Result<(), StreamError>) {
        let Err(StreamError::Refused(why)) = ended else { return };
        let is_unknown = matches!(why, StreamRefused::NotServed | StreamRefused::NotAllowed);
        if is_unknown || *why == StreamRefused::Busy {
            let mut state = self.state();
            state.is_refused = is_unknown;
            state.sent = 0;
        }
    }

    fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        let sent = state.sent;
        for (number, waiting) in std::mem::take(&mut state.waiting) {
            let _ =
                waiting.replied.send(if number <= sent { Reply::InDoubt } else { Reply::Unsent });
        }
    }

    fn state(&self) -> MutexGuard<'_, StreamState> {
        self.state.lock().unpoisoned()
    }
}

impl StreamState {
    /// Whether more than one caller is waiting, or has just been answered.
    fn has_many_callers(&self) -> bool {
        self.waiting.len() > 1 || self.unconfirmed.len() > 1
    }

    /// Ends and cancels the requests whose deadline has passed.
    fn expire(&mut self, now: Instant) {
        for (number, late) in self.waiting.extract_if(.., |_, waiting| waiting.deadline <= now) {
            wire::push(&mut self.batch, &CallerFrame::Cancel { number });
            let _ = late.replied.send(Reply::Answered(Err(Failure::Late)));
        }
        self.due = self.waiting.values().map(|waiting| waiting.deadline).min();
    }

    fn take_batch(&mut self) -> FrameBatch {
        self.sent = self.last;
        if !self.unconfirmed.is_empty() {
            let numbers = std::mem::take(&mut self.unconfirmed);
            wire::push(&mut self.batch, &CallerFrame::Confirm { numbers });
        }
        std::mem::take(&mut self.batch)
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let mut state = self.stream.state();
        if state.waiting.remove(&self.number).is_some() {
            wire::push(&mut state.batch, &CallerFrame::Cancel { number: self.number });
            drop(state);
            self.stream.wake.notify_one();
        }
    }
}
