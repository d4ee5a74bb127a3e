//! A bot's WebSocket on the per-node port. Writing waits for the process, which is the only limit on what is sent ahead.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _, stream::SplitSink};
use tokio::{sync::mpsc, time::timeout};
use tokio_websockets::{CloseCode, Message};

use crate::proxy::connection::{
    compression::Compression,
    frames::{BotDisconnect, BotFrame, CLOSE_WITHIN, INCOMING_MAX, Socket, listen, packed},
};

/// How long a process may take to read a burst of events. It may be building its cache.
const READ_WITHIN: Duration = Duration::from_secs(60);

/// A bot's connection.
#[derive(Debug)]
pub(super) struct PerNodeSocket {
    sink: SplitSink<Socket, Message>,
    pub(super) incoming: mpsc::Receiver<BotFrame>,
    compression: Compression,
}

impl PerNodeSocket {
    /// Returns the connection, and a future that reads from it. The future never ends, and must be polled together with
    /// everything else.
    pub(super) fn new(socket: Socket, compression: Compression) -> (Self, impl Future<Output = !>) {
        let (sink, stream) = socket.split();
        let (frames, incoming) = mpsc::channel(INCOMING_MAX);
        (Self { sink, incoming, compression }, listen(stream, frames, drop))
    }

    /// Writes a payload at once.
    pub(super) async fn write(&mut self, payload: String) -> Result<(), BotDisconnect> {
        self.feed(payload).await?;
        self.flush().await
    }

    /// Writes a payload to the buffer. [`PerNodeSocket::flush`] sends it.
    pub(super) async fn feed(&mut self, payload: String) -> Result<(), BotDisconnect> {
        within(self.sink.feed(packed(&mut self.compression, payload))).await
    }

    /// Sends a ping. The answer shows how far the process has read.
    pub(super) async fn ping(&mut self, payload: [u8; 8]) -> Result<(), BotDisconnect> {
        within(self.sink.feed(Message::ping(payload.to_vec()))).await
    }

    pub(super) async fn flush(&mut self) -> Result<(), BotDisconnect> {
        within(self.sink.flush()).await
    }

    /// Sends a close frame, and waits a moment for the answer.
    pub(super) async fn close(mut self, code: u16, reason: &str) {
        let goodbye = async {
            let message = Message::close(CloseCode::try_from(code).ok(), reason);
            if self.sink.send(message).await.is_ok() {
                while !matches!(self.incoming.recv().await, Some(BotFrame::Closed { .. }) | None) {}
            }
        };
        let _ = timeout(CLOSE_WITHIN, goodbye).await;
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
