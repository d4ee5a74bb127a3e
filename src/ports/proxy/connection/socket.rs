//! A bot's WebSocket on the cluster's gateway. Writing never waits, so a session can always act, even if its process
//! hangs. The session limits how much it writes ahead.

use std::future::pending;

use futures_util::{SinkExt as _, StreamExt as _, stream::SplitSink};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tokio_websockets::{CloseCode, Message};

use super::{
    bot_payload::{BotPayload, Command},
    compression::Compression,
    frames::{
        BotDisconnect, BotFrame, CLOSE_WITHIN, HEARTBEAT_ACK, HEARTBEAT_ACK_AFTER, INCOMING_MAX,
        Socket, checked, listen, packed,
    },
};
use crate::proxy::supervised::PingAnswers;
use apolo_base::model::when_woken;

/// A bot's connection.
#[derive(Debug)]
pub(in crate::proxy) struct BotSocket {
    outgoing: mpsc::UnboundedSender<Message>,
    incoming: mpsc::Receiver<BotFrame>,
    compression: Compression,
    /// Ends the reading and writing, which drops the stream.
    disconnected: CancellationToken,
    /// When to answer a heartbeat.
    answers_at: Option<Instant>,
    /// When the bot last sent anything.
    pub(crate) received_at: Instant,
    /// The sequence number with which the process has announced its end.
    pub(crate) ends_after: Option<u64>,
    /// Whether the process has sent a close frame, as a library does before it connects again.
    pub(crate) has_close_frame: bool,
    /// Whether the process has yet to report that it is ready.
    pub(crate) is_starting: bool,
    pub(crate) answers: PingAnswers,
}

/// What a bot may send during a session, besides heartbeats.
#[derive(Debug)]
pub(in crate::proxy) enum BotMessage {
    Command(Command),
    Pong(Vec<u8>),
}

impl BotSocket {
    /// Returns the connection, and a future that reads and writes. The future never ends.
    pub(in crate::proxy) fn new(
        socket: Socket<impl AsyncRead + AsyncWrite + Unpin>,
        compression: Compression,
    ) -> (Self, impl Future<Output = !>) {
        let (sink, stream) = socket.split();
        let (frames, incoming) = mpsc::channel(INCOMING_MAX);
        let (outgoing, to_write) = mpsc::unbounded_channel();
        let disconnected = CancellationToken::new();
        let answers = PingAnswers::default();
        let heard = answers.clone();
        let listening = listen(stream, frames, move |is_open| heard.heard(is_open));
        let rare = when_woken(disconnected.clone().run_until_cancelled_owned(listening));
        let received_at = Instant::now();
        let socket = Self {
            outgoing,
            incoming,
            compression,
            disconnected,
            answers_at: None,
            received_at,
            ends_after: None,
            has_close_frame: false,
            is_starting: false,
            answers,
        };
        (socket, async move {
            tokio::select! {
                biased;
                // Reading comes first, because a write to a process that has ended can hide its close frame.
                _ = rare => {}
                never = write(sink, to_write) => never,
            }
            pending().await
        })
    }

    pub(in crate::proxy) fn write(&mut self, payload: String) {
        let _ = self.outgoing.send(packed(&mut self.compression, payload));
    }

    /// Sends a ping. The answer shows how far the process has read.
    pub(in crate::proxy) fn ping(&self, payload: [u8; 8]) {
        self.answers.pinged();
        let _ = self.outgoing.send(Message::ping(payload.to_vec()));
    }

    /// The next frame that is no heartbeat. Heartbeats are answered meanwhile. Cancel safe.
    pub(in crate::proxy) async fn next(&mut self) -> Result<BotFrame, BotDisconnect> {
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
            self.has_close_frame |= matches!(frame, Some(BotFrame::Closed { code: Some(_) }));
            if self.ends_after.is_some() && matches!(frame, Some(BotFrame::Closed { .. })) {
                return Err(BotDisconnect::Done);
            }
            if self.is_starting && matches!(frame, Some(BotFrame::Payload(BotPayload::Ready))) {
                self.is_starting = false;
                continue;
            }
            match checked(frame)? {
                BotFrame::Payload(BotPayload::LastHeartbeat(sequence)) => {
                    self.ends_after = Some(sequence);
                }
                BotFrame::Payload(BotPayload::Heartbeat) => {
                    // The process goes on after all, as when its `exec` has failed.
                    self.ends_after = None;
                    self.answers_at.get_or_insert(self.received_at + HEARTBEAT_ACK_AFTER);
                }
                frame => return Ok(frame),
            }
        }
    }

    /// Like [`BotSocket::next`], after IDENTIFY or RESUME.
    pub(in crate::proxy) async fn receive(&mut self) -> Result<BotMessage, BotDisconnect> {
        match self.next().await? {
            BotFrame::Payload(BotPayload::Command(command)) => Ok(BotMessage::Command(command)),
            BotFrame::Pong(payload) => Ok(BotMessage::Pong(payload)),
            _ => Err(BotDisconnect::Refused(4005, "the session has begun already")),
        }
    }

    /// Sends a close frame, waits a moment for the answer, and disconnects.
    pub(in crate::proxy) async fn close(&mut self, code: u16, reason: &str) {
        let _ = self.outgoing.send(Message::close(CloseCode::try_from(code).ok(), reason));
        let answered = async {
            while !matches!(self.incoming.recv().await, Some(BotFrame::Closed { .. }) | None) {}
        };
        let _ = timeout(CLOSE_WITHIN, answered).await;
        self.disconnect();
    }

    /// Ends the TCP connection, which the session may outlive by minutes. After the close frames, libraries wait for
    /// the server to do this before they connect again (RFC 6455, 7.1.1).
    pub(in crate::proxy) fn disconnect(&self) {
        self.disconnected.cancel();
        self.answers.closed();
    }
}

/// Writes until the socket fails, which its reader notices too.
async fn write(
    mut sink: SplitSink<Socket<impl AsyncRead + AsyncWrite + Unpin>, Message>,
    mut messages: mpsc::UnboundedReceiver<Message>,
) -> ! {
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;
    use crate::proxy::connection::frames;

    /// Close frames with the code 4000. That of a client has a mask.
    const NODE_CLOSES: &[u8] = b"\x88\x02\x0f\xa0";
    const BOT_CLOSES: &[u8] = b"\x88\x82\0\0\0\0\x0f\xa0";

    fn connect() -> (BotSocket, DuplexStream) {
        let (node, bot) = duplex(1_024);
        let (socket, io) = BotSocket::new(frames::socket(node), Compression::asked("").unwrap());
        tokio::spawn(io);
        (socket, bot)
    }

    async fn read_to_end(mut bot: DuplexStream) -> Vec<u8> {
        let mut bytes = Vec::new();
        timeout(CLOSE_WITHIN, bot.read_to_end(&mut bytes)).await.expect("the stream ends").unwrap();
        bytes
    }

    #[tokio::test(start_paused = true)]
    async fn an_announced_end_is_no_crash_unless_the_process_has_gone_on() {
        let last = r#"{"op":1,"d":7,"ends":true}"#;
        let usual = r#"{"op":1,"d":8}"#;
        for (texts, ends_after) in [([usual, last], Some(7)), ([last, usual], None)] {
            let (mut socket, mut bot) = connect();
            for text in texts {
                let head = [0x81, 0x80 | text.len() as u8, 0, 0, 0, 0];
                bot.write_all(&[&head, text.as_bytes()].concat()).await.unwrap();
            }
            bot.write_all(BOT_CLOSES).await.unwrap();

            let is_done = matches!(socket.next().await, Err(BotDisconnect::Done));

            assert_eq!((is_done, socket.ends_after), (ends_after.is_some(), ends_after));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_stream_ends_behind_the_close_frame_while_the_session_goes_on() {
        let (mut socket, bot) = connect();

        socket.close(4000, "").await;

        assert_eq!(read_to_end(bot).await, NODE_CLOSES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_bot_that_closes_gets_its_answer_before_the_stream_ends() {
        let (mut socket, mut bot) = connect();
        bot.write_all(BOT_CLOSES).await.unwrap();

        assert!(matches!(socket.next().await, Err(BotDisconnect::Gone)));
        socket.disconnect();

        assert_eq!(read_to_end(bot).await, NODE_CLOSES);
    }
}
