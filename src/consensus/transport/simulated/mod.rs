//! A simulated network in memory, on tokio's clock. It replaces QUIC in tests that pause time, kill nodes and cut
//! connections.
//!
//! Promises:
//!
//! - It behaves like QUIC towards the transport: streams keep their order, silence is noticed after the idle timeout,
//!   and the message that a connection was closed may get lost.
//! - On a single-threaded runtime with paused time, every run with the same seed is the same.
//!
//! It does not model certificates, packets or congestion. A lost packet is only a delay, because QUIC would send it
//! again.

mod connection;
mod pipe;
mod socket;
mod wire;
mod world;

pub use socket::SimulatedSocket;
pub use world::{NetworkConditions, SimulatedNetwork};
