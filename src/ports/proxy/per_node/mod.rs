//! The port of `--discord-addr`, where a process gets the guilds of its own node.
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
//! 3. `opening` gathers the guilds and the unhandled events, and `introduce` sends READY and, once that has been read,
//!    the guilds.
//! 4. `session` sends the events. `known` decides which ones, and `journal` tracks what the process has read.
//!    `named` tells joins from the guilds of a new Discord session.
//! 5. When shards move, `introduce` sends the bot their guilds, in the way that its `library` needs. `kept` says
//!    which other guilds a READY must name, from `all_guilds` and `fetched`.

mod all_guilds;
mod commands;
mod connection;
mod fetched;
mod hub;
mod introduce;
mod kept;
mod known;
mod members;
mod named;
mod opening;
mod session;
mod share_claims;
mod socket;
mod succession;
mod voice;

pub use all_guilds::GuildMemory;
pub(super) use connection::PerNodeConnection;
pub use hub::Hub;
