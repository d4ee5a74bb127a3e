//! The traits that the transport needs of a network. QUIC implements them, and so does the simulated network for tests.
//!
//! A network makes connections to nodes whose identity has been proven, and a connection opens and accepts streams.
//! Everything above (hello, peers, routing, frames, deadlines) is the same for both. Time is tokio's.

use std::{
    fmt,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use rustls::pki_types::CertificateDer;
use tokio::sync::OwnedSemaphorePermit;

use apolo_base::model::NodeId;

use super::{
    CertificateIdentity, CloseCode, ConnectionEnded, JoinHandler, StreamError, tls::Validity,
};

/// Which node a dialling node wants to reach.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum DialTarget {
    /// Only this node.
    Node(NodeId),
    /// Any node with a certificate of a trusted CA.
    Anyone,
}

/// The proven identity of the node at the other end.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    pub(super) identity: CertificateIdentity,
    /// When its certificate is valid; `None` in the simulated network, which has no certificates.
    pub(super) validity: Option<Validity>,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

pub(super) type Connected = Result<Arc<dyn NetworkConnection>, ConnectionEnded>;

/// A handshake that another node began.
pub(super) struct IncomingHandshake {
    pub(super) handshake: BoxFuture<'static, Connected>,
    /// A place among the unfinished handshakes, held until the hello is complete.
    pub(super) place: OwnedSemaphorePermit,
}

/// One node's access to a network.
pub(super) trait Network: fmt::Debug + Send + Sync + 'static {
    /// The address on which this node listens.
    fn address(&self) -> SocketAddr;

    /// Dials. Waits forever if there is no answer, so the caller must set a deadline.
    fn connect(&self, address: SocketAddr, target: DialTarget) -> BoxFuture<'static, Connected>;

    /// The next handshake; `None` once the network is closed.
    fn accept(&self) -> BoxFuture<'_, Option<IncomingHandshake>>;

    /// How many handshakes that other nodes began are in progress.
    fn half_open(&self) -> usize;

    /// Lets nodes without a certificate join with a token. Does nothing in a network without certificates.
    fn serve_join_requests(&self, join_handler: Box<dyn JoinHandler>) {
        drop(join_handler);
    }

    /// Closes all connections and releases the address.
    fn close(&self, reason: &'static str) -> BoxFuture<'_, ()>;
}

/// One connection.
pub(super) trait NetworkConnection: fmt::Debug + Send + Sync + 'static {
    /// The node at the other end.
    fn holder(&self) -> &Holder;

    /// The address of the other end.
    fn remote(&self) -> SocketAddr;

    /// Opens a stream. Waits while the peer does not allow more.
    fn open(&self) -> BoxFuture<'_, Result<Pipe, ConnectionEnded>>;

    /// The next stream that the peer opens.
    fn accept(&self) -> BoxFuture<'_, Result<Pipe, ConnectionEnded>>;

    /// The round-trip time and packet loss.
    fn path(&self) -> PathQuality;

    /// Closes the connection at once. Data that has not arrived yet is lost.
    fn close(&self, code: CloseCode, reason: &str);

    /// Waits until the connection has ended.
    fn ended(&self) -> BoxFuture<'_, ConnectionEnded>;

    /// How the connection ended, if it has.
    fn has_ended(&self) -> Option<ConnectionEnded>;
}

/// The network quality between this node and a peer, over the life of a connection.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PathQuality {
    /// The smoothed round-trip time.
    pub round_trip: Duration,
    /// How many packets were sent.
    pub sent: u64,
    /// How many of them were considered lost.
    pub lost: u64,
}

/// Both halves of a stream.
pub(super) type Pipe = (Box<dyn SendHalf>, Box<dyn ReceiveHalf>);

/// The half that sends to the peer. If it is dropped unfinished, the peer must see a reset; [`super::StreamSender`]
/// ensures this.
pub(super) trait SendHalf: Send + 'static {
    /// Accepts some of the bytes, and returns how many.
    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize, StreamError>>;

    /// Ends the stream. The peer sees the end after all data that was written.
    fn finish(&mut self);

    /// Aborts the stream. The peer sees `code` instead of the remaining data.
    fn reset(&mut self, code: u32);

    /// Sets the priority. Data of streams with a higher priority is sent first.
    fn prioritise(&mut self, priority: i32);
}

/// The half that receives from the peer.
pub(super) trait ReceiveHalf: Send + 'static {
    /// Reads some bytes. Returns 0 at the end of the stream.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, StreamError>>;

    /// Asks the peer to stop sending. The peer sees `code`.
    fn stop(&mut self, code: u32);
}
