//! A twilight shard that is used for a single connection.
//!
//! twilight reconnects by itself on the first poll after a connection has ended, immediately and endlessly. So it is
//! dropped at the first sign of an end, and [`reconnect`](super::reconnect) decides what happens next.
//!
//! If a stream ends without a close frame, twilight starts the next connection within the same poll, before its caller
//! can notice. This gets no further than the SYN, because the shard is dropped as soon as that poll returns.
//!
//! One thing can't be bounded here: twilight limits neither the size of a WebSocket frame nor what a zstd frame
//! inflates to. A single hostile message can therefore use much memory before its size is checked. It would have to
//! come over TLS from a host that is trusted with the token, and the memory is freed with the connection.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{Stream, future};
use tokio::time::{Instant, timeout};
use twilight_gateway::{
    CloseFrame, Config, ConfigBuilder, Message, Shard, ShardId, ShardState,
    error::{ReceiveMessageError, ReceiveMessageErrorType},
};

use super::{
    bridge::Bridge, dial::cause_of, identify_gate::IdentifyGate, sent_frames::NextHeartbeat,
};
#[cfg(feature = "simulation")]
use {super::twin::TwinLink, apolo_base::hooks::DiscordFrame};

/// What a poll of the socket returned.
#[derive(Debug)]
pub(super) enum SocketRead {
    /// A payload, even if twilight could not decode it.
    Text(String),
    /// A close frame with its code, or the end of the stream without one.
    Closed(Option<u16>),
    /// The connection could not be opened.
    NotConnected(String),
    /// The compressed stream is broken.
    Uninflatable,
    /// twilight panicked, because a frame length or heartbeat interval overflowed its arithmetic.
    Panicked,
}

/// A connection to the gateway.
#[derive(Debug)]
pub(super) struct GatewayLink {
    shard: Shard<IdentifyGate>,
    /// `None` only in the deterministic simulation.
    bridge: Option<Bridge>,
    opened: bool,
    closing: bool,
    ended: bool,
    /// Is used instead of `shard` in the deterministic simulation.
    #[cfg(feature = "simulation")]
    twin: Option<TwinLink>,
}

impl GatewayLink {
    /// Connects to the `proxy_url` of `config`, once it is polled.
    pub(super) fn new(id: ShardId, mut config: Config<IdentifyGate>) -> Self {
        let url = config.proxy_url();
        #[cfg(feature = "simulation")]
        let url = if apolo_base::hooks::installed().is_some() { None } else { url };
        let (bridge, local) = url.map(Bridge::to).unzip();
        if let Some(local) = local {
            config = ConfigBuilder::from(config).proxy_url(local).build();
        }
        Self {
            shard: Shard::with_config(id, config),
            bridge,
            opened: false,
            closing: false,
            ended: false,
            #[cfg(feature = "simulation")]
            twin: TwinLink::dial(),
        }
    }

    #[cfg(all(test, feature = "simulation"))]
    pub(super) fn with_twin(self, twin: TwinLink) -> Self {
        Self { twin: Some(twin), bridge: None, ..self }
    }

    /// Reads the next message. Also sends what is due: heartbeats, RESUME, IDENTIFY and commands.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        heartbeat: NextHeartbeat<'_>,
    ) -> Poll<SocketRead> {
        #[cfg(feature = "simulation")]
        if let Some(twin) = &mut self.twin {
            let read = std::task::ready!(twin.poll_read(&self.shard, cx, heartbeat));
            self.opened = true;
            self.ended = matches!(read, SocketRead::Closed(_));
            return Poll::Ready(read);
        }
        if let Some(Err(cause)) = self.bridge.as_mut().map(|bridge| bridge.advance(cx, heartbeat)) {
            self.ended = true;
            return Poll::Ready(SocketRead::NotConnected(cause));
        }
        let read = self.poll_twilight(cx);
        if let (Poll::Pending, Some(bridge)) = (&read, &mut self.bridge) {
            bridge.receive(cx);
        }
        read
    }

    /// Lets what the last poll has sent leave the machine now, while the lease that allowed it still holds.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>, heartbeat: NextHeartbeat<'_>) {
        if let Some(bridge) = &mut self.bridge {
            bridge.flush(cx, heartbeat);
        }
    }

    fn poll_twilight(&mut self, cx: &mut Context<'_>) -> Poll<SocketRead> {
        // Unwind safe, because a shard that panicked is never polled again.
        let polled = catch_unwind(AssertUnwindSafe(|| Pin::new(&mut self.shard).poll_next(cx)));
        let connected = !matches!(self.shard.state(), ShardState::Disconnected { .. });
        let read = match polled {
            // If a stream ends without a close frame, twilight reports nothing and reconnects. Its state shows it.
            Ok(Poll::Pending) if self.opened && !connected && !self.closing => {
                SocketRead::Closed(None)
            }
            Ok(Poll::Pending) => {
                self.opened |= connected;
                return Poll::Pending;
            }
            Ok(Poll::Ready(Some(Ok(Message::Text(json))))) => {
                self.opened = true;
                SocketRead::Text(json)
            }
            Ok(Poll::Ready(Some(Ok(Message::Close(frame))))) => {
                SocketRead::Closed(frame.map(|frame| frame.code))
            }
            Ok(Poll::Ready(Some(Err(error)))) => failed(error),
            Ok(Poll::Ready(None)) => SocketRead::Closed(None),
            Err(_) => SocketRead::Panicked,
        };
        self.ended |= matches!(
            read,
            SocketRead::Closed(_) | SocketRead::NotConnected(_) | SocketRead::Panicked
        );
        Poll::Ready(read)
    }

    /// Round-trip time of the last heartbeat.
    pub(super) fn latency(&self) -> Option<Duration> {
        self.shard.latency().recent().first().copied()
    }

    /// The earliest time at which twilight's rate limiter lets a command through.
    pub(super) fn command_at(&self, now: Instant) -> Instant {
        match self.shard.ratelimiter() {
            Some(limiter) if limiter.available() == 0 => now + limiter.next_available(),
            Some(_) | None => now,
        }
    }

    /// Sends a command on the next poll.
    pub(super) fn send(&self, json: String) {
        #[cfg(feature = "simulation")]
        if let Some(twin) = &self.twin {
            return twin.send(DiscordFrame::Text(json));
        }
        self.shard.send(json);
    }

    /// Sends close code 4000, which keeps the session, or 1000 if `ends_session`. Waits up to `wait` for the answer.
    ///
    /// A `wait` of zero polls once, which is enough to write the frame. If the connection was never opened or has
    /// already ended, twilight is not polled, because it would open the next one. The shard is dropped in every case.
    pub(super) async fn close(
        mut self,
        wait: Duration,
        ends_session: bool,
        mut heartbeat: impl FnMut() -> String,
    ) {
        if !self.opened || self.ended || self.is_bridge_down() {
            return;
        }
        self.closing = true;
        let frame = if ends_session { CloseFrame::NORMAL } else { CloseFrame::RESUME };
        #[cfg(feature = "simulation")]
        if let Some(twin) = &self.twin {
            twin.send(DiscordFrame::Close(frame.code));
        }
        self.shard.close(frame);
        let answered = future::poll_fn(|cx| {
            loop {
                let polled = self.poll_read(cx, &mut heartbeat);
                self.flush(cx, &mut heartbeat);
                let read = match polled {
                    Poll::Ready(read) => read,
                    Poll::Pending if self.is_bridge_down() => return Poll::Ready(()),
                    // twilight missed the answer and has reconnected by itself.
                    Poll::Pending if wait.is_zero() || self.has_reconnected() => {
                        return Poll::Ready(());
                    }
                    Poll::Pending => return Poll::Pending,
                };
                if !matches!(read, SocketRead::Text(_)) {
                    return Poll::Ready(());
                }
            }
        });
        // It does not matter whether Discord answered: the close code has its effect either way.
        drop(timeout(wait, answered).await);
    }

    fn is_bridge_down(&self) -> bool {
        self.bridge.as_ref().is_some_and(|bridge| !bridge.is_open())
    }

    /// Whether twilight has opened another connection after the close frame.
    fn has_reconnected(&self) -> bool {
        self.opened && matches!(self.shard.state(), ShardState::Identifying)
    }
}

fn failed(error: ReceiveMessageError) -> SocketRead {
    // `into_parts` drops the source.
    if matches!(error.kind(), ReceiveMessageErrorType::Reconnect) {
        return SocketRead::NotConnected(format!("no connection: {}", cause_of(&error)));
    }
    match error.into_parts().0 {
        ReceiveMessageErrorType::Compression => SocketRead::Uninflatable,
        ReceiveMessageErrorType::Deserializing { event } => SocketRead::Text(event),
        other => SocketRead::NotConnected(format!("{other:?}")),
    }
}
