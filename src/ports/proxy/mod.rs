//! A Discord for bots in any library. They connect to a node instead.
//!
//! On the cluster's gateway (`--gateway-addr`), any process gets any bot shard at any node:
//!
//! - Bot shard `[i, n]` has exactly the guilds of Discord's formula. They come from the owners' copies, so a start uses
//!   no identify at Discord.
//! - Each event goes to one process, in order, and never twice on one connection. It counts as handled if the process is
//!   alive one second after it has read it.
//! - A shard that moves only delays events. If the entry node goes away, the process resumes at any other.
//!
//! ```text
//!  bot ── HTTP ──▶ server ── upgrade ─▶ conversation ─ claim ──▶ session ◀──▶ relay ◀──▶ the shards' owners
//!                    │                                             └── guilds (what the process knows)
//!                    ├── /apolo/ ──▶ own_api: guilds, and messages between bot shards
//!                    └── other requests ──▶ rest ──▶ Discord's API, with a permit of `rest_limit`
//! ```
//!
//! `per_node` is the per-node port (`--discord-addr`), where a process gets the guilds of its own node. Neither port is
//! encrypted, and by default only this machine can reach them.

mod connection;
mod conversation;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod gateway;
mod guilds;
mod last_refusal;
mod origin;
mod own_api;
mod per_node;
mod rest;
mod server;
mod session;
mod supervised;
mod traffic;

pub use connection::admission::IntentVerdict;
pub use gateway::GatewayPort;
pub use last_refusal::LastRefusal;
pub use own_api::BotMessages;
pub use per_node::Hub;
#[cfg(any(test, feature = "testing"))]
pub use rest::fuzz_detour;
pub use rest::{PortKind, RestPort, discord_reader, discord_sender, serve_rest_detours};
pub use server::Server;
#[cfg(feature = "simulation")]
pub use server::SimulatedPort;
pub use session::ending::{EndingSessions, HeldEvents};
pub use supervised::{BotStart, ClaimBar, StartId, SupervisedConnections, WithheldCommands};
