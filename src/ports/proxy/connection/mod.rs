//! A bot's connection: the WebSocket, its compression, the payloads, and who may connect.
//!
//! `serve` leads a connection to the cluster's gateway from HELLO to its session, over a `socket`. `per_node` has its own
//! steps, and a socket whose writes wait. Both read `frames`.

pub(super) mod admission;
pub(super) mod bot_payload;
pub(super) mod compression;
pub(super) mod frames;
pub(super) mod serve;
pub(super) mod socket;
