//! The connection of one process's client package.
//!
//! Its requests are part of one task, and all frames that are ready leave in one write. So under load a message costs
//! neither a task nor a system call.

use std::{sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _, SinkExt as _, StreamExt as _,
    future::{BoxFuture, Fuse},
    stream::{FuturesUnordered, SplitSink, SplitStream},
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_websockets::{CloseCode, Config, Limits, Message, ServerBuilder};

use super::{
    frames::{Problem, ProcessFrame, ProcessRequest},
    outbox::Outbox,
};
use crate::proxy::{
    GatewayPort,
    connection::frames::{CLOSE_WITHIN, Socket},
    session::LEASE_MISSED_MAX,
    traffic,
};
use apolo_base::log::warn;
use apolo_services::ipc::DATA_MAX;

/// The largest WebSocket message: the largest frame, behind a batch of small ones.
const MESSAGE_BYTES_MAX: usize = 2 * DATA_MAX;

/// How many requests a process may have in progress, and how many bytes these may have.
const REQUESTS_MAX: usize = 1_024;
const REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How often a ping is sent.
const PING_EVERY: Duration = Duration::from_secs(10);

/// A process that answers no ping for this long is gone. Its claim has the same time.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// How often silence and the lease are checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

struct ProcessConnection<'a> {
    gateway: &'a GatewayPort,
    outbox: &'a Arc<Outbox>,
    /// Each returns its size.
    requests: FuturesUnordered<BoxFuture<'a, usize>>,
    request_bytes: usize,
    /// Commits the process's mailboxes.
    opening: Fuse<BoxFuture<'a, ()>>,
    /// Whether the process sends no more requests, because the node stops.
    has_left: bool,
}

/// Serves a process until it goes, or the node stops.
pub(in crate::proxy) async fn serve(gateway: &GatewayPort, stream: TokioIo<Upgraded>) {
    let limits = Limits::default().max_payload_len(Some(MESSAGE_BYTES_MAX));
    let socket = ServerBuilder::new().config(Config::default().frame_size(usize::MAX));
    let (mut sink, mut stream) = socket.limits(limits).serve(stream).split();
    let outbox = Arc::new(Outbox::default());
    let ended = CancellationToken::new();
    outbox.push(format_args!(r#"{{"type":"hello"}}"#));
    let connection = ProcessConnection {
        gateway,
        outbox: &outbox,
        requests: FuturesUnordered::new(),
        request_bytes: 0,
        opening: Fuse::terminated(),
        has_left: false,
    };
    let mut why = "";
    // The reader comes first, so that the writer finds all answers of this turn.
    tokio::select! {
        biased;
        () = async {
            why = connection.read(&mut stream).await;
            ended.cancel();
            sleep(CLOSE_WITHIN).await;
        } => return,
        () = write(&outbox, &mut sink, &ended) => {}
    }
    let goodbye = async {
        let _ = sink.send(Message::close(Some(CloseCode::GOING_AWAY), why)).await;
        while let Some(Ok(_)) = stream.next().await {}
    };
    let _ = timeout(CLOSE_WITHIN, goodbye).await;
}

/// Writes until the connection breaks, or has `ended` and all frames are written.
async fn write(outbox: &Outbox, sink: &mut SplitSink<Socket, Message>, ended: &CancellationToken) {
    let mut pings = interval(PING_EVERY);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let message = match outbox.take() {
            lines if !lines.is_empty() => Message::text(lines),
            _ if ended.is_cancelled() => return,
            _ => tokio::select! {
                _ = pings.tick() => Message::ping(&b""[..]),
                () = outbox.filled() => continue,
                () = ended.cancelled() => continue,
            },
        };
        if sink.send(message).await.is_err() {
            return;
        }
    }
}

impl<'a> ProcessConnection<'a> {
    /// Returns why the connection ends.
    async fn read(mut self, stream: &mut SplitStream<Socket>) -> &'static str {
        let messages = &self.gateway.messages;
        let mut checks = interval(CHECK_EVERY);
        let mut leaving = messages.leaving.cancelled().boxed().fuse();
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut heard = Instant::now();
        let mut had_lease = Instant::now();
        loop {
            tokio::select! {
                biased;
                Some(bytes) = self.requests.next() => self.request_bytes -= bytes,
                () = &mut self.opening => {}
                () = &mut leaving => self.outbox.push(format_args!(r#"{{"type":"leaving"}}"#)),
                message = stream.next() => {
                    let Some(message) = message.and_then(Result::ok).filter(|message| !message.is_close()) else { return "" };
                    heard = Instant::now();
                    message.as_text().unwrap_or_default().lines().for_each(|line| self.take(line));
                    if self.outbox.overflows() {
                        return dropped("the process does not read its messages");
                    }
                }
                _ = checks.tick() => {
                    if self.gateway.lease.holds() {
                        had_lease = Instant::now();
                    } else if had_lease.elapsed() >= LEASE_MISSED_MAX {
                        return "this node is cut off from its cluster";
                    }
                    if heard.elapsed() >= SILENCE_MAX {
                        return dropped("the process answers no pings");
                    }
                }
            }
            // The process's last requests may be for its own bot shards.
            if self.has_left && self.requests.is_empty() {
                messages.mailboxes.set_sessions(self.outbox, &[]);
                if !self.outbox.has_calls() {
                    return "the node is stopping";
                }
            }
        }
    }

    fn take(&mut self, line: &str) {
        let frame = ProcessFrame::read(line);
        let id = frame.as_ref().ok().and_then(|frame| frame.id);
        let gateway = self.gateway;
        match frame.and_then(ProcessFrame::request) {
            Ok(ProcessRequest::Send(to, message)) => {
                self.begin(id, line.len(), gateway.messages.send(to, message))
            }
            Ok(ProcessRequest::Get(route)) => self.begin(id, line.len(), async move {
                Ok(route.answer(&gateway.lookup).await?.replace('\n', " "))
            }),
            Ok(ProcessRequest::Answer(answer)) => {
                self.outbox.end_call(id.unwrap_or_default(), answer)
            }
            Ok(ProcessRequest::Hold { sessions, connection }) => {
                gateway.messages.mailboxes.set_sessions(self.outbox, &sessions);
                let opening =
                    async move { gateway.relay.open_mailboxes(&sessions, connection).await };
                self.opening = opening.boxed().fuse();
                self.outbox.reply(id, Ok("null".to_owned()));
            }
            Ok(ProcessRequest::Left) => self.has_left = true,
            Err(why) => self.outbox.reply(id, Err(Problem::new("malformed", why))),
        }
    }

    fn begin(
        &mut self,
        id: Option<u64>,
        bytes: usize,
        request: impl Future<Output = Result<String, Problem>> + Send + 'a,
    ) {
        let outbox = self.outbox;
        if self.requests.len() >= REQUESTS_MAX || self.request_bytes + bytes > REQUEST_BYTES_MAX {
            let why = "too many requests wait for an answer; await some before you send more";
            return outbox.reply(id, Err(Problem::new("overloaded", why)));
        }
        self.request_bytes += bytes;
        self.requests.push(Box::pin(request.map(move |answer| {
            outbox.reply(id, answer);
            bytes
        })));
    }
}

impl Drop for ProcessConnection<'_> {
    fn drop(&mut self) {
        self.gateway.messages.mailboxes.set_sessions(self.outbox, &[]);
        self.outbox.abandon_calls();
    }
}

fn dropped(why: &'static str) -> &'static str {
    warn!("a connection for messages was closed: {why}");
    traffic::refused(why);
    why
}
