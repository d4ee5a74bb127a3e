//! Lets twilight use a connection that [`dial`] has opened.
//!
//! twilight opens its own socket, and takes no other. It tries only the first address of a name, knows no proxy, and
//! can't be given roots. So it connects to a port on the loopback interface, and the bridge copies the bytes:
//!
//! ```text
//! twilight ◀── ws://127.0.0.1 ──▶ Bridge ◀── TLS, perhaps through a proxy ──▶ Discord
//! ```
//!
//! On the way, each heartbeat gets the number that the shard has chosen (`sent_frames.rs`).
//!
//! The port accepts one connection, which must know a random path. The bridge has no task: like twilight, it sends only
//! while it is polled, so a fenced shard sends nothing.

use std::{
    fmt, io,
    net::Ipv4Addr,
    os::fd::AsRawFd as _,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use futures_util::{FutureExt as _, future::BoxFuture};
use reqwest::Upgraded;
use rustix::process::{Resource, getrlimit};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite},
    net::{TcpListener, TcpSocket, TcpStream},
};
use tokio_websockets::ServerBuilder;
use url::Url;
use uuid::Uuid;

use super::{
    dial,
    sent_frames::{self, NextHeartbeat},
};

/// The most that is copied at once: one TLS record.
const CHUNK_BYTES: usize = 16 << 10;

/// Only twilight connects to a bridge's port.
const PENDING_CONNECTIONS_MAX: u32 = 8;

/// Shards leave one in this many of the process's file descriptors to the rest of the node. Without any, it could neither
/// save its state nor answer `apolo status`.
const SPARE_DESCRIPTORS_DIVISOR: u64 = 16;

/// Carries one connection.
pub(super) enum Bridge {
    Opening(BoxFuture<'static, Result<BridgeEnds, String>>),
    Open(Box<BridgeEnds>),
    /// Discord's stream has ended with an error, and twilight's was reset.
    Broken,
}

/// Both sockets after their handshakes, and the bytes between them.
pub(super) struct BridgeEnds {
    twilight: TcpStream,
    discord: Upgraded,
    /// What twilight has written of its next frame.
    written: BytesMut,
    sent: Lane,
    received: Lane,
}

/// Where a lane puts what it reads: into its own bytes, or first into a buffer in which frames are completed.
type Framing<'a> = Option<(&'a mut BytesMut, NextHeartbeat<'a>)>;

/// One direction of a bridge.
#[derive(Default)]
struct Lane {
    waiting: BytesMut,
    needs_flush: bool,
    end: Option<io::Result<()>>,
}

impl Bridge {
    /// A bridge to this gateway, and the URL for twilight.
    pub(super) fn to(gateway: &str) -> (Self, String) {
        let path = format!("/{}", Uuid::new_v4().simple());
        let listening = listen(getrlimit(Resource::Nofile).current);
        // Without a port, the first poll fails before twilight is polled.
        let port = listening.as_ref().map_or(0, |(_, port)| *port);
        let local = format!("ws://127.0.0.1:{port}{path}");
        let gateway = gateway.to_owned();
        let opening = async move {
            let failed = |error| format!("no connection on the loopback interface: {error}");
            let (listener, _) = listening.map_err(failed)?;
            let (twilight, query) = accept(listener, &path).await.map_err(failed)?;
            let url =
                Url::parse(&format!("{gateway}/?{query}")).map_err(|error| error.to_string())?;
            let discord = dial::websocket(&url).await?;
            let (written, sent, received) = Default::default();
            Ok(BridgeEnds { twilight, discord, written, sent, received })
        };
        (Self::Opening(opening.boxed()), local)
    }

    /// Goes on connecting, or passes on what twilight has written. It must not be called again after an error.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        heartbeat: NextHeartbeat<'_>,
    ) -> Result<(), String> {
        if let Self::Opening(opening) = self
            && let Poll::Ready(ends) = opening.poll_unpin(cx)
        {
            *self = Self::Open(Box::new(ends?));
        }
        if let Self::Open(ends) = self {
            ends.send(cx, heartbeat);
        }
        Ok(())
    }

    /// Passes on what twilight has written just now, which tokio would notice only in a later poll.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>, heartbeat: NextHeartbeat<'_>) {
        let Self::Open(ends) = self else { return };
        let mut chunk = [0; CHUNK_BYTES];
        if ends.sent.waiting.is_empty()
            && let Ok(count) = rustix::io::read(&ends.twilight, &mut chunk)
        {
            ends.written.extend_from_slice(&chunk[..count]);
            sent_frames::pass_on(&mut ends.written, &mut ends.sent.waiting, heartbeat);
        }
        ends.send(cx, heartbeat);
    }

    /// Passes on what Discord has sent, and at last the end of its stream.
    pub(super) fn receive(&mut self, cx: &mut Context<'_>) {
        let Self::Open(ends) = self else { return };
        ends.received.copy(cx, &mut ends.discord, &mut ends.twilight, None);
        if matches!(ends.received.end, Some(Err(_))) {
            // After a plain end, twilight would begin a connection of its own.
            let _ = ends.twilight.set_zero_linger();
            *self = Self::Broken;
        }
    }

    /// Whether Discord's stream has begun, and has not ended.
    pub(super) fn is_open(&self) -> bool {
        matches!(self, Self::Open(ends) if ends.received.end.is_none())
    }
}

impl BridgeEnds {
    fn send(&mut self, cx: &mut Context<'_>, heartbeat: NextHeartbeat<'_>) {
        let framing: Framing<'_> = Some((&mut self.written, heartbeat));
        self.sent.copy(cx, &mut self.twilight, &mut self.discord, framing);
    }
}

impl fmt::Debug for Bridge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bridge").field("is_open", &self.is_open()).finish()
    }
}

/// Opens a port without `SO_REUSEADDR`, which the usual `bind` sets. With it, Linux prefers a quarter of the ephemeral ports,
/// and searches all of these for each bridge after the first 7,000.
fn listen(descriptors_max: Option<u64>) -> io::Result<(TcpListener, u16)> {
    let socket = TcpSocket::new_v4()?;
    // A new descriptor has the lowest free number, so all below it are in use.
    let used = u64::from(socket.as_raw_fd().unsigned_abs());
    if let Some(limit) = descriptors_max
        && used >= limit - limit / SPARE_DESCRIPTORS_DIVISOR
    {
        return Err(io::Error::other(format!(
            "the node has nearly all of its {limit} files open; raise the limit (LimitNOFILE=, ulimit -n), or add nodes"
        )));
    }
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let listener = socket.listen(PENDING_CONNECTIONS_MAX)?;
    let port = listener.local_addr()?.port();
    Ok((listener, port))
}

/// Returns twilight's socket and its query. twilight sends nothing before HELLO, so the handshake swallows no bytes.
async fn accept(listener: TcpListener, path: &str) -> io::Result<(TcpStream, String)> {
    let (stream, _) = listener.accept().await?;
    stream.set_nodelay(true)?;
    let (request, socket) = ServerBuilder::new().accept(stream).await.map_err(io::Error::other)?;
    if request.uri().path().trim_end_matches('/') != path {
        return Err(io::Error::other("another process has connected first"));
    }
    Ok((socket.into_inner(), request.uri().query().unwrap_or_default().to_owned()))
}

impl Lane {
    /// Copies until a socket has to wait. At the end of `from`, it ends `to`.
    fn copy(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
        framing: Framing<'_>,
    ) {
        if self.end.is_none()
            && let Poll::Ready(end) = self.poll_copy(cx, from, Pin::new(to), framing)
        {
            if end.is_ok() {
                // Towards twilight this never waits. Towards Discord, the socket is about to be dropped.
                let _ = Pin::new(to).poll_shutdown(cx);
            }
            self.end = Some(end);
        }
    }

    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut (impl AsyncRead + Unpin),
        mut to: Pin<&mut impl AsyncWrite>,
        mut framing: Framing<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            while !self.waiting.is_empty() {
                match ready!(to.as_mut().poll_write(cx, &self.waiting))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.waiting.advance(count),
                }
                self.needs_flush = true;
            }
            if self.needs_flush {
                ready!(to.as_mut().poll_flush(cx))?;
                self.needs_flush = false;
            }
            let read = framing.as_mut().map_or(&mut self.waiting, |(written, _)| &mut **written);
            read.reserve(CHUNK_BYTES);
            let count = ready!(pin!(from.read_buf(read)).poll(cx));
            match count {
                Ok(1..) => {
                    if let Some((written, heartbeat)) = &mut framing {
                        sent_frames::pass_on(written, &mut self.waiting, *heartbeat);
                    }
                }
                // Many servers close without TLS's `close_notify`.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Ok(()));
                }
                end => return Poll::Ready(end.map(drop)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt::socket_reuseaddr;

    use super::*;

    #[tokio::test]
    async fn a_bridges_port_may_be_any_ephemeral_one() {
        let (listener, _) = listen(None).unwrap();

        assert!(!socket_reuseaddr(&listener).unwrap());
    }

    #[tokio::test]
    async fn a_bridge_leaves_the_last_descriptors_to_the_node_and_says_so() {
        // The standard streams are open.
        let refusal = listen(Some(3)).unwrap_err().to_string();

        assert!(refusal.contains("nearly all of its 3 files open; raise the limit"), "{refusal}");
        assert!(listen(Some(1 << 20)).is_ok());
    }
}
