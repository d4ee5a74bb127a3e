//! A bot's connection: the WebSocket, its compression, the payloads, and who may connect.

pub(super) mod accepted;
pub(super) mod admission;
pub(super) mod bot_payload;
pub(super) mod compression;
pub(super) mod frames;
pub(super) mod socket;
