//! The public interface of the transport: start it, add peers, register handlers, and send requests.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::{
    sync::{Semaphore, watch},
    time::{timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use apolo_base::log::warn;
use apolo_base::model::{BootEpoch, Format, NodeId, Unpoisoned as _};

use super::{
    Addresses, CloseCode, ConnectionEnded, JoinHandler, PathQuality, Peer, Protocol,
    ProtocolHandler, Stream, StreamError, TransportCounters, TransportError, TransportOptions,
    TransportStartError, allowed, dial,
    limits::{MEETINGS_MAX, STOP},
    link::PeerLink,
    peer::PeerSlot,
    shared::Shared,
};

/// One node's connections to all others. Clones are cheap and share everything. It runs until [`Transport::stop`].
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.fmt(f)
    }
}

impl Transport {
    /// Starts to listen. Peers are added with [`Transport::peer`].
    ///
    /// # Errors
    ///
    /// [`TransportStartError`].
    pub fn start(options: TransportOptions) -> Result<Self, TransportStartError> {
        let counters = Arc::new(TransportCounters::default());
        let medium = options.medium.open(&counters, &options.timings)?;
        let shared = Arc::new(Shared {
            identity: medium.identity,
            boot: options.boot,
            process: rand::random(),
            local: options.local,
            build: options.build,
            profile: options.profile,
            clocks: options.clocks,
            timings: options.timings,
            network: medium.network,
            credentials: medium.credentials,
            router: super::router::Router::default(),
            counters,
            meetings: Arc::new(Semaphore::new(MEETINGS_MAX)),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            seed: options.seed,
            peers: Mutex::new(BTreeMap::new()),
            twin: Mutex::default(),
        });
        shared.spawn(dial::listen(shared.clone()));
        Ok(Self { shared })
    }

    /// This node's identity.
    #[must_use]
    pub fn identity(&self) -> &super::CertificateIdentity {
        &self.shared.identity
    }

    /// This process's boot epoch, which grows with each start of the node.
    #[must_use]
    pub fn boot(&self) -> BootEpoch {
        self.shared.boot
    }

    /// The address on which this node listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.shared.network.address()
    }

    /// The transport's counters.
    #[must_use]
    pub fn counters(&self) -> &TransportCounters {
        &self.shared.counters
    }

    /// How many handshakes that other nodes began are in progress, at most
    /// [`limits::HALF_OPEN_MAX`](super::limits::HALF_OPEN_MAX).
    #[must_use]
    pub fn half_open(&self) -> usize {
        self.shared.network.half_open()
    }

    /// Adds a peer with its addresses, and keeps it connected from now on. Calling this again replaces the addresses.
    pub fn peer(&self, node: NodeId, addresses: impl Into<Addresses>) {
        let Some(slot) = self.shared.slot(node) else { return };
        if slot.locate(addresses.into()) {
            self.shared.spawn(dial::keep(self.shared.clone(), slot));
        }
    }

    /// Stops dialling a peer, and retires its connection.
    pub fn forget(&self, node: NodeId) {
        if let Some(slot) = self.shared.known(node) {
            slot.forget();
        }
    }

    /// Watches whether a peer is connected, and with which properties. `None` for a node that was never added or seen.
    #[must_use]
    pub fn watch(&self, node: NodeId) -> Option<watch::Receiver<Option<Peer>>> {
        self.shared.known(node).map(|slot| slot.peers())
    }

    /// Why a peer is not connected: how the last attempt ended. `None` if it is connected, or was never added.
    #[must_use]
    pub fn why_unreached(&self, node: NodeId) -> Option<String> {
        let slot = self.shared.known(node)?;
        slot.link().is_none().then(|| slot.last_failure())
    }

    /// All connected peers.
    #[must_use]
    pub fn connected(&self) -> Vec<Peer> {
        let peers = self.shared.peers.lock().unpoisoned();
        peers.values().filter_map(|slot| slot.peers().borrow().clone()).collect()
    }

    /// The newest data format that each connected node, this one included, lets the cluster write.
    #[must_use]
    pub fn allowed_formats(&self) -> BTreeMap<NodeId, Format> {
        let own = (self.shared.identity.node, self.shared.local.formats().allows);
        let peers = self.connected().into_iter().map(|peer| (peer.node, peer.allows));
        peers.chain([own]).collect()
    }

    /// The network quality to each connected peer.
    #[must_use]
    pub fn paths(&self) -> Vec<(NodeId, PathQuality)> {
        let peers = self.shared.peers.lock().unpoisoned();
        let links = peers.iter().filter_map(|(node, slot)| Some((*node, slot.link()?.path())));
        links.collect()
    }

    /// Serves `protocol` with `handler` from now on, instead of any earlier handler.
    pub fn register(&self, protocol: Protocol, handler: impl ProtocolHandler) {
        self.shared.router.register(protocol, Box::new(handler));
    }

    /// Refuses all streams for which `bar` returns true, even if the peer's role allows them.
    pub fn bar(&self, bar: impl Fn(NodeId, Protocol) -> bool + Send + Sync + 'static) {
        self.shared.router.bar(Box::new(bar));
    }

    /// Answers the requests of nodes that join with a token with `join_handler`. Until this is called, they are
    /// refused.
    pub fn serve_join_requests(&self, join_handler: impl JoinHandler) {
        self.shared.network.serve_join_requests(Box::new(join_handler));
    }

    /// The address of another process with this node's identity, if one has connected within this time.
    pub fn twin(&self, within: Duration) -> Option<SocketAddr> {
        let seen = *self.shared.twin.lock().unpoisoned();
        seen.filter(|(at, _)| at.elapsed() < within).map(|(_, address)| address)
    }

    /// Sends one frame and waits for the answer, on a stream of its own.
    ///
    /// # Errors
    ///
    /// [`TransportError`], within the deadline. The deadline includes the wait for a connection.
    pub async fn request(
        &self,
        node: NodeId,
        protocol: Protocol,
        request: &[u8],
        within: Duration,
    ) -> Result<Bytes, TransportError> {
        let slot = self.slot_for(node, protocol)?;
        if request.len() > protocol.frame_max() {
            let length = request.len();
            let max = protocol.frame_max();
            return Err(TransportError::TooLarge { length, max });
        }
        let deadline = tokio::time::Instant::now() + within;
        let stream = timeout_at(deadline, self.open_on(&slot, protocol)).await;
        let stream = stream.map_err(|_| unreachable_because(&slot))??;
        match timeout_at(deadline, ask(stream, request, within)).await {
            Ok(answered) => answered.map_err(|error| on_the_way(node, within, error)),
            Err(_) => Err(TransportError::Late { node, within }),
        }
    }

    /// Opens a stream for more than one frame in each direction. Nothing is sent before the first frame, so the peer
    /// does not know of the stream until then.
    ///
    /// # Errors
    ///
    /// [`TransportError`], within the deadline.
    pub async fn open(
        &self,
        node: NodeId,
        protocol: Protocol,
        within: Duration,
    ) -> Result<Stream, TransportError> {
        let slot = self.slot_for(node, protocol)?;
        let opened = timeout(within, self.open_on(&slot, protocol)).await;
        opened.map_err(|_| unreachable_because(&slot))?
    }

    /// Makes a new connection to a peer, which replaces the present one without losing a request. For when the present
    /// one seems stuck.
    pub fn refresh(&self, node: NodeId) {
        if let Some(slot) = self.shared.known(node) {
            let shared = self.shared.clone();
            self.shared.spawn(async move { dial::refresh(&shared, &slot).await });
        }
    }

    /// Connects to the node at `address`, to ask who it is or to join its cluster. The node need not be known, and does
    /// not become a peer.
    ///
    /// # Errors
    ///
    /// How the attempt ended.
    pub async fn meet(
        &self,
        address: SocketAddr,
        within: Duration,
    ) -> Result<Meeting, ConnectionEnded> {
        let met = timeout(within, dial::meet(&self.shared, address)).await;
        let silent = |_| ConnectionEnded::Failed { reason: format!("no answer from {address}") };
        Ok(Meeting { link: met.map_err(silent)?? })
    }

    /// Closes all connections, which tells the peers, and releases the port.
    pub async fn stop(&self) {
        self.shared.stop.cancel();
        let closed = timeout(STOP, async {
            self.shared.network.close("the node is stopping").await;
            self.shared.tasks.close();
            self.shared.tasks.wait().await;
        });
        if closed.await.is_err() {
            warn!("the transport's tasks did not end in time");
        }
        self.shared.router.clear();
        let mut peers = self.shared.peers.lock().unpoisoned();
        for slot in std::mem::take(&mut *peers).into_values() {
            slot.clear();
        }
    }

    fn slot_for(&self, node: NodeId, protocol: Protocol) -> Result<Arc<PeerSlot>, TransportError> {
        if !allowed(self.shared.identity.role, protocol) {
            return Err(TransportError::NotAllowed { protocol });
        }
        if self.shared.stop.is_cancelled() {
            return Err(TransportError::Stopping);
        }
        self.shared.known(node).ok_or(TransportError::Unknown { node })
    }

    /// Opens a stream on the present connection, or on the next one if there is none. Sends nothing.
    async fn open_on(&self, slot: &PeerSlot, protocol: Protocol) -> Result<Stream, TransportError> {
        loop {
            let link = tokio::select! {
                biased;
                () = self.shared.stop.cancelled() => return Err(TransportError::Stopping),
                link = slot.wait_for(|link| link.is_some_and(|link| link.is_usable())) => link,
            };
            let Some(link) = link else { continue };
            let opened = tokio::select! {
                biased;
                opened = link.open(protocol) => opened,
                () = link.retired.cancelled() => continue,
                ended = link.connection.ended() => Err(ended),
            };
            if let Ok(stream) = opened {
                return Ok(stream);
            }
            // The connection has ended. Wait until its guard has removed it.
            slot.wait_for(|next| next.is_none_or(|next| !Arc::ptr_eq(next, &link))).await;
        }
    }
}

/// A short connection to the node at an address, for a question.
#[derive(Debug)]
pub struct Meeting {
    link: Arc<PeerLink>,
}

impl Meeting {
    /// The node there.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.link.peer
    }

    /// The node's identity from its certificate, which includes the cluster.
    #[must_use]
    pub fn identity(&self) -> super::CertificateIdentity {
        self.link.connection.holder().identity
    }

    /// Sends a request of the join protocol, the only one that such a connection allows.
    ///
    /// # Errors
    ///
    /// [`TransportError`], within the deadline.
    pub async fn ask(&self, request: &[u8], within: Duration) -> Result<Bytes, TransportError> {
        let node = self.link.peer.node;
        let asked = async {
            let stream = self.link.open(Protocol::Join).await.map_err(StreamError::Ended)?;
            ask(stream, request, within).await
        };
        match timeout(within, asked).await {
            Ok(answered) => answered.map_err(|error| on_the_way(node, within, error)),
            Err(_) => Err(TransportError::Late { node, within }),
        }
    }
}

impl Drop for Meeting {
    fn drop(&mut self) {
        self.link.connection.close(CloseCode::Superseded, "all was said");
    }
}

async fn ask(mut stream: Stream, request: &[u8], within: Duration) -> Result<Bytes, StreamError> {
    if let Err(error) = stream.send(request, within).await {
        // A peer that refuses a stream gives the reason in both directions. Here it is read from the receiving one.
        return Err(refusal(&mut stream, within).await.unwrap_or(error));
    }
    stream.finish();
    let answer = stream.receive(within).await?.ok_or(StreamError::Truncated)?;
    // The end of the stream has usually arrived with the frame. Reading it here saves telling the peer to stop sending.
    let _end = stream.receive(within).now_or_never();
    Ok(answer)
}

async fn refusal(stream: &mut Stream, within: Duration) -> Option<StreamError> {
    stream.receive(within).await.err().filter(|error| matches!(error, StreamError::Refused(_)))
}

fn unreachable_because(slot: &PeerSlot) -> TransportError {
    TransportError::Unreachable { node: slot.node, last: slot.last_failure() }
}

fn on_the_way(node: NodeId, within: Duration, error: StreamError) -> TransportError {
    match error {
        StreamError::Refused(reason) => TransportError::Refused { node, reason },
        StreamError::Late => TransportError::Late { node, within },
        StreamError::TooLarge { .. } | StreamError::Ended(_) | StreamError::Truncated => {
            TransportError::Lost { node, reason: error }
        }
    }
}
