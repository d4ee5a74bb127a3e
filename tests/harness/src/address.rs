//! Addresses on loopback.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::Mutex,
};

use rand::random_range;

/// Below the ports that the system assigns by itself, so that a restarted node finds its own port free.
/// `apolo dev` and the client packages' tests choose theirs from 20,000 on, and know nothing of the reservations.
const PORTS: std::ops::Range<u16> = 11_000..20_000;

/// An address whose port is free for HTTP and for QUIC. It stays reserved for its node while that is stopped, because
/// no other test in this process gets it.
pub fn free_address() -> SocketAddr {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        let address = SocketAddr::from(([127, 0, 0, 1], random_range(PORTS)));
        let new = GIVEN.lock().expect("no panic").insert(address.port());
        if new && TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return address;
        }
    }
}

/// Any free port on loopback.
pub fn anywhere() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
}
