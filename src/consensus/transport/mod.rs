//! Connections to the other nodes: QUIC with mutual TLS, on one UDP port.
//!
//! Promises:
//!
//! - The peer at the other end of a stream has proven which node of which cluster it is. It can open only the streams
//!   that its role allows.
//! - Two nodes use one connection at a time. After a restart, the connection of the new process replaces the old one.
//! - A request ends by its deadline.
//! - What a peer sends never takes more memory than the bounds in [`limits`] allow.
//!
//! This folder does not interpret the content of streams; `raft`, `control` and others register a handler for each
//! protocol. It does not retry requests. It identifies a peer by its certificate, never by its address.
//!
//! ```text
//!  request, open ─▶ Transport ─▶ PeerSlot ─▶ PeerLink (a connection after its hello) ─▶ Stream of frames
//!                                  ▲ dial: back-off, fresh addresses    │ guard: certificate, age, retirement
//!  ProtocolHandler ◀─ router (role × protocol) ◀─── streams of the peer ┘
//!  ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ network: the trait that both kinds implement ─ ─ ─ ─ ─ ─ ─ ─ ─
//!                  endpoint, quic (real sockets)   simulated (in memory, tokio's clock)
//! ```
//!
//! Call [`Transport::start`] first, then [`Transport::register`] for each protocol and [`Transport::peer`] for each
//! other node. After that, [`Transport::request`] and [`Transport::open`] send data, until [`Transport::stop`].

mod clocks;
mod congestion;
mod counters;
mod dial;
mod driver;
mod endpoint;
mod error;
mod frame;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod greet;
mod guard;
mod hello;
pub mod join;
pub mod limits;
mod link;
mod network;
mod options;
mod ordered_watch;
mod peer;
mod places;
mod protocol;
mod quic;
mod router;
mod service;
mod shared;
mod simulated;
mod socket;
mod stream;
mod tls;
mod udp;

pub use clocks::{Clocks, PeerClock};
pub use counters::TransportCounters;
pub use error::{
    CloseCode, ConnectionEnded, StreamError, StreamRefused, TransportError, TransportStartError,
};
pub use frame::FrameBatch;
pub use hello::{LocalHello, LogStanding, PROTOCOL_MAX, PROTOCOL_MIN};
pub use join::{JoinConnection, JoinError, JoinHandler};
pub use network::PathQuality;
pub use options::{Timings, TransportOptions};
pub use peer::Addresses;
pub use protocol::{Protocol, allowed};
pub use router::{ProtocolHandler, answer};
pub use service::{Meeting, Transport};
pub use simulated::{NetworkConditions, SimulatedNetwork, SimulatedSocket};
pub use socket::UdpBuffers;
pub use stream::{Peer, Stream, StreamReceiver, StreamSender};
pub use tls::{
    AuthorityError, CaRotation, CaRotationStage, CertificateAuthority, CertificateIdentity,
    CertificateRenewal, CertificateRole, Credentials, JoinSecret, JoinToken, JoinTokenError,
    NODE_CERTIFICATE_LIFETIME, NodeCertificate, PeerRefusal, Pin, SigningRequest,
    StoredCertificate, TrustBundle, renew,
};
