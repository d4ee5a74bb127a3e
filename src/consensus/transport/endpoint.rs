//! The QUIC endpoint: one UDP socket that both dials and accepts connections.

use std::{fmt, net::SocketAddr, sync::Arc};

use futures_util::future::{BoxFuture, FutureExt as _};
use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, Incoming, MtuDiscoveryConfig,
    ServerConfig, TransportConfig, VarInt,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};

use apolo_base::model::canonical;

use super::{
    CloseCode, ConnectionEnded, Credentials, JoinHandler, PeerRefusal, Timings,
    TransportStartError,
    congestion::FlooredCubicFactory,
    counters::TransportCounters,
    driver::DriverRuntime,
    join::JoinEndpoint,
    limits::{
        CONNECTION_WINDOW, HALF_OPEN_MAX, HALF_OPEN_RETRY, INCOMING_BYTES, INCOMING_BYTES_TOTAL,
        INCOMING_MAX, INITIAL_ROUND_TRIP, PACKET_MAX, SEND_WINDOW, STREAM_WINDOW, STREAMS_MAX,
        UNACKNOWLEDGED_MAX,
    },
    network::{Connected, DialTarget, IncomingHandshake, Network},
    quic::{QuicConnection, ended},
    socket, tls,
};

/// The real network: one node's QUIC endpoint.
pub(super) struct QuicNetwork {
    endpoint: Endpoint,
    address: SocketAddr,
    client: ClientConfig,
    credentials: Arc<Credentials>,
    counters: Arc<TransportCounters>,
    half_open: Arc<Semaphore>,
    join_endpoint: JoinEndpoint,
}

impl fmt::Debug for QuicNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuicNetwork").field("address", &self.address).finish_non_exhaustive()
    }
}

impl QuicNetwork {
    pub(super) fn start(
        address: SocketAddr,
        credentials: &Arc<Credentials>,
        counters: &Arc<TransportCounters>,
        timings: &Timings,
        segmentation_offload: bool,
    ) -> Result<Self, TransportStartError> {
        let unusable = |error: &dyn fmt::Display| TransportStartError::Quic(error.to_string());
        let transport = Arc::new(transport(timings, segmentation_offload)?);
        let server = QuicServerConfig::try_from(tls::server(credentials, counters)?)
            .map_err(|error| unusable(&error))?;
        let mut server = ServerConfig::with_crypto(Arc::new(server));
        server
            .transport_config(transport.clone())
            // Nodes do not change their address: a new address means a new connection.
            .migration(false)
            .max_incoming(INCOMING_MAX)
            .incoming_buffer_size(INCOMING_BYTES)
            .incoming_buffer_size_total(INCOMING_BYTES_TOTAL);
        let client = QuicClientConfig::try_from(tls::client(credentials, counters)?)
            .map_err(|error| unusable(&error))?;
        let mut client = ClientConfig::new(Arc::new(client));
        client.transport_config(transport);
        let bound = |reason| TransportStartError::Bind { address, reason };
        let socket = socket::bind(address).map_err(bound)?;
        let address = socket.local_addr().map_err(bound)?;
        let runtime = Arc::new(DriverRuntime(Handle::current()));
        let mut config = EndpointConfig::default();
        config.max_udp_payload_size(PACKET_MAX).map_err(|error| unusable(&error))?;
        let endpoint = Endpoint::new(config, Some(server), socket, runtime).map_err(bound)?;
        Ok(Self {
            join_endpoint: JoinEndpoint::new(credentials, counters, timings.handshake)?,
            endpoint,
            address,
            client,
            credentials: credentials.clone(),
            counters: counters.clone(),
            half_open: Arc::new(Semaphore::new(HALF_OPEN_MAX)),
        })
    }

    /// Decides what happens to a connection's first packet. It gets a place among the unfinished handshakes, is asked
    /// to prove its address, or is ignored.
    fn place(&self, incoming: Incoming) -> Option<(Incoming, OwnedSemaphorePermit)> {
        if self.half_open() >= HALF_OPEN_RETRY
            && incoming.may_retry()
            && !incoming.remote_address_validated()
        {
            self.counters.retry();
            // This can't fail, because `may_retry` was checked above.
            let _ = incoming.retry();
            return None;
        }
        match self.half_open.clone().try_acquire_owned() {
            Ok(place) => Some((incoming, place)),
            Err(_) => {
                self.counters.refuse(PeerRefusal::TooMany);
                incoming.ignore();
                None
            }
        }
    }
}

fn transport(
    timings: &Timings,
    segmentation_offload: bool,
) -> Result<TransportConfig, TransportStartError> {
    let idle = timings.idle.try_into();
    let idle =
        idle.map_err(|_| TransportStartError::Quic("the idle timeout is too long".to_owned()))?;
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(PACKET_MAX);
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements
        .ack_eliciting_threshold(UNACKNOWLEDGED_MAX.into())
        .reordering_threshold(VarInt::from_u32(1));
    let mut transport = TransportConfig::default();
    transport
        .mtu_discovery_config(Some(discovery))
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(timings.keep_alive))
        .initial_rtt(INITIAL_ROUND_TRIP)
        .congestion_controller_factory(Arc::new(FlooredCubicFactory))
        .max_concurrent_bidi_streams(STREAMS_MAX.into())
        // apolo does not use unidirectional streams or datagrams, so peers can't either.
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .ack_frequency_config(Some(acknowledgements))
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(CONNECTION_WINDOW.into())
        .send_window(SEND_WINDOW)
        .enable_segmentation_offload(segmentation_offload);
    Ok(transport)
}

impl Network for QuicNetwork {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn connect(&self, address: SocketAddr, target: DialTarget) -> BoxFuture<'static, Connected> {
        let name = match target {
            DialTarget::Node(node) => tls::name_of(self.credentials.identity().cluster, node),
            DialTarget::Anyone => tls::MEET.to_owned(),
        };
        // An older node may report a peer's IPv4 address in the mapped form that a socket on `[::]` shows.
        let address = canonical(address);
        let connecting = self.endpoint.connect_with(self.client.clone(), address, &name);
        async move {
            let connecting = connecting
                .map_err(|error| ConnectionEnded::Failed { reason: error.to_string() })?;
            QuicConnection::take(connecting.await.map_err(|error| ended(&error))?)
        }
        .boxed()
    }

    fn accept(&self) -> BoxFuture<'_, Option<IncomingHandshake>> {
        async move {
            loop {
                let incoming = self.endpoint.accept().await?;
                let Some((incoming, place)) = self.place(incoming) else { continue };
                if JoinEndpoint::is_join_request(&incoming) {
                    self.join_endpoint.answer(incoming, place);
                    continue;
                }
                let counters = self.counters.clone();
                let handshake = async move {
                    let connection = incoming.await.map_err(|error| {
                        if let Some(refusal) = refusal(&error) {
                            counters.refuse(refusal);
                        }
                        ended(&error)
                    })?;
                    QuicConnection::take(connection)
                };
                return Some(IncomingHandshake { handshake: handshake.boxed(), place });
            }
        }
        .boxed()
    }

    fn half_open(&self) -> usize {
        HALF_OPEN_MAX - self.half_open.available_permits()
    }

    fn serve_join_requests(&self, join_handler: Box<dyn JoinHandler>) {
        self.join_endpoint.open(join_handler);
    }

    fn close(&self, reason: &'static str) -> BoxFuture<'_, ()> {
        async move {
            self.endpoint.close(VarInt::from_u32(CloseCode::Stopping as u32), reason.as_bytes());
            self.join_endpoint.closed().await;
            self.endpoint.wait_idle().await;
        }
        .boxed()
    }
}

/// Why a handshake failed on this side. `None` if the certificate check has already counted the refusal.
fn refusal(error: &quinn::ConnectionError) -> Option<PeerRefusal> {
    /// The TLS alerts (RFC 8446, 6) from `bad_certificate` to `unknown_ca`.
    const CERTIFICATE: std::ops::RangeInclusive<u64> = 42..=48;
    const CERTIFICATE_REQUIRED: u64 = 116;
    const NO_APPLICATION_PROTOCOL: u64 = 120;
    /// QUIC sends a TLS alert as error code 0x100 plus the alert's number (RFC 9001, 4.8).
    const CRYPTO: u64 = 0x100;
    let quinn::ConnectionError::TransportError(error) = error else { return None };
    match u64::from(error.code).checked_sub(CRYPTO) {
        Some(CERTIFICATE_REQUIRED) => Some(PeerRefusal::NoCertificate),
        Some(NO_APPLICATION_PROTOCOL) => Some(PeerRefusal::OtherProtocol),
        Some(alert) if CERTIFICATE.contains(&alert) => None,
        _ => Some(PeerRefusal::Handshake),
    }
}
