//! A listening port, which may give way to a bot.
//!
//! Many bots serve HTTP on one of apolo's default ports. Before such a bot listens, its script calls [`free_port`]. That
//! connects to a Unix socket that is named after the port, so it reaches whichever node of this user has the port.

use std::{
    future::pending,
    io::{self, Read as _},
    net::{Ipv4Addr, SocketAddr},
    ops::RangeInclusive,
    os::unix::net as unix,
    time::Duration,
};

use rustix::process::geteuid;
use socket2::SockRef;
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    sync::watch,
};

use apolo_base::log::{info, warn};
use apolo_base::system;

/// The ports that give way. The scripts in `cli/launch` have the same numbers.
const GIVE_WAY: RangeInclusive<u16> = 3000..=3001;

/// Where a port goes, in steps of ten and with its last digit. These are unusual for a bot, unlike 3003.
const ELSEWHERE: RangeInclusive<u16> = 7430..=7620;

/// How long a bot waits for a node to give way.
const FREED_WITHIN: Duration = Duration::from_secs(5);

/// How many connections may wait to be accepted, if the system allows that many. With the default of 128, a burst of
/// queries makes the kernel drop other connections, which then wait for seconds or are reset.
const WAITING_MAX: i32 = 4_096;

/// A listening port.
#[derive(Debug)]
pub struct OpenPort {
    listener: TcpListener,
    address: PortAddress,
    /// Where bots ask for the port, and the port's name in the log.
    requests: Option<(UnixListener, &'static str)>,
}

/// The address of a port that may move.
#[derive(Clone, Debug)]
pub struct PortAddress(watch::Sender<SocketAddr>);

/// Asks the node that has this port by default to leave it. Returns where it went.
pub fn free_port(port: u16) -> io::Result<u16> {
    let mut node = unix::UnixStream::connect_addr(&socket_of(port)?)?;
    node.set_read_timeout(Some(FREED_WITHIN))?;
    let mut moved = [0; 2];
    node.read_exact(&mut moved)?;
    Ok(u16::from_be_bytes(moved))
}

impl OpenPort {
    /// Listens on another port than that of `taken`, and says so.
    pub async fn instead_of(taken: SocketAddr, name: &str, why: &str) -> io::Result<Self> {
        let ip = taken.ip();
        let from = taken.port();
        let ports = ELSEWHERE.step_by(10).map(|port| port + from % 10).chain([0]);
        let addresses: Vec<_> = ports.map(|port| SocketAddr::new(ip, port)).collect();
        let port = Self::from(TcpListener::bind(&addresses[..]).await?);
        info!("{why} port {from}, so {name} is on port {}", port.address.now().port());
        Ok(port)
    }

    /// Lets the port move when a bot wants it.
    pub fn giving_way(mut self, name: &'static str) -> Self {
        let port = self.address.now().port();
        if GIVE_WAY.contains(&port) {
            match listen_for_requests(port) {
                Ok(requests) => self.requests = Some((requests, name)),
                Err(error) => warn!(%error, port, "this port can't give way to a bot"),
            }
        }
        self
    }

    pub fn address(&self) -> PortAddress {
        self.address.clone()
    }

    /// Accepts the next connection. Open connections outlive a move.
    pub(crate) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            let (mut bot, name) = tokio::select! {
                biased;
                request = self.next_request() => request?,
                accepted = self.listener.accept() => return accepted,
            };
            let moved = Self::instead_of(self.address.now(), name, "a bot wants").await?;
            self.address.0.send_replace(moved.address.now());
            self.requests = None;
            self.listener = moved.listener;
            // The bot may have ended meanwhile.
            let _ = bot.write_u16(self.address.now().port()).await;
        }
    }

    async fn next_request(&self) -> io::Result<(UnixStream, &'static str)> {
        let Some((requests, name)) = &self.requests else { return pending().await };
        loop {
            let (bot, _) = requests.accept().await?;
            if bot.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw()) {
                return Ok((bot, name));
            }
        }
    }
}

impl From<TcpListener> for OpenPort {
    fn from(listener: TcpListener) -> Self {
        if let Err(error) = SockRef::from(&listener).listen(WAITING_MAX) {
            warn!(%error, "only a few connections can wait for this port");
        }
        let address = listener.local_addr().unwrap_or_else(|_| (Ipv4Addr::UNSPECIFIED, 0).into());
        Self { listener, address: PortAddress(watch::Sender::new(address)), requests: None }
    }
}

impl PortAddress {
    pub fn now(&self) -> SocketAddr {
        *self.0.borrow()
    }
}

fn listen_for_requests(port: u16) -> io::Result<UnixListener> {
    let address = socket_of(port)?;
    // This process has the port, so a file is that of an earlier node.
    let _ = address.as_pathname().map(std::fs::remove_file);
    let listener = unix::UnixListener::bind_addr(&address)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

fn socket_of(port: u16) -> io::Result<unix::SocketAddr> {
    system::named_socket(&format!("apolo-{}-port-{port}", geteuid().as_raw()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hundreds_of_connections_can_wait_for_a_busy_node() {
        // Other systems than Linux allow only 128 by default.
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn");
        let count = allowed.map_or(128, |text| text.trim().parse::<usize>().unwrap().min(500));
        let port = OpenPort::from(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = port.address().now();

        let connect = || std::net::TcpStream::connect_timeout(&address, Duration::from_secs(10));
        let waiting = (0..count).take_while(|_| connect().is_ok()).count();

        assert_eq!(waiting, count);
    }
}
