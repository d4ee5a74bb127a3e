//! The WebSocket between a bot and this node.

use std::{convert::Infallible, future::pending, time::Duration};

use futures_util::{
    SinkExt as _, StreamExt as _,
    stream::{SplitSink, SplitStream},
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{sync::mpsc, time::timeout};
use tokio_websockets::{CloseCode, Config, Limits, Message, ServerBuilder, WebSocketStream};

use super::{
    bot_payload::BotPayload,
    compression::{Compression, Packed},
};

/// The maximum size of a frame from a bot. It is larger than Discord's limit of 4,096 bytes, so that only a command
/// that is too long is dropped, and not the connection.
const FRAME_BYTES_MAX: usize = 64 * 1024;

/// How many of the bot's frames can wait while something is written to it.
pub(super) const INCOMING_MAX: usize = 256;

/// Payloads are collected up to this size before they are written.
const FLUSH_THRESHOLD: usize = 64 * 1024;

/// How long a process may take to read a burst of events. It may be building its cache.
const READ_WITHIN: Duration = Duration::from_secs(60);

/// How long the node waits for the answer to its close frame.
pub(super) const CLOSE_WITHIN: Duration = Duration::from_secs(1);

pub(in crate::ports::proxy) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// A bot's connection.
#[derive(Debug)]
pub(in crate::ports::proxy) struct PerNodeSocket {
    sink: SplitSink<Socket, Message>,
    pub(in crate::ports::proxy) incoming: mpsc::Receiver<BotFrame>,
    compression: Compression,
}

/// A frame from a bot.
#[derive(Debug)]
pub(in crate::ports::proxy) enum BotFrame {
    Payload(BotPayload),
    Pong(Vec<u8>),
    /// A frame that Discord would refuse.
    Malformed,
    /// The connection has ended. A close frame with code 1000 or 1001 ends the session too.
    Closed {
        for_good: bool,
    },
}

/// Why a connection ends.
#[derive(Debug)]
pub(in crate::ports::proxy) enum BotDisconnect {
    /// The bot has ended its session.
    Done,
    /// The connection broke, and the bot may resume its session.
    Gone,
    /// The node stops.
    Stopping,
    /// The node refuses the bot with this close code and reason.
    Refused(u16, &'static str),
}

/// The WebSocket on a stream, after the handshake.
pub(in crate::ports::proxy) fn socket(stream: TokioIo<Upgraded>) -> Socket {
    let config = Config::default().frame_size(usize::MAX).flush_threshold(FLUSH_THRESHOLD);
    let limits = Limits::default().max_payload_len(Some(FRAME_BYTES_MAX));
    ServerBuilder::new().config(config).limits(limits).serve(stream)
}

impl PerNodeSocket {
    /// Returns the connection, and a future that reads from it. The future never ends, and must be polled together with
    /// everything else.
    pub(in crate::ports::proxy) fn new(
        socket: Socket,
        compression: Compression,
    ) -> (Self, impl Future<Output = Infallible>) {
        let (sink, stream) = socket.split();
        let (frames, incoming) = mpsc::channel(INCOMING_MAX);
        (Self { sink, incoming, compression }, listen(stream, frames))
    }

    /// Writes a payload at once.
    pub(in crate::ports::proxy) async fn write(
        &mut self,
        payload: String,
    ) -> Result<(), BotDisconnect> {
        self.feed(payload).await?;
        self.flush().await
    }

    /// Writes a payload to the buffer. [`PerNodeSocket::flush`] sends it.
    pub(in crate::ports::proxy) async fn feed(
        &mut self,
        payload: String,
    ) -> Result<(), BotDisconnect> {
        within(self.sink.feed(packed(&mut self.compression, payload))).await
    }

    /// Sends a ping. The answer shows how far the process has read.
    pub(in crate::ports::proxy) async fn ping(
        &mut self,
        payload: [u8; 8],
    ) -> Result<(), BotDisconnect> {
        within(self.sink.feed(Message::ping(payload.to_vec()))).await
    }

    pub(in crate::ports::proxy) async fn flush(&mut self) -> Result<(), BotDisconnect> {
        within(self.sink.flush()).await
    }

    /// Sends a close frame, and waits a moment for the answer.
    pub(in crate::ports::proxy) async fn close(mut self, code: u16, reason: &str) {
        let goodbye = async {
            let message = Message::close(CloseCode::try_from(code).ok(), reason);
            if self.sink.send(message).await.is_ok() {
                while !matches!(self.incoming.recv().await, Some(BotFrame::Closed { .. }) | None) {}
            }
        };
        let _ = timeout(CLOSE_WITHIN, goodbye).await;
    }
}

/// The WebSocket message with a payload.
pub(super) fn packed(compression: &mut Compression, payload: String) -> Message {
    match compression.pack(payload) {
        Packed::Text(text) => Message::text(text),
        Packed::Binary(bytes) => Message::binary(bytes),
    }
}

/// Limits the time of a write. A process that reads nothing for so long is gone.
async fn within(
    written: impl Future<Output = Result<(), tokio_websockets::Error>>,
) -> Result<(), BotDisconnect> {
    match timeout(READ_WITHIN, written).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(BotDisconnect::Gone),
    }
}

/// Reads the bot's frames.
pub(super) async fn listen(
    mut stream: SplitStream<Socket>,
    frames: mpsc::Sender<BotFrame>,
) -> Infallible {
    let mut for_good = false;
    while let Some(Ok(message)) = stream.next().await {
        let frame = if let Some((code, _)) = message.as_close() {
            for_good = matches!(u16::from(code), 1000 | 1001);
            continue;
        } else if message.is_pong() {
            BotFrame::Pong(message.as_payload().to_vec())
        } else if message.is_ping() {
            continue;
        } else {
            let payload = str::from_utf8(message.as_payload()).ok().and_then(BotPayload::read);
            payload.map_or(BotFrame::Malformed, BotFrame::Payload)
        };
        if frames.send(frame).await.is_err() {
            break;
        }
    }
    let _ = frames.send(BotFrame::Closed { for_good }).await;
    pending().await
}
