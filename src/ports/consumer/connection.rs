//! The connection of one consumer.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use futures_util::{
    SinkExt as _, StreamExt as _,
    stream::{SplitSink, SplitStream},
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;
use tokio_websockets::{CloseCode, Config, Limits, Message, ServerBuilder, WebSocketStream};

use super::{
    asked_ends::ConsumerProcess,
    bot::{ConsumerLine, OutgoingFrame},
    calls::Calls,
    guilds::SentGuilds,
    incoming::{ConsumerCall, FRAME_BYTES_MAX},
    memory::ReservedMemory,
    outgoing,
    server::ConsumerHub,
    traffic,
    workers::ConsumerWorkers,
};
use crate::groups::{ConsumerId, count_connected};
use apolo_base::log::{debug, info, warn};

/// The maximum number of frames that wait to be sent, without events. If the outbox is full, messages are refused and
/// notices are missed. An answer waits, which also delays the consumer's next requests.
const OUTBOX_MAX: usize = 1_024;

/// The maximum number of requests that a consumer can have at a time.
pub(super) const ASKS_MAX: usize = 1_024;

/// A consumer that reads nothing for this long is disconnected.
const WRITE_WITHIN: Duration = Duration::from_secs(30);

/// How often a ping is sent.
const PING_EVERY: Duration = Duration::from_secs(10);

/// A consumer that sends nothing for this long, not even the answer to a ping, is disconnected.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How long to wait for the answer to a close frame.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Frames are collected up to this size before they are written.
const FLUSH_THRESHOLD: usize = 64 * 1024;

/// How many frames are collected before the writer looks for other things to do.
const BURST: usize = 64;

/// The maximum length of a close frame's reason (RFC 6455, 5.5: 125 bytes including the code).
const REASON_BYTES_MAX: usize = 123;

pub(super) type ConsumerSocket = WebSocketStream<TokioIo<Upgraded>>;

/// The WebSocket on a stream, after the handshake.
pub(super) fn socket(stream: TokioIo<Upgraded>) -> ConsumerSocket {
    let config = Config::default().frame_size(usize::MAX).flush_threshold(FLUSH_THRESHOLD);
    let limits = Limits::default().max_payload_len(Some(FRAME_BYTES_MAX));
    ServerBuilder::new().config(config).limits(limits).serve(stream)
}

/// A connected consumer.
pub(super) struct ConsumerConnection<'a> {
    pub(super) hub: &'a ConsumerHub,
    pub(super) calls: &'a Arc<Calls>,
    pub(super) workers: &'a Arc<ConsumerWorkers>,
    pub(super) id: ConsumerId,
    pub(super) outbox: mpsc::Sender<OutgoingFrame>,
    pub(super) wake: Arc<Notify>,
    pub(super) asks: Arc<Semaphore>,
    pub(super) asked: JoinSet<()>,
    /// The guilds that were sent to the consumer.
    pub(super) known: Arc<SentGuilds>,
    process: ConsumerProcess,
    inbox: Option<mpsc::Receiver<OutgoingFrame>>,
}

/// Why a connection ends.
#[derive(Debug)]
pub(super) enum DisconnectReason {
    /// The consumer has closed the connection, or it broke.
    Gone,
    /// The consumer sends nothing, or reads nothing.
    Silent,
    /// The consumer has sent an invalid frame.
    Malformed(String),
    /// The node is stopping.
    Stopping,
}

impl<'a> ConsumerConnection<'a> {
    pub(super) fn new(
        hub: &'a ConsumerHub,
        calls: &'a Arc<Calls>,
        workers: &'a Arc<ConsumerWorkers>,
        process: ConsumerProcess,
    ) -> Self {
        let (outbox, inbox) = mpsc::channel(OUTBOX_MAX);
        let id = hub.consumers.next_id();
        let known = Arc::<SentGuilds>::default();
        let line = ConsumerLine {
            outbox: outbox.clone(),
            wants_notices: false,
            known: Arc::clone(&known),
        };
        hub.consumers.lines().insert(id, line);
        count_connected(1.0);
        Self {
            hub,
            calls,
            workers,
            id,
            outbox,
            wake: Arc::new(Notify::new()),
            asks: Arc::new(Semaphore::new(ASKS_MAX)),
            asked: JoinSet::new(),
            known,
            process,
            inbox: Some(inbox),
        }
    }

    /// Serves the consumer until it disconnects, or until `stop`.
    pub(super) async fn run(mut self, socket: ConsumerSocket, stop: &CancellationToken) {
        let Some(inbox) = self.inbox.take() else { return };
        info!(consumer = self.id.0, "a consumer has connected");
        let view = self.hub.source.view();
        let total =
            self.hub.states.borrow().cluster_config().map(|cluster_config| cluster_config.total);
        let _ = self.outbox.send(outgoing::hello(&view.node, total).into()).await;
        let (mut sink, mut stream) = socket.split();
        let writer = ConsumerWriter {
            consumers: &self.hub.consumers,
            workers: self.workers,
            id: self.id,
            wake: Arc::clone(&self.wake),
            known: Arc::clone(&self.known),
        };
        let end = {
            let writing = writer.run(&mut sink, inbox);
            let listening = self.listen(&mut stream);
            tokio::select! {
                end = listening => end,
                end = writing => end,
                () = stop.cancelled() => DisconnectReason::Stopping,
            }
        };
        if matches!(end, DisconnectReason::Silent) {
            warn!(
                consumer = self.id.0,
                "a consumer has not answered for {SILENCE_MAX:?}, so its events and jobs go to others; a handler may have blocked its process"
            );
        }
        info!(consumer = self.id.0, ?end, "a consumer has disconnected");
        // This comes before the close frame, so that other consumers take over at once.
        drop(self);
        let said_goodbye = timeout(CLOSE_WITHIN, goodbye(&end, &mut sink, &mut stream));
        if said_goodbye.await.is_err() {
            debug!("a consumer did not answer the close frame");
        }
    }

    async fn listen(&mut self, stream: &mut SplitStream<ConsumerSocket>) -> DisconnectReason {
        loop {
            let message = match timeout(SILENCE_MAX, stream.next()).await {
                Ok(Some(Ok(message))) => message,
                Ok(Some(Err(error))) => {
                    debug!(consumer = self.id.0, %error, "the connection to a consumer failed");
                    return DisconnectReason::Gone;
                }
                Ok(None) => return DisconnectReason::Gone,
                Err(_) => return DisconnectReason::Silent,
            };
            while self.asked.try_join_next().is_some() {}
            if message.is_close() {
                return DisconnectReason::Gone;
            }
            if message.is_binary() {
                return DisconnectReason::Malformed("a frame must be text, not binary".to_owned());
            }
            if let Some(text) = message.as_text()
                && let ControlFlow::Break(end) = self.hear(text).await
            {
                return end;
            }
        }
    }

    async fn hear(&mut self, text: &str) -> ControlFlow<DisconnectReason> {
        match ConsumerCall::read(text) {
            Ok(call) => {
                self.carry_out(call).await;
                ControlFlow::Continue(())
            }
            Err(why) => ControlFlow::Break(DisconnectReason::Malformed(why)),
        }
    }
}

impl Drop for ConsumerConnection<'_> {
    fn drop(&mut self) {
        // The consumer is removed from `lines` last. Until then, code that looks it up finds that its shards belong to
        // others.
        self.calls.leave(self.id);
        let is_asked_for = self.hub.consumers.asked_ends().explain(self.process, Instant::now());
        self.workers.leave(self.id, is_asked_for);
        self.hub.consumers.pool().leave(self.id, Instant::now());
        self.hub.consumers.lines().remove(&self.id);
        self.hub.consumers.introduce_again();
        count_connected(-1.0);
    }
}

/// Writes frames to the consumer. Answers have priority over events.
struct ConsumerWriter<'a> {
    consumers: &'a super::Consumers,
    workers: &'a Arc<ConsumerWorkers>,
    id: ConsumerId,
    wake: Arc<Notify>,
    known: Arc<SentGuilds>,
}

/// The frames to write next, and the reservations that are released after that.
#[derive(Default)]
struct WriteBatch {
    frames: Vec<Message>,
    reserved: Vec<ReservedMemory>,
    places: Vec<OwnedSemaphorePermit>,
}

impl ConsumerWriter<'_> {
    async fn run(
        &self,
        sink: &mut SplitSink<ConsumerSocket, Message>,
        mut inbox: mpsc::Receiver<OutgoingFrame>,
    ) -> DisconnectReason {
        let mut ping = interval(PING_EVERY);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = WriteBatch::default();
        loop {
            while batch.frames.len() < BURST
                && let Ok(frame) = inbox.try_recv()
            {
                self.add(&mut batch, frame).await;
            }
            self.take_jobs(&mut batch.frames);
            self.take_events(&mut batch.frames).await;
            if !batch.frames.is_empty() {
                if let Err(end) = write(sink, batch.frames.drain(..)).await {
                    return end;
                }
                batch.reserved.clear();
                batch.places.clear();
                continue;
            }
            tokio::select! {
                frame = inbox.recv() => match frame {
                    Some(frame) => self.add(&mut batch, frame).await,
                    None => return DisconnectReason::Gone,
                },
                () = self.wake.notified() => {}
                _ = ping.tick() => batch.frames.push(Message::ping(&b""[..])),
            }
        }
    }

    /// Adds a frame. A guild that the consumer has got in the meantime is left out.
    async fn add(&self, batch: &mut WriteBatch, frame: OutgoingFrame) {
        let OutgoingFrame { text, reserved_memory, introduction } = frame;
        if let Some(introduction) = introduction {
            let Some(ahead) = self.known.accept(&introduction).await else { return };
            batch.frames.extend(ahead.map(Message::text));
            batch.places.push(introduction.place);
        }
        batch.frames.push(Message::text(text));
        batch.reserved.extend(reserved_memory);
    }

    /// Takes jobs for one write. The others stay where they need no memory of their own.
    fn take_jobs(&self, frames: &mut Vec<Message>) {
        let mut bytes = 0;
        while bytes < FLUSH_THRESHOLD
            && let Some(frame) = self.workers.next_frame(self.id)
        {
            bytes += frame.len();
            frames.push(Message::text(frame));
        }
    }

    async fn take_events(&self, frames: &mut Vec<Message>) {
        let now = Instant::now();
        let missed = self.consumers.pool().missed(self.id, now);
        if let Some(missed) = missed {
            frames.push(Message::text(outgoing::missed(missed)));
            if missed.events > 0 {
                self.known.forget();
                self.consumers.introduce_again();
            }
        }
        for _ in 0..BURST {
            let taken = self.consumers.pool().take(self.id, now);
            let Some(handed) = taken else { return };
            let guilds = self.known.ahead_of(&handed).await;
            frames.extend(guilds.into_iter().map(Message::text));
            traffic::sent(handed.again);
            frames.push(Message::text(outgoing::event(&handed)));
        }
    }
}

/// Writes frames. The time limit is for each frame, so a slow consumer is not disconnected as long as it reads.
async fn write(
    sink: &mut SplitSink<ConsumerSocket, Message>,
    frames: impl Iterator<Item = Message>,
) -> Result<(), DisconnectReason> {
    let ended = |written| match written {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(DisconnectReason::Gone),
        Err(_) => Err(DisconnectReason::Silent),
    };
    for frame in frames {
        ended(timeout(WRITE_WITHIN, sink.feed(frame)).await)?;
    }
    ended(timeout(WRITE_WITHIN, sink.flush()).await)
}

async fn goodbye(
    end: &DisconnectReason,
    sink: &mut SplitSink<ConsumerSocket, Message>,
    stream: &mut SplitStream<ConsumerSocket>,
) {
    let (code, reason) = match end {
        // This lets the WebSocket finish its part of the closing handshake.
        DisconnectReason::Gone => {
            while let Some(Ok(_)) = stream.next().await {}
            return;
        }
        DisconnectReason::Silent => (
            CloseCode::POLICY_VIOLATION,
            "the consumer sent nothing, or did not read, for too long",
        ),
        DisconnectReason::Stopping => (CloseCode::GOING_AWAY, "the node is stopping"),
        DisconnectReason::Malformed(why) => {
            traffic::refused("malformed");
            (CloseCode::POLICY_VIOLATION, why.as_str())
        }
    };
    if let DisconnectReason::Malformed(why) = end {
        let problem = outgoing::RequestProblem::new("malformed", why.as_str());
        let _ = sink.send(Message::text(outgoing::refusal(None, &problem))).await;
    }
    let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
    if sink.send(Message::close(Some(code), reason)).await.is_ok() {
        while let Some(Ok(message)) = stream.next().await {
            if message.is_close() {
                return;
            }
        }
    }
}
