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
//! - [`lookup`] finds any guild of the bot, its members and their permissions.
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

// The other folders are inner crates, which `ARCHITECTURE.md` describes. Public paths leave their names out.
mod app;

#[doc(inline)]
pub use apolo_base::{config, model, telemetry};
#[doc(inline)]
pub use apolo_services::{ipc, jobs, kv};
#[doc(inline)]
pub use apolo_shards::{bot, lookup};
#[cfg(feature = "simulator")]
#[doc(inline)]
pub use apolo_simulator as simulator;
#[cfg(feature = "cli")]
pub use app::cli;
#[cfg(any(test, fuzzing))]
pub use app::fuzz;
pub use app::node;

// Hidden modules are public only for the tests, the benchmarks and `chaos`. They may change in any release.
#[doc(hidden)]
pub use apolo_base::{codec, hooks};
#[doc(hidden)]
pub use apolo_consensus::{cluster, invite, lease, placement, raft, state, store, transport};
#[doc(hidden)]
pub use apolo_discord::{gateway, guilds};
#[doc(hidden)]
pub use apolo_ports::{api, consumer, http, proxy, timeline};
#[doc(hidden)]
pub use apolo_services::backup;
#[doc(hidden)]
pub use apolo_shards::{agent, control, identify, reshard};
#[doc(hidden)]
pub use app::{kubernetes, supervisor};

pub use app::apolo::Apolo;
#[doc(no_inline)]
pub use bot::{Bot, Context, Event, GuildTotals, HandlerResult, LostRange, Notice, SendError};
pub use gateway::EventTypeFlags;
pub use metrics;
#[doc(no_inline)]
pub use model::*;
#[doc(no_inline)]
pub use node::{Node, NodeError};
pub use twilight_model;
