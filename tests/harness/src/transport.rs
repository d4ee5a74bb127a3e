//! Transports without a node, and their CA.

use std::{sync::Arc, time::Duration};

use apolo::{
    model::{BootEpoch, ClusterId, NodeId, UnixMillis},
    transport::{
        CertificateAuthority, CertificateIdentity, Credentials, Peer, Protocol, Timings, Transport,
        TransportError, TransportOptions, answer,
    },
};
use bytes::Bytes;
use tempfile::TempDir;
use tokio::time::timeout;
use uuid::Uuid;

use crate::{anywhere, until_within};

pub const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0xa901));

/// The time limit of each wait, long enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub const HOUR: Duration = Duration::from_hours(1);

pub fn server(node: u64) -> CertificateIdentity {
    CertificateIdentity::server(CLUSTER, NodeId(node))
}

/// A CA in its own directory.
pub struct Ca {
    pub directory: TempDir,
    pub authority: CertificateAuthority,
}

pub fn ca() -> Ca {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("ca");
    let authority = CertificateAuthority::create(&path, UnixMillis::now()).expect("an authority");
    Ca { directory, authority }
}

impl Ca {
    pub fn path(&self) -> std::path::PathBuf {
        self.directory.path().join("ca")
    }

    pub fn credentials(
        &self,
        identity: &CertificateIdentity,
        lifetime: Duration,
    ) -> Arc<Credentials> {
        let certificate =
            self.authority.mint(identity, lifetime, UnixMillis::now()).expect("a certificate");
        Credentials::new(certificate, self.authority.roots().expect("roots")).expect("credentials")
    }

    pub fn options(&self, node: u64, boot: u64) -> TransportOptions {
        let mut options = TransportOptions::quic(
            anywhere(),
            self.credentials(&server(node), HOUR),
            BootEpoch(boot),
        );
        options.timings = calm();
        options
    }

    /// Starts a node that echoes requests on every protocol.
    pub fn node(&self, node: u64, boot: u64) -> Transport {
        start(self.options(node, boot))
    }
}

/// Timings with which a busy machine loses no connection.
pub fn calm() -> Timings {
    Timings {
        idle: Duration::from_secs(30),
        keep_alive: Duration::from_secs(2),
        connect: Duration::from_secs(10),
        handshake: Duration::from_secs(20),
        ..Timings::default()
    }
}

pub fn start(options: TransportOptions) -> Transport {
    let transport = Transport::start(options).expect("a transport");
    for protocol in Protocol::ALL {
        transport.register(protocol, answer(echo));
    }
    transport
}

pub async fn echo(_peer: Peer, request: Bytes) -> Result<Bytes, apolo::transport::StreamRefused> {
    Ok(request)
}

/// Tells each node the other's address.
pub fn introduce(one: (&Transport, u64), other: (&Transport, u64)) {
    one.0.peer(NodeId(other.1), other.0.address());
    other.0.peer(NodeId(one.1), one.0.address());
}

pub async fn ask(transport: &Transport, node: u64) -> Result<Bytes, TransportError> {
    transport.request(NodeId(node), Protocol::Raft, b"hello", PATIENCE).await
}

/// Waits until `transport` is connected to a peer that `wanted` accepts.
pub async fn connected(transport: &Transport, node: u64, wanted: impl Fn(&Peer) -> bool) -> Peer {
    let mut peer = None;
    until_within(PATIENCE, "the peer is connected", async || {
        peer = transport.connected().into_iter().find(|peer| peer.node == NodeId(node));
        peer.as_ref().is_some_and(&wanted)
    })
    .await;
    peer.expect("it was found")
}

pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("never: {what}"),
    }
}
