//! The member's side of the join endpoint.

use std::{fmt, net::IpAddr, sync::Arc};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use quinn::{Connection, Incoming, ServerConfig, VarInt, crypto::rustls::QuicServerConfig};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tokio_util::task::TaskTracker;

use super::{ANSWER_MAX, JOIN_PREFIX, REQUEST, REQUEST_MAX, TALK, transport};
use crate::transport::{
    Credentials, PeerRefusal, StreamError, TransportStartError,
    counters::TransportCounters,
    frame::{FrameReader, FrameWriter},
    limits::HANDSHAKE,
    tls,
};
use apolo_base::log::debug;

/// How many joining nodes are served at once.
const JOIN_CONNECTIONS_MAX: usize = 16;

/// Answers join requests.
pub trait JoinHandler: Send + Sync + 'static {
    /// Returns the answer to a request from `source`. Only the address is proven; the handler has to check everything
    /// else.
    fn answer(&self, source: IpAddr, request: Bytes) -> BoxFuture<'static, Bytes>;
}

/// Accepts connections of joining nodes. It refuses them until it has a handler.
pub(in crate::transport) struct JoinEndpoint {
    config: Arc<ServerConfig>,
    join_handler: ArcSwapOption<Box<dyn JoinHandler>>,
    places: Arc<Semaphore>,
    talks: TaskTracker,
    handshake: std::time::Duration,
    counters: Arc<TransportCounters>,
}

impl fmt::Debug for JoinEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinEndpoint")
            .field("open", &self.join_handler.load().is_some())
            .finish_non_exhaustive()
    }
}

impl JoinEndpoint {
    pub(in crate::transport) fn new(
        credentials: &Arc<Credentials>,
        counters: &Arc<TransportCounters>,
        handshake: std::time::Duration,
    ) -> Result<Self, TransportStartError> {
        let config = QuicServerConfig::try_from(tls::accepting(credentials)?)
            .map_err(|error| TransportStartError::Quic(error.to_string()))?;
        let mut config = ServerConfig::with_crypto(Arc::new(config));
        config.transport_config(Arc::new(transport())).migration(false);
        Ok(Self {
            config: Arc::new(config),
            join_handler: ArcSwapOption::empty(),
            places: Arc::new(Semaphore::new(JOIN_CONNECTIONS_MAX)),
            talks: TaskTracker::new(),
            handshake: handshake.min(HANDSHAKE),
            counters: counters.clone(),
        })
    }

    pub(in crate::transport) fn open(&self, join_handler: Box<dyn JoinHandler>) {
        self.join_handler.store(Some(Arc::new(join_handler)));
    }

    /// Whether the first packet is marked as a join request. The mark proves nothing.
    pub(in crate::transport) fn is_join_request(incoming: &Incoming) -> bool {
        incoming.orig_dst_cid().starts_with(JOIN_PREFIX)
    }

    /// Serves a joining node in a task of its own. `half_open` is the connection's place among the unfinished
    /// handshakes.
    pub(in crate::transport) fn answer(&self, incoming: Incoming, half_open: OwnedSemaphorePermit) {
        let Some(join_handler) = self.join_handler.load_full() else { return incoming.refuse() };
        let Ok(place) = self.places.clone().try_acquire_owned() else {
            self.counters.refuse(PeerRefusal::TooMany);
            return incoming.refuse();
        };
        let config = self.config.clone();
        let handshake = self.handshake;
        self.talks.spawn(async move {
            let _place = place;
            let Ok(connecting) = incoming.accept_with(config) else { return };
            let connection = match timeout(handshake, connecting).await {
                Ok(Ok(connection)) => connection,
                Ok(Err(error)) => return debug!(%error, "the handshake with a joining node failed"),
                Err(_) => return debug!("the handshake with a joining node took too long"),
            };
            drop(half_open);
            let talked = tokio::select! {
                talked = timeout(TALK, talk(&connection, join_handler.as_ref().as_ref())) => talked,
                _ = connection.closed() => return,
            };
            if let Ok(Err(error)) = talked {
                debug!(%error, source = %connection.remote_address(), "the exchange with a joining node failed");
            }
            connection.close(VarInt::from_u32(0), b"all was said");
        });
    }

    /// Waits until all exchanges have ended. The QUIC endpoint must be closed already.
    pub(in crate::transport) async fn closed(&self) {
        self.join_handler.store(None);
        self.talks.close();
        self.talks.wait().await;
    }
}

async fn talk(connection: &Connection, join_handler: &dyn JoinHandler) -> Result<(), StreamError> {
    let accepted = timeout(REQUEST, connection.accept_bi()).await.map_err(|_| StreamError::Late)?;
    let (send, receive) = accepted.map_err(|error| crate::transport::quic::ended(&error))?;
    // Without this, QUIC would allow a new stream as soon as the first one has ended.
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(0));
    let mut reader = FrameReader::new(Box::new(receive), REQUEST_MAX);
    let mut writer = FrameWriter::new(Box::new(send), None, ANSWER_MAX, 0);
    let request = reader.next(REQUEST).await?.ok_or(StreamError::Truncated)?;
    let answer = join_handler.answer(connection.remote_address().ip(), request).await;
    writer.send(&answer, REQUEST).await?;
    writer.finish();
    // The joining node closes the connection once it has the answer. If this side closed it, the answer might get lost.
    connection.closed().await;
    Ok(())
}
