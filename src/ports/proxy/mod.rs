//! A Discord for bots in any library. They connect to a node instead.
//!
//! On the cluster's gateway (`--gateway-addr`), any process gets any bot shard at any node:
//!
//! - Bot shard `[i, n]` has exactly the guilds of Discord's formula. They come from the owners' copies, so a start uses
//!   no identify at Discord.
//! - Each event goes to one process, in order, and never twice on one connection. It counts as handled if the process is
//!   alive one second after it has read it.
//! - A shard that moves only delays events. If the entry node goes away, the process resumes at any other.
//! - Commands that have waited crash at most two processes in a row (`supervised/waiting.rs`).
//!
//! ```text
//!  bot ── HTTP ──▶ server ── upgrade ─▶ conversation ─ claim ──▶ session ◀──▶ relay ◀──▶ the shards' owners
//!                    │                                             └── guilds (what the process knows)
//!                    ├── /apolo/ ──▶ own_api: guilds, and messages between bot shards
//!                    └── other requests ──▶ rest ──▶ Discord's API, with a permit of `rest_limit`
//! ```
//!
//! The port is not encrypted, and by default only this machine can reach it.
//!
//! A process on the cluster's gateway, from its start to its end:
//!
//! 1. Once the process has the claim, its session subscribes at the owner of each shard that can have its guilds. Each
//!    subscription limits the bytes that may be on their way (`session/subscriptions`).
//! 2. The session sends READY. Nothing follows until the process has read it, because discord.js would handle the guilds
//!    first. Each guild then comes as it was before its first waiting event (`session/load.rs`).
//! 3. If the URL has `apolo_starting`, events wait until the process reports with op 100 that it is ready
//!    (`session/ready.rs`).
//! 4. The session filters events by intents, numbers them and writes them. A ping follows within 100 ms, and its pong shows
//!    how far the process has read (`session/journal.rs`).
//! 5. When a shard moves, the session subscribes at the new owner, and skips the events that Discord repeats
//!    (`session/feed.rs`).
//! 6. If another process wants the claim, or the node stops, the session sends a last ping. It releases the claim once the
//!    owners have confirmed its last acknowledgements (`session/life`). A RESUME also releases the claim first, even on the
//!    same node.
//!
//! A deploy can fail after the claim has moved. If the new process exits, the old one continues without a second READY
//! (`session/memory.rs`). `backlog` describes which events it gets in between.
//!
//! A bot may log in several times. One of its clients then gets the claim, and that session passes each event on to the
//! others. The claim moves between them without a gap or new guilds (`supervised/clients`, `session/succession.rs`).

mod connection;
mod conversation;
mod counters;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod gateway;
mod guilds;
mod last_refusal;
mod origin;
mod own_api;
mod rest;
mod server;
mod session;
mod supervised;
mod traffic;

pub use connection::admission::IntentVerdict;
pub use counters::{BotShardCounters, BotShardCounts};
pub use gateway::GatewayPort;
pub use last_refusal::LastRefusal;
pub use own_api::BotMessages;
#[cfg(any(test, feature = "testing"))]
pub use rest::fuzz_detour;
pub use rest::{PortKind, RestPort, discord_reader, discord_sender, serve_rest_detours};
pub use server::Server;
#[cfg(feature = "simulation")]
pub use server::SimulatedPort;
pub use session::ending::{EndingSessions, StoppedEvents};
pub use supervised::{BotStart, ClaimBar, StartId, SupervisedConnections, WithheldCommands};
