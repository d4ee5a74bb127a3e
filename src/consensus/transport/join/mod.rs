//! The join endpoint, where a node without a certificate asks for one.
//!
//! Promises:
//!
//! - A connection to this endpoint gets one stream, for one request of at most [`REQUEST_MAX`] bytes and one answer. It
//!   reaches no other code of this node.
//! - A connection without a certificate can speak only `apolo-join/1`.
//! - The joining node sends nothing before it has verified that the other end is a member, with a certificate of the CA
//!   that its token names.
//!
//! This folder does not interpret the requests; `invite` does. Joining nodes and peers have separate TLS
//! configurations. The connection id in the first packet says which one to use. If that id is wrong, the handshake
//! fails by the rules of the configuration that it selected.
//!
//! ```text
//!  joining node                                                                  member
//!  JoinConnection ──(connection id "apolo-join…", ALPN apolo-join/1, no certificate)──▶ JoinEndpoint ─▶ JoinHandler
//! ```

mod client;
mod server;

pub use client::{JoinConnection, JoinError};
pub use server::JoinHandler;

pub(super) use server::JoinEndpoint;

use std::time::Duration;

use quinn::{ConnectionId, TransportConfig, VarInt};
use rand::RngExt as _;

/// The longest request. A token, a name and a signing request take less than 2 KiB.
pub const REQUEST_MAX: usize = 8 * 1024;

/// The longest answer: a certificate and a few CA certificates.
pub const ANSWER_MAX: usize = 64 * 1024;

/// The time from the end of the handshake to the end of the answer. The answer waits for a commit, which may take 5 s.
const TALK: Duration = Duration::from_secs(15);

/// The time from the end of the handshake to the end of the request.
const REQUEST: Duration = Duration::from_secs(5);

/// Such a connection ends after this long without a packet.
const IDLE: Duration = Duration::from_secs(5);

/// The beginning of the first packet's connection id, which marks a join request.
const JOIN_PREFIX: &[u8; 10] = b"apolo-join";

/// The length of that connection id (RFC 9000, 17.2). The bytes after [`JOIN_PREFIX`] are random, as QUIC requires.
const CONNECTION_ID: usize = 20;

fn join_connection_id() -> ConnectionId {
    let mut bytes = [0; CONNECTION_ID];
    rand::rng().fill(&mut bytes[..]);
    bytes[..JOIN_PREFIX.len()].copy_from_slice(JOIN_PREFIX);
    ConnectionId::new(&bytes)
}

/// One bidirectional stream, and windows that are large enough for one request and its answer.
fn transport() -> TransportConfig {
    let mut transport = TransportConfig::default();
    let idle = IDLE.try_into().expect("a constant that fits");
    transport
        .max_idle_timeout(Some(idle))
        .initial_rtt(super::limits::INITIAL_ROUND_TRIP)
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .ack_frequency_config(None)
        .stream_receive_window(VarInt::from_u32(ANSWER_MAX as u32))
        .receive_window(VarInt::from_u32(ANSWER_MAX as u32))
        .send_window(ANSWER_MAX as u64);
    transport
}
