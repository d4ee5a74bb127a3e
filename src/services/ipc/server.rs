//! Receives messages from other nodes, runs them, and sends the replies.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::{runtime::Handle, time::Instant};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    client::TIMEOUT_MAX,
    handlers::Call,
    local::{Job, Local},
    message::Sender,
    wire::{self, Failure, Json, ReplyFrame, RequestFrame},
};
use apolo_base::log::{debug, warn};
use apolo_consensus::transport::{Peer, Protocol, Stream, StreamError, StreamRefused, Transport};

/// How long a request frame may take to arrive once its stream is open.
const REQUEST_WITHIN: Duration = Duration::from_secs(10);

/// How long a reply may take to be sent. If it takes longer, the other node is not reading.
const REPLY_WITHIN: Duration = Duration::from_secs(10);

/// How long the other node may take to confirm that it has all replies.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);

/// Serves other nodes' messages. Handlers run on the caller's runtime, because the transport's threads must stay free.
pub(super) fn serve(transport: &Transport, local: &Arc<Local>) {
    let local = Arc::clone(local);
    let here = Handle::current();
    transport.register(local.plane.protocol(), move |peer: Peer, _: Protocol, stream: Stream| {
        let local = Arc::clone(&local);
        let opened_at = Instant::now();
        let received = here.spawn(async move { receive(&local, peer, stream, opened_at).await });
        async move {
            if let Err(error) = AbortOnDropHandle::new(received).await {
                debug!(%error, "the handling of a message was interrupted");
            }
        }
    });
}

async fn receive(local: &Arc<Local>, peer: Peer, mut stream: Stream, opened_at: Instant) {
    let frame = match stream.receive(REQUEST_WITHIN).await {
        Ok(Some(frame)) => frame,
        Ok(None) => return,
        Err(error) => return debug!(node = %peer.node, %error, "could not receive a message"),
    };
    match RequestFrame::read(&frame) {
        Ok(request) => answer(local, &peer, request, opened_at, stream).await,
        Err(error) => {
            warn!(node = %peer.node, %error, "received an unreadable message");
            stream.refuse(StreamRefused::Failed);
        }
    }
}

/// Runs a message for its receivers on this node, and replies for each of them.
async fn answer(
    local: &Arc<Local>,
    peer: &Peer,
    request: RequestFrame<'_>,
    opened_at: Instant,
    mut stream: Stream,
) {
    // 1. Accept the message. Its deadline counts from the opening of the stream, even if this task had to wait, because
    //    the deduplication window relies on that.
    let left = Duration::from_millis(request.left_ms.into()).min(TIMEOUT_MAX);
    let deadline = opened_at + left;
    let cancelled = CancellationToken::new();
    let event: Arc<str> = request.event.into();
    let Some(data) = local.reserve(Bytes::copy_from_slice(request.data.0)) else {
        // There is no room. The sender tries again.
        return stream.refuse(StreamRefused::Busy);
    };

    // 2. Start a handler for each receiver.
    let is_single = request.receivers.len() == 1;
    let mut running: FuturesUnordered<_> = request
        .receivers
        .iter()
        .map(|address| {
            let receiver = address.receiver;
            let call = Call {
                id: request.id,
                kind: request.kind,
                event: Arc::clone(&event),
                sender: Sender { node: peer.node, shard: request.sender },
                receiver,
                sent_at: request.sent_at,
                cancelled: cancelled.clone(),
            };
            let job = Job { call, address: *address, data: data.clone(), deadline };
            async move { (receiver, local.run(job, is_single).await) }
        })
        .collect();
    // From here on, only the handlers keep the data.
    drop(data);

    // 3. Send each reply as soon as it is available.
    let mut answered = Vec::new();
    loop {
        let (receiver, answer) = tokio::select! {
            replied = running.next() => match replied {
                Some(replied) => replied,
                None => break,
            },
            heard = stream.receiver.receive(left) => {
                // The sender has given up, or its connection is lost. In the second case it may send the message again,
                // and the handlers continue.
                if is_goodbye(&heard) {
                    cancelled.cancel();
                }
                return;
            }
        };
        let is_final = !matches!(answer, Err(Failure::Moved | Failure::Overloaded));
        let reply = ReplyFrame {
            receiver,
            answer: answer.as_ref().map(|json| Json(json)).map_err(Clone::clone),
        };
        if let Err(error) = stream.sender.send(&wire::encode(&reply), REPLY_WITHIN).await {
            if is_goodbye(&Err(error.clone())) {
                cancelled.cancel();
            }
            return debug!(node = %peer.node, %error, "a reply was not sent");
        }
        if is_final {
            answered.push(receiver);
        }
    }

    // 4. Wait until the sender confirms the replies, and forget them. This wait does not count against the connection's
    //    limit on streams.
    stream.finish();
    stream.leave_place();
    if is_goodbye(&stream.receive(CONFIRMED_WITHIN).await) {
        answered.into_iter().for_each(|receiver| local.confirm((receiver, request.id)));
    }
}

/// Whether the sender has ended the stream because it wants no more replies. A sender that will ask again ends it in
/// another way.
const fn is_goodbye(heard: &Result<Option<Bytes>, StreamError>) -> bool {
    matches!(heard, Ok(_) | Err(StreamError::Refused(StreamRefused::GivenUp)))
}
