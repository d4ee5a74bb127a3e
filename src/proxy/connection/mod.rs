//! What both ports share of a bot's connection: the WebSocket, its compression, the payloads, and who may connect.

pub(super) mod admission;
pub(super) mod answers;
pub(super) mod bot_payload;
pub(super) mod compression;
pub(super) mod line;
