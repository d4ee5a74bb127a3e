//! Addresses on loopback.

use std::{
    collections::BTreeSet,
    env,
    fs::File,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{LazyLock, Mutex},
};

use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
    unistd::getuid,
};
use rand::random_range;

/// Below the ports that the system assigns by itself, so that a restarted node finds its own port free.
/// `apolo dev` and the client packages' tests choose theirs from 20,000 on, and know nothing of the reservations.
const PORTS: std::ops::Range<u16> = 11_000..20_000;

/// An address whose port is free for HTTP and for QUIC. It stays reserved for its node while that is stopped, because
/// no other test gets it until this process ends.
pub fn free_address() -> SocketAddr {
    let mut addresses = PORTS.map(|_| SocketAddr::from(([127, 0, 0, 1], random_range(PORTS))));
    let is_free = |address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok();
    addresses.find(|address| reserve(address.port()) && is_free(*address)).expect("a port is free")
}

/// Locks the port's byte in a file that all tests share. A file for each port would use up the file descriptors.
fn reserve(port: u16) -> bool {
    static FILE: LazyLock<File> = LazyLock::new(|| {
        File::create(env::temp_dir().join(format!("apolo-ports-{}", getuid()))).expect("a file")
    });
    // A process can take its own locks again.
    static TRIED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let l_type = libc::F_WRLCK as _;
    let l_whence = libc::SEEK_SET as _;
    let byte = libc::flock { l_type, l_whence, l_start: port.into(), l_len: 1, l_pid: 0 };
    TRIED.lock().expect("no panic").insert(port) && fcntl(&*FILE, FcntlArg::F_SETLK(&byte)).is_ok()
}

/// Any free port on loopback.
pub fn anywhere() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
}
