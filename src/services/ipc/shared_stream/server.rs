//! The server side of a shared stream, which runs the requests.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::FutureExt as _;
use tokio::{
    runtime::Handle,
    sync::Notify,
    task::{
        coop::{consume_budget, has_budget_remaining},
        yield_now,
    },
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    FRAME_WITHIN, WRITE_WITHIN,
    wire::{self, CallerFrame, ReceiverFrame, SharedRequest},
};
use crate::ipc::{
    client::TIMEOUT_MAX,
    deduplication::Key,
    handlers::{Answer, Call},
    local::{Job, Local},
    message::{MessageKind, Sender},
    wire::{Address, Failure, Json},
};
use apolo_base::log::{debug, warn};
use apolo_base::model::Unpoisoned as _;
use apolo_consensus::transport::{FrameBatch, Peer, Protocol, Stream, StreamError, Transport};

/// Answers are sent once they have this many bytes, even if more requests have arrived. Their callers can then go on.
const BATCH_BYTES: usize = 64 * 1024;

/// The state that the requests of a stream share.
struct Answering {
    local: Arc<Local>,
    peer: Peer,
    /// Requests without an answer, or whose answer is not confirmed.
    open: Mutex<HashMap<u64, (Key, CancellationToken)>>,
    batch: Mutex<FrameBatch>,
    /// Signalled when a task has added an answer to the batch.
    answered: Notify,
}

/// Serves other nodes' shared streams. Handlers run on the caller's runtime, because the transport's threads must stay
/// free.
pub(in crate::ipc) fn serve(transport: &Transport, local: &Arc<Local>) {
    let local = Arc::clone(local);
    let here = Handle::current();
    transport.register(
        local.plane.shared_protocol(),
        move |peer: Peer, _: Protocol, stream: Stream| {
            let local = Arc::clone(&local);
            let served = here.spawn(async move {
                let open = Mutex::default();
                let batch = Mutex::default();
                let answered = Notify::new();
                let answering = Arc::new(Answering { local, peer, open, batch, answered });
                answering.run(stream).await;
            });
            async move {
                if let Err(error) = AbortOnDropHandle::new(served).await {
                    debug!(%error, "a shared stream was interrupted");
                }
            }
        },
    );
}

impl Answering {
    async fn run(self: Arc<Self>, stream: Stream) {
        let ended = self.exchange(stream).await;
        // The handlers continue. If the connection was lost, the sender asks for their answers again.
        debug!(node = %self.peer.node, ?ended, "a shared stream has ended");
    }

    async fn exchange(self: &Arc<Self>, mut stream: Stream) -> Result<(), StreamError> {
        stream.receiver.read_ahead();
        loop {
            // 1. Wait for a frame, or for the answer of a handler that had to wait.
            let mut arrived = tokio::select! {
                biased;
                frame = stream.receive(FRAME_WITHIN) => Some(frame),
                () = self.answered.notified() => {
                    // Gives other answers that are ready a chance to join this batch.
                    yield_now().await;
                    None
                }
            };

            // 2. Take the frames that have arrived, until their answers fill a batch.
            while let Some(frame) = arrived.take() {
                let Some(frame) = frame? else { return Ok(()) };
                self.take(&frame)?;
                consume_budget().await;
                if has_budget_remaining() && self.batch().bytes() < BATCH_BYTES {
                    arrived = stream.receive(FRAME_WITHIN).now_or_never();
                }
            }

            // 3. Send the answers. No requests are taken meanwhile, so answers can't pile up for a node that does not
            //    read them.
            let batch = std::mem::take(&mut *self.batch());
            if batch.bytes() > 0 {
                stream.sender.send_batch(batch, WRITE_WITHIN).await?;
            }
            if !has_budget_remaining() {
                yield_now().await;
            }
        }
    }

    fn take(self: &Arc<Self>, frame: &[u8]) -> Result<(), StreamError> {
        match wire::decode(frame) {
            Ok(CallerFrame::Request(request)) => self.begin(&request),
            Ok(CallerFrame::Cancel { number }) => {
                if let Some((_, cancelled)) = self.open().remove(&number) {
                    cancelled.cancel();
                }
            }
            Ok(CallerFrame::Confirm { numbers }) => {
                let mut open = self.open();
                let confirmed = numbers.iter().filter_map(|number| open.remove(number));
                confirmed.for_each(|(key, _)| self.local.confirm(key));
            }
            Err(error) => {
                warn!(node = %self.peer.node, %error, "received an unreadable message");
                return Err(StreamError::Truncated);
            }
        }
        Ok(())
    }

    /// Starts a request's handler. The reader never waits for it.
    fn begin(self: &Arc<Self>, request: &SharedRequest<'_>) {
        let number = request.number;
        let Json(json) = request.data;
        // Copied, because a handler may keep its data for long, and the frame's buffer also holds other requests.
        let Some(data) = self.local.reserve(Bytes::copy_from_slice(json)) else {
            return self.reply(&ReceiverFrame::Busy { number });
        };
        let cancelled = CancellationToken::new();
        self.open().insert(number, ((request.receiver, request.id), cancelled.clone()));
        let call = Call {
            id: request.id,
            kind: MessageKind::Request,
            event: request.event.into(),
            sender: Sender { node: self.peer.node, shard: request.sender },
            receiver: request.receiver,
            sent_at: request.sent_at,
            cancelled,
        };
        let address =
            Address { receiver: request.receiver, epoch: request.epoch, earlier_boot: None };
        let left = Duration::from_millis(request.left_ms.into()).min(TIMEOUT_MAX);
        let job = Job { call, address, data, deadline: Instant::now() + left };
        let started = match self.local.start(job, true) {
            Ok(started) => started,
            Err(failure) => return self.answer(number, &Err(failure)),
        };
        if let Some(answer) = started.answer_now() {
            return self.answer(number, answer);
        }
        let this = Arc::clone(self);
        tokio::spawn(async move {
            this.answer(number, &started.answer().await);
            this.answered.notify_one();
        });
    }

    fn answer(&self, number: u64, answer: &Answer) {
        if matches!(answer, Err(Failure::Moved | Failure::Overloaded)) {
            // The handler has not run, so there is nothing to confirm.
            self.open().remove(&number);
        }
        let answer = answer.as_ref().map(|json| Json(json)).map_err(Clone::clone);
        self.reply(&ReceiverFrame::Answered { number, answer });
    }

    fn reply(&self, frame: &ReceiverFrame<'_>) {
        wire::push(&mut self.batch(), frame);
    }

    fn open(&self) -> MutexGuard<'_, HashMap<u64, (Key, CancellationToken)>> {
        self.open.lock().unpoisoned()
    }

    fn batch(&self) -> MutexGuard<'_, FrameBatch> {
        self.batch.lock().unpoisoned()
    }
}
