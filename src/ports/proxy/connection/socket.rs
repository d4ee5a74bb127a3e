//! A bot's WebSocket on the cluster's gateway. Writing never waits, so a session can always act, even if its process
//! hangs. The session limits how much it writes ahead.

use std::{convert::Infallible, future::pending};

use futures_util::{SinkExt as _, StreamExt as _, future::join, stream::SplitSink};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_websockets::{CloseCode, Message};

use super::{
    answers::{HEARTBEAT_ACK, HEARTBEAT_ACK_AFTER},
    bot_payload::{BotPayload, Command},
    compression::Compression,
    frames::{
        BotDisconnect, BotFrame, CLOSE_WITHIN, INCOMING_MAX, Socket, checked, listen, packed,
    },
};

/// A bot's connection.
#[derive(Debug)]
pub(in crate::ports::proxy) struct BotSocket {
    outgoing: mpsc::UnboundedSender<Message>,
    incoming: mpsc::Receiver<BotFrame>,
    compression: Compression,
    /// When to answer a heartbeat.
    answers_at: Option<Instant>,
    /// When the bot last sent anything.
    pub(in crate::ports::proxy) received_at: Instant,
}

/// What a bot may send during a session, besides heartbeats.
#[derive(Debug)]
pub(in crate::ports::proxy) enum BotMessage {
    Command(Command),
    Pong(Vec<u8>),
}

impl BotSocket {
    /// Returns the connection, and a future that reads and writes. The future never ends, and must be polled together
    /// with everything else.
    pub(in crate::ports::proxy) fn new(
        socket: Socket,
        compression: Compression,
    ) -> (Self, impl Future<Output = Infallible>) {
        let (sink, stream) = socket.split();
        let ((frames, incoming), (outgoing, to_write)) =
            (mpsc::channel(INCOMING_MAX), mpsc::unbounded_channel());
        let socket =
            Self { outgoing, incoming, compression, answers_at: None, received_at: Instant::now() };
        (socket, async move { join(listen(stream, frames), write(sink, to_write)).await.0 })
    }

    pub(in crate::ports::proxy) fn write(&mut self, payload: String) {
        let _ = self.outgoing.send(packed(&mut self.compression, payload));
    }

    /// Sends a ping. The answer shows how far the process has read.
    pub(in crate::ports::proxy) fn ping(&self, payload: [u8; 8]) {
        let _ = self.outgoing.send(Message::ping(payload.to_vec()));
    }

    /// The next frame that is no heartbeat. Heartbeats are answered meanwhile. Cancel safe.
    pub(in crate::ports::proxy) async fn next(&mut self) -> Result<BotFrame, BotDisconnect> {
        loop {
            let frame = match self.answers_at {
                None => self.incoming.recv().await,
                Some(at) => tokio::select! {
                    biased;
                    () = sleep_until(at) => {
                        self.answers_at = None;
                        self.write(HEARTBEAT_ACK.to_owned());
                        continue;
                    }
                    frame = self.incoming.recv() => frame,
                },
            };
            self.received_at = Instant::now();
            match checked(frame)? {
                BotFrame::Payload(BotPayload::Heartbeat) => {
                    self.answers_at.get_or_insert(self.received_at + HEARTBEAT_ACK_AFTER);
                }
                frame => return Ok(frame),
            }
        }
    }

    /// Like [`BotSocket::next`], after IDENTIFY or RESUME.
    pub(in crate::ports::proxy) async fn receive(&mut self) -> Result<BotMessage, BotDisconnect> {
        match self.next().await? {
            BotFrame::Payload(BotPayload::Command(command)) => Ok(BotMessage::Command(command)),
            BotFrame::Pong(payload) => Ok(BotMessage::Pong(payload)),
            _ => Err(BotDisconnect::Refused(4005, "the session has begun already")),
        }
    }

    /// Sends a close frame, and waits a moment for the answer.
    pub(in crate::ports::proxy) async fn close(&mut self, code: u16, reason: &str) {
        let _ = self.outgoing.send(Message::close(CloseCode::try_from(code).ok(), reason));
        let answered = async {
            while !matches!(self.incoming.recv().await, Some(BotFrame::Closed { .. }) | None) {}
        };
        let _ = timeout(CLOSE_WITHIN, answered).await;
    }
}

/// Writes until the socket fails, which its reader notices too.
async fn write(
    mut sink: SplitSink<Socket, Message>,
    mut messages: mpsc::UnboundedReceiver<Message>,
) -> Infallible {
    while let Some(message) = messages.recv().await
        && sink.feed(message).await.is_ok()
    {
        if messages.is_empty() && sink.flush().await.is_err() {
            break;
        }
    }
    drop(messages);
    pending().await
}
