//! The WebSocket API, for bots in any language. A consumer is a process beside a node. It gets the events of the node's
//! shards, and can send messages and commands for them.
//!
//! Promises:
//!
//! - An event is handled when a consumer of each required group has acknowledged it. If a consumer disconnects before
//!   that, another one gets the event, marked as redelivered.
//! - The events of a guild arrive in order. All events of a shard go to the same consumer of a group as long as it is
//!   connected.
//! - Nothing is sent for a shard that this node may no longer run.
//! - A slow, silent or hostile consumer can lose its own connection and slow down its own node's shards, but nothing
//!   else.
//! - Groups that are not required slow down nothing. If they are too slow, they miss events, and are told how many.
//!
//! It stores nothing across a restart of the node. Discord then sends the unacknowledged events again. Connections are
//! not encrypted, and by default only this machine can reach the port.
//!
//! ```text
//!  Deliverer ─▶ Consumers (a bot) ─▶ groups ─▶ connection ─▶ consumer ─▶ ack ─▶ groups ─▶ handled
//!  messages from other shards ─▶ calls ─▶ connection ─▶ consumer ─▶ answer
//!  the node's copy of the guilds ─▶ guilds ─▶ connection ─▶ consumer
//!  the job queue ─▶ workers ─▶ connection ─▶ consumer ─▶ how the job ended ─▶ the job queue
//!                    consumer ─▶ asks: request, broadcast, command, kv, jobs, health ─▶ ipc, agent, api::Source
//! ```
//!
//! Each text frame is one JSON object with a `type`. `docs/websocket-api.md` lists them.

mod asked_ends;
mod asks;
mod bot;
mod calls;
mod connection;
mod guilds;
mod handshake;
mod incoming;
mod memory;
mod outgoing;
mod server;
mod token;
mod traffic;
mod workers;

#[cfg(any(test, feature = "testing"))]
pub use incoming::fuzz;

pub use crate::groups::{GROUP_DEFAULT, Group, GroupError};
pub use bot::Consumers;
pub use server::{ConsumerHub, ConsumerServer, PATH};
pub use token::{TOKEN_FILE, TokenError, token};
