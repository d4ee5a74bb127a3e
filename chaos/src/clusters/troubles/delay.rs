//! Delays and loses UDP packets in user space, because not every kernel has netem.

use std::{collections::VecDeque, io, net::Ipv4Addr, time::Duration};

use tokio::{
    net::UdpSocket,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::clusters::firewall::Firewall;

/// The packets under way in one direction. This is about 1 Gbit/s at a delay of 100 ms; further ones are dropped.
const PACKETS_MAX: usize = 10_000;

/// Slows links while it exists. Open connections keep their addresses.
pub(super) struct SlowLinks {
    _firewall: Firewall,
    _relays: JoinSet<()>,
}

impl SlowLinks {
    /// Delays packets from the first port of each pair to the second by half a round trip, and drops the share `loss`.
    pub(super) async fn between(
        ports: &[(u16, u16)],
        round_trip: Duration,
        loss: f64,
    ) -> io::Result<Self> {
        let mut relays = JoinSet::new();
        let mut diverted = Vec::new();
        for &(from, to) in ports {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            diverted.push(((from, to), socket.local_addr()?.port()));
            relays.spawn(relay(socket, to, round_trip / 2, loss));
        }
        Ok(Self { _firewall: Firewall::divert(&diverted)?, _relays: relays })
    }
}

async fn relay(socket: UdpSocket, to: u16, delay: Duration, loss: f64) {
    let mut waiting = VecDeque::<(Instant, Vec<u8>)>::new();
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let due = waiting.front().map(|(due, _)| *due);
        tokio::select! {
            received = socket.recv(&mut buffer) => {
                if let Ok(length) = received && waiting.len() < PACKETS_MAX && !rand::random_bool(loss) {
                    waiting.push_back((Instant::now() + delay, buffer[..length].to_vec()));
                }
            }
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                while let Some((_, packet)) = waiting.pop_front_if(|(due, _)| *due <= Instant::now()) {
                    let _ = socket.send_to(&packet, (Ipv4Addr::LOCALHOST, to)).await;
                }
            }
        }
    }
}
