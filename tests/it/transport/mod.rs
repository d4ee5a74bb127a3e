//! Tests two or more nodes, over real sockets on loopback and in the simulated network.

mod authority;
mod certificates;
mod clocks;
mod expiry;
mod figures;
mod handshakes;
mod join_endpoint;
mod joiner;
mod limits;
mod packets;
mod peers;
mod rank;
mod renewal;
mod simulated;
pub(crate) mod support;
