//! One attempt to deliver a message: to a handler on this node, or to another node over a stream.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{ClientState, progress::Outcome};
use crate::ipc::{
    error::IpcError,
    handlers::Call,
    local::{Job, Local, slot_by},
    message::{MessageId, MessageKind, Receiver, Sender},
    plane::Plane,
    route::{Location, ReceiverEpoch},
    shared_stream::{REQUEST_MAX, Reply, SharedRequest},
    wire::{self, Address, Failure, Json, ReplyFrame, RequestFrame},
};
use apolo_base::model::{NodeId, UnixMillis};
use apolo_consensus::transport::{StreamError, StreamRefused, Transport};

/// How long a stream to a node may take to open. After that, the receiver is looked up again, because it may have
/// moved.
const OPEN_WITHIN: Duration = Duration::from_secs(2);

/// A message without its receivers.
#[derive(Clone)]
pub(super) struct Header {
    pub(super) plane: Plane,
    pub(super) id: MessageId,
    pub(super) kind: MessageKind,
    pub(super) event: Arc<str>,
    pub(super) sender: Sender,
    pub(super) sent_at: UnixMillis,
    pub(super) deadline: Instant,
    pub(super) data: Bytes,
}

impl Header {
    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    fn request(&self, receivers: Vec<Address>) -> RequestFrame<'_> {
        RequestFrame {
            id: self.id,
            kind: self.kind,
            event: &self.event,
            sender: self.sender.shard,
            sent_at: self.sent_at,
            left_ms: u32::try_from(self.time_left().as_millis()).unwrap_or(u32::MAX),
            receivers,
            data: Json(&self.data),
        }
    }

    /// The message for one receiver, in the form for a shared stream.
    fn shared_request(&self, receiver: Receiver, epoch: ReceiverEpoch) -> SharedRequest<'_> {
        SharedRequest {
            number: 0,
            id: self.id,
            receiver,
            epoch,
            sender: self.sender.shard,
            sent_at: self.sent_at,
            left_ms: u32::try_from(self.time_left().as_millis()).unwrap_or(u32::MAX),
            event: &self.event,
            data: Json(&self.data),
        }
    }

    pub(super) fn outcome(&self, answer: Result<Bytes, Failure>) -> Outcome {
        match answer {
            Ok(bytes) => Outcome::Finished(Ok(bytes)),
            // The sender does not wait for a broadcast, so it can be tried again until its deadline.
            Err(Failure::Overloaded) if self.kind == MessageKind::Broadcast => Outcome::Busy,
            Err(failure) => match failure.into_error(&self.event) {
                Some(error) => Outcome::Finished(Err(error)),
                None => Outcome::Moved,
            },
        }
    }
}

/// Runs the message's handler on this node. `is_single` says that the message has no other receiver.
pub(super) async fn run_here(
    local: &Arc<Local>,
    header: &Header,
    address: Address,
    is_single: bool,
) -> Outcome {
    let cancelled = CancellationToken::new();
    let call = Call {
        id: header.id,
        kind: header.kind,
        event: Arc::clone(&header.event),
        sender: header.sender,
        receiver: address.receiver,
        sent_at: header.sent_at,
        cancelled: cancelled.clone(),
    };
    let _cancels = cancelled.drop_guard();
    let Some(data) = local.reserve(header.data.clone()) else {
        return header.outcome(Err(Failure::Overloaded));
    };
    let job = Job { call, address, data, deadline: header.deadline };
    let answer = local.run(job, is_single).await;
    local.confirm((address.receiver, header.id));
    header.outcome(answer)
}

/// Sends the message to receivers on another node, and reports one outcome for each of them.
pub(super) async fn send_to_node(
    transport: Option<&Transport>,
    node: NodeId,
    header: &Header,
    addresses: Vec<Address>,
    outcomes: &mpsc::Sender<(Receiver, Outcome)>,
) {
    let mut open: BTreeSet<_> = addresses.iter().map(|address| address.receiver).collect();
    let arrived = match transport {
        Some(transport) => exchange(transport, node, header, addresses, &mut open, outcomes).await,
        None => Arrived::No,
    };
    for receiver in open {
        let outcome = match arrived {
            Arrived::No => Outcome::Unsent,
            Arrived::Perhaps => Outcome::InDoubt,
        };
        let _ = outcomes.send((receiver, outcome)).await;
    }
}

/// Whether the message has arrived for the receivers that did not answer.
#[derive(Clone, Copy)]
enum Arrived {
    No,
    Perhaps,
}

/// Sends one request frame, and reports each reply as it arrives. `open` keeps the receivers without a reply.
async fn exchange(
    transport: &Transport,
    node: NodeId,
    header: &Header,
    addresses: Vec<Address>,
    open: &mut BTreeSet<Receiver>,
    outcomes: &mpsc::Sender<(Receiver, Outcome)>,
) -> Arrived {
    // 1. Open a stream. If that fails, nothing was sent.
    let opened =
        transport.open(node, header.plane.protocol(), header.time_left().min(OPEN_WITHIN)).await;
    let Ok(mut stream) = opened else {
        return Arrived::No;
    };

    // 2. Send the request. The other node ignores one that is incomplete.
    let request = wire::encode(&header.request(addresses));
    if stream.send(&request, header.time_left()).await.is_err() {
        return Arrived::No;
    }

    // 3. Read the replies, which may come in any order.
    let arrived = loop {
        match stream.receive(header.time_left()).await {
            Ok(Some(frame)) => {
                let Ok(ReplyFrame { receiver, answer }) = wire::decode(&frame) else {
                    break Arrived::Perhaps;
                };
                if !open.remove(&receiver) {
                    break Arrived::Perhaps;
                }
                let is_last = open.is_empty();
                if is_last {
                    // Confirms all replies, so that the other node can forget them. This must happen before the report,
                    // because the caller may then drop this future.
                    stream.finish();
                }
                let outcome = header.outcome(answer.map(|Json(json)| frame.slice_ref(json)));
                let _ = outcomes.send((receiver, outcome)).await;
                if is_last {
                    return Arrived::Perhaps;
                }
            }
            Ok(None) => break Arrived::Perhaps,
            Err(error) => break has_arrived(&error),
        }
    };

    // 4. Some replies are missing. Simply dropping the stream would cancel the handlers, but the message will be sent
    //    again.
    stream.refuse(StreamRefused::Late);
    arrived
}

/// A node that refuses a stream at its start, or can't read the request, has run no handler.
const fn has_arrived(error: &StreamError) -> Arrived {
    match error {
        StreamError::Refused(
            StreamRefused::Busy
            | StreamRefused::NotServed
            | StreamRefused::NotAllowed
            | StreamRefused::Failed,
        ) => Arrived::No,
        StreamError::Refused(_)
        | StreamError::Ended(_)
        | StreamError::TooLarge { .. }
        | StreamError::Truncated
        | StreamError::Late => Arrived::Perhaps,
    }
}

impl ClientState {
    /// Sends the message to the receiver's node. Returns `None` if that is impossible without a stream of its own.
    pub(super) async fn first_attempt(
        &self,
        header: &Header,
        receiver: Receiver,
        to: Location,
    ) -> Option<Outcome> {
        let late = |may_have_run| Outcome::Finished(Err(IpcError::TimedOut { may_have_run }));
        let is_here = to.node == self.local.me;
        if !is_here && header.data.len() + header.event.len() > REQUEST_MAX {
            return None;
        }
        let slots = self.slots.shared(receiver);
        let Some(_slot) = slot_by(&slots, header.deadline).await else { return Some(late(false)) };
        if is_here {
            let address = Address { receiver, epoch: to.epoch, earlier_boot: None };
            let running = timeout_at(header.deadline, run_here(&self.local, header, address, true));
            let ran = Box::pin(self.closed.run_until_cancelled(running)).await;
            return Some(ran.and_then(Result::ok).unwrap_or_else(|| late(true)));
        }
        let stream = self.streams.to(to.node, receiver, || self.transport().clone())?;
        let request = header.shared_request(receiver, to.epoch);
        Some(match stream.request(request, header.deadline).await? {
            Reply::Answered(answer) => header.outcome(answer),
            Reply::Busy => Outcome::Busy,
            Reply::Unsent => Outcome::Unsent,
            Reply::InDoubt if self.closed.is_cancelled() => late(true),
            Reply::InDoubt => Outcome::InDoubt,
        })
    }
}
