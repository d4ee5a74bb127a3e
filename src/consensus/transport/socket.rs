//! The UDP socket, with buffers that are large enough for bursts.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
};

use socket2::{Domain, Protocol, Socket, Type};

use apolo_base::log::{debug, info, warn};
use apolo_base::model::without_ipv6;

use super::limits::{SOCKET_BUFFER, SOCKET_BUFFER_WANTED};

/// Binds `address`. An IPv6 wildcard accepts IPv4 too. On a system without IPv6, the IPv4 wildcard is used instead.
pub(super) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    bind_as_it_is(address).or_else(|refusal| match without_ipv6(address, &refusal) {
        Some(address) => bind_as_it_is(address),
        None => Err(refusal),
    })
}

fn bind_as_it_is(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    for (name, set) in [
        ("receive", socket.set_recv_buffer_size(SOCKET_BUFFER)),
        ("send", socket.set_send_buffer_size(SOCKET_BUFFER)),
    ] {
        if let Err(error) = set {
            debug!(%error, name, "could not raise the size of the UDP buffer");
        }
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    report(&socket);
    Ok(socket.into())
}

/// The sizes of a UDP socket's buffers on this machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct UdpBuffers {
    receive: usize,
    send: usize,
}

impl UdpBuffers {
    /// The size that a node asks for, in bytes.
    pub const ASKED: usize = SOCKET_BUFFER;

    /// The sizes that a node gets on this machine.
    ///
    /// # Errors
    ///
    /// The system's error, if no socket can be created.
    pub fn of_this_machine() -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
        let _ = socket.set_recv_buffer_size(SOCKET_BUFFER);
        let _ = socket.set_send_buffer_size(SOCKET_BUFFER);
        Ok(Self { receive: socket.recv_buffer_size()?, send: socket.send_buffer_size()? })
    }

    /// The smaller of the two, in bytes.
    #[must_use]
    pub fn smaller(self) -> usize {
        self.receive.min(self.send)
    }

    /// Whether the buffers are large enough for bursts between nodes.
    #[must_use]
    pub fn suffice(self) -> bool {
        self.smaller() >= SOCKET_BUFFER_WANTED
    }
}

/// Logs the buffer sizes. The kernel silently limits them to a maximum, which can't be raised from within a container.
fn report(socket: &Socket) {
    let receive = socket.recv_buffer_size().unwrap_or(0);
    let send = socket.send_buffer_size().unwrap_or(0);
    if receive.min(send) < SOCKET_BUFFER_WANTED {
        warn!(
            receive,
            send,
            "the UDP buffers are small, so packets may be lost in bursts; on the host, set net.core.rmem_max and net.core.wmem_max to {SOCKET_BUFFER}"
        );
    } else {
        info!(receive, send, "UDP buffers");
    }
}
