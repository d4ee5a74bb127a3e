//! Implements the network trait for one node of the simulated network.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::{
    sync::{Mutex, Semaphore, mpsc, watch},
    time::sleep,
};

use crate::transport::{
    CertificateIdentity, CloseCode, ConnectionEnded, PeerRefusal,
    limits::{HALF_OPEN_MAX, IDLE},
    network::{Connected, DialTarget, IncomingHandshake, Network, NetworkConnection},
    tls,
};

use super::{SimulatedNetwork, connection::SimulatedConnection, wire::Wire, world::Inbox};

/// One node's access to a simulated network.
#[derive(Debug)]
pub struct SimulatedSocket {
    network: SimulatedNetwork,
    address: SocketAddr,
    identity: CertificateIdentity,
    idle: Duration,
    half_open: Arc<Semaphore>,
    sender: mpsc::Sender<IncomingHandshake>,
    arrivals: Mutex<mpsc::Receiver<IncomingHandshake>>,
    closed: watch::Sender<bool>,
}

impl SimulatedSocket {
    pub(super) fn new(
        network: SimulatedNetwork,
        address: SocketAddr,
        identity: CertificateIdentity,
    ) -> Self {
        let (sender, arrivals) = mpsc::channel(HALF_OPEN_MAX);
        Self {
            network,
            address,
            identity,
            idle: IDLE,
            half_open: Arc::new(Semaphore::new(HALF_OPEN_MAX)),
            sender,
            arrivals: Mutex::new(arrivals),
            closed: watch::Sender::new(false),
        }
    }

    pub(in crate::transport) const fn identity(&self) -> &CertificateIdentity {
        &self.identity
    }

    /// Sets the idle timeout, and starts to accept connections.
    pub(in crate::transport) fn with_idle(mut self, idle: Duration) -> Self {
        self.idle = idle;
        let inbox = Inbox {
            identity: self.identity,
            arrivals: self.sender.clone(),
            half_open: self.half_open.clone(),
            idle,
        };
        self.network.open(self.address, inbox);
        self
    }
}

impl Network for SimulatedSocket {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn connect(&self, address: SocketAddr, target: DialTarget) -> BoxFuture<'static, Connected> {
        let network = self.network.clone();
        let own = self.identity;
        let from = self.address;
        let idle = self.idle;
        async move {
            sleep(network.transit(from, address) + network.transit(address, from)).await;
            let blocked = network.is_blocked(from, address) || network.is_blocked(address, from);
            let inbox = if blocked { None } else { network.inbox(address) };
            let Some(inbox) = inbox else {
                // There is no answer. The caller has set a deadline.
                return std::future::pending().await;
            };
            check(&own, &inbox.identity, target)
                .map_err(|refusal| ConnectionEnded::Handshake { reason: refusal.to_string() })?;
            let Ok(place) = inbox.half_open.clone().try_acquire_owned() else {
                return std::future::pending().await;
            };
            let ends = [from, address];
            let wire = Wire::start(&network, ends, [idle, inbox.idle]);
            let [near, far] = [(0, inbox.identity), (1, own)]
                .map(|(side, peer)| SimulatedConnection::new(wire.clone(), side, peer));
            let handshake = async move { Ok(far as Arc<dyn NetworkConnection>) }.boxed();
            if inbox.arrivals.try_send(IncomingHandshake { handshake, place }).is_err() {
                return std::future::pending().await;
            }
            Ok(near as Arc<dyn NetworkConnection>)
        }
        .boxed()
    }

    fn accept(&self) -> BoxFuture<'_, Option<IncomingHandshake>> {
        async move {
            let mut closed = self.closed.subscribe();
            let mut arrivals = self.arrivals.lock().await;
            tokio::select! {
                biased;
                _ = closed.wait_for(|closed| *closed) => None,
                arrival = arrivals.recv() => arrival,
            }
        }
        .boxed()
    }

    fn half_open(&self) -> usize {
        HALF_OPEN_MAX - self.half_open.available_permits()
    }

    fn close(&self, reason: &'static str) -> BoxFuture<'_, ()> {
        async move {
            self.closed.send_replace(true);
            self.network.leave(self.address, &self.sender);
            self.network.close_all(self.address, |wire| {
                wire.close(wire.side_of(self.address), CloseCode::Stopping, reason);
            });
        }
        .boxed()
    }
}

/// Makes the same decision as the certificate check of a real connection.
fn check(
    own: &CertificateIdentity,
    peer: &CertificateIdentity,
    target: DialTarget,
) -> Result<(), PeerRefusal> {
    tls::admit(own, peer)?;
    match target {
        DialTarget::Node(node) if *peer != CertificateIdentity::server(own.cluster, node) => {
            Err(PeerRefusal::OtherNode)
        }
        DialTarget::Node(_) | DialTarget::Anyone => Ok(()),
    }
}
