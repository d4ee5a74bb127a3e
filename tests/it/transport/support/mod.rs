//! Nodes, their CA, and waits with a time limit.

pub(crate) mod load;
pub(crate) mod raw;
pub(crate) mod relay;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use apolo::{
    model::{BootEpoch, ClusterId, NodeId, UnixMillis},
    transport::{
        CertificateAuthority, CertificateIdentity, Credentials, Peer, Protocol, Timings, Transport,
        TransportError, TransportOptions, answer,
    },
};
use bytes::Bytes;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

pub(crate) const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0xa901));

/// The time limit of each wait, long enough for a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) const HOUR: Duration = Duration::from_hours(1);

/// Any free port on loopback.
pub(crate) fn anywhere() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
}

pub(crate) fn server(node: u64) -> CertificateIdentity {
    CertificateIdentity::server(CLUSTER, NodeId(node))
}

/// A CA in its own directory.
pub(crate) struct Ca {
    pub(crate) directory: TempDir,
    pub(crate) authority: CertificateAuthority,
}

pub(crate) fn ca() -> Ca {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("ca");
    let authority = CertificateAuthority::create(&path, UnixMillis::now()).expect("an authority");
    Ca { directory, authority }
}

impl Ca {
    pub(crate) fn path(&self) -> std::path::PathBuf {
        self.directory.path().join("ca")
    }

    pub(crate) fn credentials(
        &self,
        identity: &CertificateIdentity,
        lifetime: Duration,
    ) -> Arc<Credentials> {
        let certificate =
            self.authority.mint(identity, lifetime, UnixMillis::now()).expect("a certificate");
        Credentials::new(certificate, self.authority.roots().expect("roots")).expect("credentials")
    }

    pub(crate) fn options(&self, node: u64, boot: u64) -> TransportOptions {
        let mut options = TransportOptions::quic(
            anywhere(),
            self.credentials(&server(node), HOUR),
            BootEpoch(boot),
        );
        options.timings = calm();
        options
    }

    /// Starts a node that echoes requests on every protocol.
    pub(crate) fn node(&self, node: u64, boot: u64) -> Transport {
        start(self.options(node, boot))
    }
}

/// Timings with which a busy machine loses no connection.
pub(crate) fn calm() -> Timings {
    Timings {
        idle: Duration::from_secs(30),
        keep_alive: Duration::from_secs(2),
        connect: Duration::from_secs(10),
        handshake: Duration::from_secs(20),
        ..Timings::default()
    }
}

pub(crate) fn start(options: TransportOptions) -> Transport {
    let transport = Transport::start(options).expect("a transport");
    for protocol in Protocol::ALL {
        transport.register(protocol, answer(echo));
    }
    transport
}

pub(crate) async fn echo(
    _peer: Peer,
    request: Bytes,
) -> Result<Bytes, apolo::transport::StreamRefused> {
    Ok(request)
}

/// Tells each node the other's address.
pub(crate) fn introduce(one: (&Transport, u64), other: (&Transport, u64)) {
    one.0.peer(NodeId(other.1), other.0.address());
    other.0.peer(NodeId(one.1), one.0.address());
}

pub(crate) async fn ask(transport: &Transport, node: u64) -> Result<Bytes, TransportError> {
    transport.request(NodeId(node), Protocol::Raft, b"hello", PATIENCE).await
}

/// Waits until `transport` is connected to a peer that `wanted` accepts.
pub(crate) async fn connected(
    transport: &Transport,
    node: u64,
    wanted: impl Fn(&Peer) -> bool,
) -> Peer {
    let mut peer = None;
    until("the peer is connected", || {
        peer = transport.connected().into_iter().find(|peer| peer.node == NodeId(node));
        peer.as_ref().is_some_and(&wanted)
    })
    .await;
    peer.expect("it was found")
}

/// Waits until a condition holds. The time limit follows the test's clock, which may be paused.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "never: {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("never: {what}"),
    }
}
