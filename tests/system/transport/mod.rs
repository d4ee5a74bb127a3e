//! Tests two or more nodes, over real sockets on loopback.

mod authority;
mod certificates;
mod clocks;
mod expiry;
mod handshakes;
mod join_endpoint;
mod joiner;
mod limits;
mod packets;
mod peers;
mod rank;
mod renewal;
pub(crate) mod support;
