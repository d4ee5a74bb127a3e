//! A bot's connection: the WebSocket, its compression, the payloads, and who may connect.
//!
//! The cluster's gateway has an `accepted` connection with a `socket`. `per_node` has its own socket, whose writes wait.
//! Both read `frames`.

pub(super) mod accepted;
pub(super) mod admission;
pub(super) mod bot_payload;
pub(super) mod compression;
pub(super) mod frames;
pub(super) mod socket;
