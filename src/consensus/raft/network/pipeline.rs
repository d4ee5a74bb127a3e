//! Sends log entries on one stream, without waiting for the answers to earlier ones.
//!
//! A follower answers when the entries are durable, but applies them as soon as it knows that they are committed. So a
//! node whose disk stalls keeps an up-to-date state, while the other voters commit without it.

use std::{collections::VecDeque, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream, FuturesOrdered},
};
use openraft::{
    LogIdOptionExt as _,
    errors::RPCError,
    raft::{AppendEntriesRequest, AppendResult},
};

use super::super::{
    handle::RaftHandle,
    types::{LogId, Types},
};
use super::{
    RaftPeer,
    server::{malformed, refuse_gap},
    wire::{self, AppendReply, RaftReply, RaftRequest},
};
use crate::transport::{Protocol, Stream, StreamError, StreamRefused};
use apolo_base::model::{NodeId, Unpoisoned as _};

/// How many bytes may wait for a follower's disk. The checkpoints of a small cluster fill this in about 20 minutes.
const UNANSWERED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What a request needs in memory besides its bytes.
const REQUEST_BYTES: usize = 512;

/// How long a peer may take to connect. openraft tries again.
const OPEN_WITHIN: Duration = Duration::from_secs(1);

/// The pause after a stream could not be opened. openraft only backs off once it is asked for a request, so it would
/// keep a core busy with a peer that the transport refuses at once.
const REOPEN_AFTER: Duration = Duration::from_millis(50);

/// How long a peer may leave the stream unread.
const READ_WITHIN: Duration = Duration::from_secs(10);

/// A stream that has carried nothing for this long is replaced. A dead peer is noticed sooner, by its connection.
const QUIET_MAX: Duration = Duration::from_secs(60);

type Answer = Result<AppendResult<Types>, RPCError<Types>>;
type Requests = BoxStream<'static, AppendEntriesRequest<Types>>;
pub(super) type Answers<'a> = BoxStream<'a, Answer>;

/// The leader's end of the stream.
struct Pipeline<'a> {
    peer: &'a RaftPeer,
    stream: Stream,
    requests: stream::Fuse<Requests>,
    unanswered: VecDeque<SentRequest>,
    unanswered_bytes: usize,
    has_answer: bool,
}

struct SentRequest {
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
}

/// Returns the answers in the order of the requests. They end after the first failure.
pub(super) async fn send(
    peer: &RaftPeer,
    requests: Requests,
) -> Result<Answers<'_>, RPCError<Types>> {
    let stream = open(peer).await;
    if stream.is_err() {
        tokio::time::sleep(REOPEN_AFTER).await;
    }
    let pipeline = Pipeline {
        peer,
        stream: stream?,
        requests: requests.fuse(),
        unanswered: VecDeque::new(),
        unanswered_bytes: 0,
        has_answer: false,
    };
    let answers = stream::unfold(Some(pipeline), |pipeline| async {
        let mut pipeline = pipeline?;
        let answer = pipeline.next_answer().await?;
        let rest = matches!(answer, Ok(Ok(_))).then_some(pipeline);
        Some((answer, rest))
    });
    Ok(answers.boxed())
}

async fn open(peer: &RaftPeer) -> Result<Stream, RPCError<Types>> {
    let transport =
        peer.network.transport.as_ref().ok_or_else(|| peer.unreachable("no transport"))?;
    let stream = transport.open(peer.node, Protocol::Appends, OPEN_WITHIN).await;
    stream.map_err(|error| peer.unreachable(error).into())
}

impl Pipeline<'_> {
    async fn next_answer(&mut self) -> Option<Answer> {
        while !(self.requests.is_done() && self.unanswered.is_empty()) {
            let may_send = !self.requests.is_done() && self.unanswered_bytes < UNANSWERED_BYTES_MAX;
            tokio::select! {
                biased;
                frame = self.stream.receiver.receive(QUIET_MAX) => match frame {
                    Ok(Some(frame)) => return Some(self.read(&frame)),
                    Err(StreamError::Late) => return None,
                    Ok(None) => return Some(Err(self.peer.unexpected())),
                    Err(error) => return Some(Err(self.peer.unreachable(error).into())),
                },
                // openraft goes on with a new stream.
                () = self.stream.retired.cancelled() => return None,
                request = self.requests.next(), if may_send => {
                    let Some(request) = request else { continue };
                    if self.is_outdated(&request) {
                        return Some(Err(self.peer.unreachable("it needs a snapshot").into()));
                    }
                    if let Err(error) = self.write(request).await {
                        return Some(Err(self.peer.unreachable(error).into()));
                    }
                }
            }
        }
        None
    }

    /// When a stream ends without an answer, openraft may take up an earlier plan, whose entries are purged by now. It
    /// would send empty requests for ever, unless one of them fails.
    fn is_outdated(&self, request: &AppendEntriesRequest<Types>) -> bool {
        let log = self.peer.network.log.upgrade();
        let next = request.prev_log_id.next_index();
        log.is_some_and(|log| log.lock().unpoisoned().is_purged(next))
    }

    async fn write(&mut self, request: AppendEntriesRequest<Types>) -> Result<(), StreamError> {
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let frame = wire::encode(&RaftRequest::Append(request));
        let bytes = frame.len() + REQUEST_BYTES;
        self.unanswered.push_back(SentRequest { previous, last, bytes });
        self.unanswered_bytes += bytes;
        self.stream.send(&frame, READ_WITHIN).await
    }

    fn read(&mut self, frame: &[u8]) -> Answer {
        let (Ok(RaftReply::Append(answer)), Some(sent)) =
            (wire::decode(frame), self.unanswered.pop_front())
        else {
            return Err(self.peer.unexpected());
        };
        self.unanswered_bytes -= sent.bytes;
        // A later conflict means that a request has overtaken another. openraft would take it for a lost log.
        let may_conflict = !std::mem::replace(&mut self.has_answer, true);
        if matches!(answer, AppendReply::Conflict) && !may_conflict {
            return Err(self.peer.unexpected());
        }
        answer.into_result(sent.previous, sent.last).ok_or_else(|| self.peer.unexpected())
    }
}

/// The follower's end of the stream.
pub(super) async fn serve(handle: RaftHandle, leader: NodeId, mut stream: Stream) {
    if let Err(refused) = append_all(&handle, leader, &mut stream).await {
        stream.refuse(refused);
    }
}

async fn append_all(
    handle: &RaftHandle,
    leader: NodeId,
    stream: &mut Stream,
) -> Result<(), StreamRefused> {
    let mut answers = FuturesOrdered::new();
    let mut unanswered_bytes = 0;
    loop {
        tokio::select! {
            biased;
            Some((answer, bytes)) = answers.next() => {
                let Ok(answer) = answer else { return Err(StreamRefused::Failed) };
                unanswered_bytes -= bytes;
                let frame = wire::encode(&RaftReply::Append(AppendReply::from(answer)));
                stream.send(&frame, READ_WITHIN).await.map_err(|_| StreamRefused::GivenUp)?;
            }
            frame = stream.receive(2 * QUIET_MAX) => {
                let Ok(Some(frame)) = frame else { return Ok(()) };
                let request: RaftRequest = wire::decode(&frame).map_err(|error| malformed(leader, &error))?;
                let is_allowed = request.sender() == leader && !handle.is_gone(leader);
                let (RaftRequest::Append(request), true) = (request, is_allowed) else {
                    return Err(StreamRefused::NotAllowed);
                };
                refuse_gap(leader, &request)?;
                if unanswered_bytes > UNANSWERED_BYTES_MAX {
                    return Err(StreamRefused::Busy);
                }
                let bytes = frame.len() + REQUEST_BYTES;
                unanswered_bytes += bytes;
                handle.hear_leader(&request.vote).await;
                answers.push_back(handle.raft().append_entries(request).map(move |answer| (answer, bytes)));
            }
        }
    }
}
