//! The Discord-compatible endpoint. A bot in any library connects to its node instead of to Discord, with one changed
//! setting.
//!
//! - The bot gets its guilds from the node's copy, so its start uses no identify at Discord.
//! - The bot's process gets every event that earlier processes have not handled, each once and in order. An event
//!   counts as handled if the process is alive one second after it has read it.
//! - Several processes can share a node's shards, if their libraries call them shard 0 of 4, 1 of 4 and so on. A new
//!   process takes over from the one with the same share.
//! - The connection is not encrypted, and by default only this machine can reach the port.

mod connection;
mod guilds;
mod per_node;
mod rest;
mod server;
mod session;
mod traffic;

pub(crate) use per_node::Hub;
pub use server::Server;
