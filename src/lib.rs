//! Runs a Discord bot's gateway shards on several machines at once. When one dies, the others resume its shards within
//! about two seconds, from the last event that the bot has handled. No Redis or other store is needed.
//!
//! This library is for bots in Rust, which run in the same process as their node. Bots in other languages use the
//! `apolo` binary.
//!
//! # A first bot
//!
//! ```no_run
//! use apolo::{Apolo, twilight_model::gateway::event::DispatchEvent};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let bot = Apolo::from_env()?.on_event(|context, event| async move {
//!         if let Some(DispatchEvent::MessageCreate(message)) = event.typed() {
//!             println!("shard {}: {}", context.shard(), message.content);
//!         }
//!     });
//!     bot.run().await?;
//!     Ok(())
//! }
//! ```
//!
//! [`Apolo::from_env`] reads `DISCORD_TOKEN` and the other settings from the environment. With `APOLO_PEERS`,
//! `APOLO_EXPECT` and `APOLO_CA_DIR`, the same program is a node of a cluster.
//!
//! # What there is
//!
//! - [`Apolo`] starts a node with a closure or a [`Bot`]; [`bot`] has what handlers get: [`Event`], [`Context`], [`Notice`].
//! - [`ipc`] sends requests and broadcasts between shards, wherever they run.
//! - [`kv`] is a replicated key-value store with counters, leaderboards, locks and watches.
//! - [`config`] has all settings, and reads them from flags, environment and file.
//! - [`simulator`] is a Discord gateway for tests, which enforces Discord's rules and causes faults on request.
//! - [`Node`] is a running node, for programs that start and stop it themselves.
//!
//! The default features `cli` and `simulator` add the modules of these names. A bot that needs neither builds faster with
//! `default-features = false`.
//!
//! Events are delivered at least once, in order within a guild. After a crash some arrive again, and
//! [`Context::redelivered`] says so.

#![cfg_attr(
    not(all(feature = "cli", feature = "simulator")),
    expect(dead_code, unused_imports, reason = "some internal items serve only the commands")
)]

// Hidden modules are public only for the tests, the benchmarks and `chaos`. They may change in any release.

// Words: ids, encoding, settings, logs and metrics.
#[doc(hidden)]
pub mod codec;
pub mod config;
mod data_dir;
#[doc(hidden)]
pub mod hooks;
mod log;
pub mod model;
mod system;
pub mod telemetry;
mod vital;

// Core: pure values and functions.
#[doc(hidden)]
pub mod placement;
#[doc(hidden)]
pub mod state;

// Machinery: disk, network, consensus and leases.
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod invite;
#[doc(hidden)]
pub mod kubernetes;
#[doc(hidden)]
pub mod lease;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod transport;

// Services: connections to Discord, and the features for bots.
mod backlog;
#[doc(hidden)]
pub mod backup;
mod batcher;
pub mod bot;
#[doc(hidden)]
pub mod gateway;
#[doc(hidden)]
pub mod guilds;
#[doc(hidden)]
pub mod identify;
pub mod ipc;
pub mod jobs;
pub mod kv;
mod standby;

// Loops: the leader's, and every node's.
#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod control;
#[doc(hidden)]
pub mod reshard;

// Surface: the APIs, the node and the commands.
#[doc(hidden)]
pub mod api;
mod apolo;
#[cfg(feature = "cli")]
pub mod cli;
#[doc(hidden)]
pub mod consumer;
mod groups;
#[doc(hidden)]
pub mod http;
mod listener;
pub mod node;
#[doc(hidden)]
pub mod proxy;
mod relay;
mod rest_limit;
#[doc(hidden)]
pub mod timeline;

// Beside the layers: the fuzz targets, and a simulated Discord.
#[cfg(any(test, fuzzing))]
pub mod fuzz;
#[cfg(any(test, feature = "simulator"))]
pub mod simulator;

pub use apolo::Apolo;
pub use bot::{Bot, Context, Event, GuildTotals, HandlerResult, LostRange, Notice, SendError};
pub use gateway::EventTypeFlags;
pub use model::*;
pub use node::{Node, NodeError};
pub use twilight_model;
