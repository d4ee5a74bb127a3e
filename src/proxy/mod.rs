//! The Discord-compatible endpoint. A bot in any library connects to its node instead of to Discord, with one changed
//! setting.
//!
//! - The bot gets its guilds from the node's copy, so its start uses no identify at Discord.
//! - The bot's process gets every event that earlier processes have not handled, each once and in order. An event
//!   counts as handled if the process is alive one second after it has read it.
//! - Several processes can share a node's shards, if their libraries call them shard 0 of 4, 1 of 4 and so on. A new
//!   process takes over from the one with the same share.
//! - The connection is not encrypted, and by default only this machine can reach the port.
//!
//! ```text
//!  bot ── HTTP ──▶ server ── upgrade ──▶ connection ◀── session ◀── groups::Subscription (events)
//!                    │                     │     ▲
//!                    │                     │     └── opening ◀── guilds::GuildReader (READY and guilds)
//!                    │                     ├── commands ──▶ agent::ShardRegistry (gateway commands)
//!                    │                     └── members ──▶ guilds::MemberList (requests for members)
//!                    └── other requests ──▶ rest ──▶ Discord's API
//! ```
//!
//! A connection in order:
//!
//! 1. `connection` sends HELLO and waits for IDENTIFY or RESUME, which `admission` checks.
//! 2. `share_claims` waits until the process that has these shards hands over. With `succession`, the old process
//!    handles some events until the new one is ready.
//! 3. `opening` gathers the guilds and the unhandled events, and `introduce` sends READY and the guilds.
//! 4. `session` sends the events. `known` decides which ones, and `journal` tracks what the process has read.
//! 5. When shards move, `introduce` sends the bot their guilds, in the way that its `library` needs.

mod admission;
mod answers;
mod bot_payload;
mod commands;
mod compression;
mod connection;
mod introduce;
mod journal;
mod known;
mod library;
mod line;
mod member_request;
mod members;
mod opening;
mod ready;
mod rest;
mod rest_body;
mod rest_forward;
mod rest_route;
#[cfg(test)]
mod rest_tests;
mod server;
mod session;
mod share_claims;
mod succession;
mod suspects;
mod traffic;
mod voice;

pub(crate) use server::Hub;
pub use server::Server;
