//! The frames of the WebSocket between a bot and this node, and their constant payloads.

use std::{future::pending, time::Duration};

use futures_util::{StreamExt as _, stream::SplitStream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};
use tokio_websockets::{Config, Limits, Message, ServerBuilder, WebSocketStream};

use super::{
    bot_payload::BotPayload,
    compression::{Compression, Packed},
};

/// The maximum size of a frame from a bot. It is larger than Discord's limit of 4,096 bytes, so that only a command
/// that is too long is dropped, and not the connection.
const FRAME_BYTES_MAX: usize = 64 * 1024;

/// How many of the bot's frames can wait while something is written to it.
pub(in crate::proxy) const INCOMING_MAX: usize = 256;

/// Payloads are collected up to this size before they are written.
const FLUSH_THRESHOLD: usize = 64 * 1024;

/// How long the node waits for the answer to its close frame.
pub(in crate::proxy) const CLOSE_WITHIN: Duration = Duration::from_secs(1);

pub(in crate::proxy) type Socket<S = TokioIo<Upgraded>> = WebSocketStream<S>;

/// A frame from a bot.
#[derive(Debug)]
pub(in crate::proxy) enum BotFrame {
    Payload(BotPayload),
    Pong(Vec<u8>),
    /// A frame that Discord would refuse.
    Malformed,
    /// The connection has ended. `code` is that of its close frame, if one has come.
    Closed {
        code: Option<u16>,
    },
}

/// Why a connection ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::proxy) enum BotDisconnect {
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
pub(in crate::proxy) fn socket<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> Socket<S> {
    let config = Config::default().frame_size(usize::MAX).flush_threshold(FLUSH_THRESHOLD);
    let limits = Limits::default().max_payload_len(Some(FRAME_BYTES_MAX));
    ServerBuilder::new().config(config).limits(limits).serve(stream)
}

/// The WebSocket message with a payload.
pub(in crate::proxy) fn packed(compression: &mut Compression, payload: String) -> Message {
    match compression.pack(payload) {
        Packed::Text(text) => Message::text(text),
        Packed::Binary(bytes) => Message::binary(bytes),
    }
}

/// Reads the bot's frames. `heard` learns of each one at once, with `true`, and of the connection's end.
pub(in crate::proxy) async fn listen(
    mut stream: SplitStream<Socket<impl AsyncRead + AsyncWrite + Unpin>>,
    frames: mpsc::Sender<BotFrame>,
    heard: impl Fn(bool),
) -> ! {
    let mut close_code = None;
    while let Some(Ok(message)) = stream.next().await {
        heard(true);
        let frame = if let Some((code, _)) = message.as_close() {
            close_code = Some(code.into());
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
    heard(false);
    let _ = frames.send(BotFrame::Closed { code: close_code }).await;
    pending().await
}

/// Fails if the connection has ended, or must end because of this frame.
pub(in crate::proxy) fn checked(frame: Option<BotFrame>) -> Result<BotFrame, BotDisconnect> {
    match frame {
        Some(BotFrame::Payload(BotPayload::UnknownOpcode | BotPayload::Ready)) => {
            Err(BotDisconnect::Refused(4001, "an unknown opcode"))
        }
        Some(BotFrame::Malformed) => {
            Err(BotDisconnect::Refused(4002, "a frame that can't be read"))
        }
        Some(BotFrame::Closed { code: Some(1000 | 1001) }) => Err(BotDisconnect::Done),
        Some(BotFrame::Closed { .. }) | None => Err(BotDisconnect::Gone),
        Some(frame) => Ok(frame),
    }
}

/// How long the answer to a heartbeat waits, about as long as Discord's takes. discord.py notes when it has sent a
/// heartbeat only afterwards. With an answer that comes sooner, it warns that it "can't keep up".
pub(in crate::proxy) const HEARTBEAT_ACK_AFTER: Duration = Duration::from_millis(20);

/// HELLO. With a short interval, libraries soon notice a node that has lost its power.
/// The scripts read the further fields, which must come last.
pub(in crate::proxy) fn gateway_hello(awaits_ready: bool, dispatched: Option<&str>) -> String {
    let ready = if awaits_ready { r#","awaits_ready":true"# } else { "" };
    let file = dispatched.map(|file| format!(r#","dispatched":{}"#, serde_json::Value::from(file)));
    let file = file.unwrap_or_default();
    format!(
        r#"{{"t":null,"s":null,"op":10,"d":{{"heartbeat_interval":10000,"_trace":["apolo"]{ready}{file}}}}}"#
    )
}

pub(in crate::proxy) const HEARTBEAT_ACK: &str = r#"{"t":null,"s":null,"op":11,"d":null}"#;

/// Ends the session, so that the bot identifies again.
pub(in crate::proxy) const INVALID_SESSION: &str = r#"{"t":null,"s":null,"op":9,"d":false}"#;

pub(in crate::proxy) fn dispatch(name: &str, sequence: u64, data: &str) -> String {
    // Event names have only letters and underscores, so they need no escapes.
    let mut number = itoa::Buffer::new();
    [r#"{"t":""#, name, r#"","s":"#, number.format(sequence), r#","op":0,"d":"#, data, "}"].concat()
}

pub(in crate::proxy) fn resumed(sequence: u64) -> String {
    dispatch("RESUMED", sequence, r#"{"_trace":["apolo"]}"#)
}
