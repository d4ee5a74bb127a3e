//! One connection to a peer after its hello: its streams, its age, and whether it has been replaced.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
};

use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    ConnectionEnded, Peer, Protocol, Stream,
    frame::{FrameReader, FrameWriter},
    hello::ConnectionPurpose,
    network::{NetworkConnection, PathQuality},
    places::{StreamPlace, StreamPlaces},
    shared::Shared,
};

/// Decides which of two connections to the same peer is kept: the greater one. Both sides come to the same result.
///
/// The fields are compared in this order:
///
/// 1. The boot epochs, first that of the node with the lower id. A restarted process makes all its earlier connections
///    invalid.
/// 2. The serial. The dialling node sets it above every serial that it has seen, so that a connection that replaces a
///    living one wins.
/// 3. Who dialled. If both sides dialled at the same moment, the serials are equal, and the connection that the node
///    with the lower id dialled stays.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ConnectionRank {
    pub(super) boots: [u64; 2],
    pub(super) serial: u64,
    pub(super) by_lower: bool,
}

/// A connection whose hello is complete.
pub(super) struct PeerLink {
    pub(super) shared: Arc<Shared>,
    pub(super) connection: Arc<dyn NetworkConnection>,
    pub(super) peer: Peer,
    pub(super) purpose: ConnectionPurpose,
    pub(super) rank: ConnectionRank,
    pub(super) dialled: bool,
    /// The number of this node's certificate that the peer has seen; it grows with each renewal.
    pub(super) certificate_number: u64,
    pub(super) since: Instant,
    /// Cancelled when another connection has replaced this one.
    pub(super) retired: CancellationToken,
    opened: StreamPlaces,
    served: StreamPlaces,
    active: Arc<AtomicUsize>,
    misconduct: AtomicU64,
    _meeting: Option<OwnedSemaphorePermit>,
}

/// The result of the hello.
pub(super) struct SettledHello {
    pub(super) peer: Peer,
    pub(super) purpose: ConnectionPurpose,
    pub(super) rank: ConnectionRank,
    pub(super) dialled: bool,
    pub(super) certificate_number: u64,
    /// The place among the connections that were made for a single question, if this is one.
    pub(super) meeting: Option<OwnedSemaphorePermit>,
}

impl fmt::Debug for PeerLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerLink")
            .field("node", &self.peer.node)
            .field("rank", &self.rank)
            .field("dialled", &self.dialled)
            .finish_non_exhaustive()
    }
}

impl PeerLink {
    pub(super) fn path(&self) -> PathQuality {
        self.connection.path()
    }

    pub(super) fn new(
        shared: Arc<Shared>,
        connection: Arc<dyn NetworkConnection>,
        settled: SettledHello,
    ) -> Arc<Self> {
        Arc::new(Self {
            shared,
            connection,
            peer: settled.peer,
            purpose: settled.purpose,
            rank: settled.rank,
            dialled: settled.dialled,
            certificate_number: settled.certificate_number,
            since: Instant::now(),
            retired: CancellationToken::new(),
            opened: StreamPlaces::new(),
            served: StreamPlaces::new(),
            active: Arc::default(),
            misconduct: AtomicU64::new(0),
            _meeting: settled.meeting,
        })
    }

    /// Opens a stream. Waits until fewer streams of its class are open than allowed.
    pub(super) async fn open(&self, protocol: Protocol) -> Result<Stream, ConnectionEnded> {
        let closed = |_| ConnectionEnded::ByUs;
        let permit = self.opened.of(protocol).acquire_owned().await.map_err(closed)?;
        let place = StreamPlace::new(permit, &self.active);
        let (send, receive) = self.connection.open().await?;
        let max = protocol.frame_max();
        let tag = Some(protocol as u8);
        let writer = FrameWriter::new(send, tag, max, protocol.priority());
        Ok(Stream::new(
            protocol,
            writer,
            FrameReader::new(receive, max),
            place,
            self.retired.clone(),
        ))
    }

    /// Takes a place for a stream that the peer has opened. `None` if the peer has too many open.
    pub(super) fn serve_place(&self, protocol: Protocol) -> Option<StreamPlace> {
        let permit = self.served.of(protocol).try_acquire_owned().ok()?;
        Some(StreamPlace::new(permit, &self.active))
    }

    /// How many streams are open, in both directions.
    pub(super) fn active(&self) -> usize {
        self.active.load(SeqCst)
    }

    /// Counts a stream that was refused because of the peer's own mistake. Returns the new total.
    pub(super) fn misconduct(&self) -> u64 {
        self.misconduct.fetch_add(1, SeqCst) + 1
    }

    /// Whether new streams can be opened.
    pub(super) fn is_usable(&self) -> bool {
        !self.retired.is_cancelled() && self.connection.has_ended().is_none()
    }
}
