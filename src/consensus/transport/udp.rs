//! The UDP socket as quinn uses it.
//!
//! tokio's own socket also waits for room to write. Linux reports such room after every packet, so each send would wake
//! a thread that has nothing to do. This socket only waits for packets. If its send buffer is full, senders pause.

use std::{
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit, UdpSocketState},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    runtime::Handle,
    time::{Sleep, sleep},
};

use super::limits::{FULL_SOCKET_PAUSE, PACKET_MAX};

#[derive(Debug)]
pub(super) struct PacketSocket {
    socket: AsyncFd<UdpSocket>,
    state: UdpSocketState,
    /// Whether a send has found the buffer full, and no sender has paused for that yet.
    is_full: AtomicBool,
    /// Runs the timers of the pauses. The runtime of a sender might be blocked.
    runtime: Handle,
}

impl PacketSocket {
    #[expect(
        deprecated,
        reason = "sound for a socket that owns its descriptor; the successor needs `unsafe`"
    )]
    pub(super) fn new(socket: UdpSocket, runtime: &Handle) -> io::Result<Self> {
        let _here = runtime.enter();
        Ok(Self {
            state: UdpSocketState::new((&socket).into())?,
            socket: AsyncFd::with_interest(socket, Interest::READABLE)?,
            is_full: AtomicBool::new(false),
            runtime: runtime.clone(),
        })
    }
}

impl AsyncUdpSocket for PacketSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(SendPause { socket: self, pause: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // The only error is a full buffer. quinn treats other failures as lost packets.
        let sent = self.state.send((&self.socket).into(), transmit);
        sent.inspect_err(|_| self.is_full.store(true, Relaxed))
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        received: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut ready = ready!(self.socket.poll_read_ready(context))?;
            // An error concerns one earlier packet. Returning it would end the endpoint.
            if let Ok(Ok(count)) =
                ready.try_io(|socket| self.state.recv(socket.into(), buffers, received))
            {
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        // quinn reserves 32 buffers of this many of the largest packets. The kernel joins no more than 64 KiB.
        self.state.gro_segments().min(usize::from(u16::MAX.div_ceil(PACKET_MAX)))
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

/// Tells one connection when it may send.
#[derive(Debug)]
struct SendPause {
    socket: Arc<PacketSocket>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl UdpPoller for SendPause {
    fn poll_writable(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, pause } = &mut *self;
        if pause.is_none() && socket.is_full.swap(false, Relaxed) {
            let _here = socket.runtime.enter();
            *pause = Some(Box::pin(sleep(FULL_SOCKET_PAUSE)));
        }
        if let Some(pause) = pause {
            ready!(pause.as_mut().poll(context));
        }
        *pause = None;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sender_pauses_once_after_the_buffer_was_full() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = Arc::new(PacketSocket::new(socket, &Handle::current()).unwrap());
        let mut sender = Arc::clone(&socket).create_io_poller();
        let mut waited = async || {
            let began = Instant::now();
            poll_fn(|context| sender.as_mut().poll_writable(context)).await.unwrap();
            began.elapsed()
        };

        socket.is_full.store(true, Relaxed);

        assert!(waited().await >= FULL_SOCKET_PAUSE);
        assert!(waited().await.is_zero());
    }
}
