//! A bot's connection: the WebSocket, its compression, the payloads, and who may connect.
//!
//! `serve` leads a connection to the cluster's gateway from HELLO to its session, over a `wire`. `per_node` has its own
//! steps, over a `line`.

pub(super) mod admission;
pub(super) mod answers;
pub(super) mod bot_payload;
pub(super) mod compression;
pub(super) mod line;
pub(super) mod serve;
pub(super) mod wire;
