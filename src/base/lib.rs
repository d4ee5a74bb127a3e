//! What all other crates use.
//!
//! | module | purpose |
//! |---|---|
//! | `model` | ids, sessions and sharding arithmetic |
//! | `codec` | how stored and sent bytes are encoded |
//! | `config`, `data_dir` | the settings; the names of a node's files |
//! | `log`, `telemetry` | writes log lines; sets up logs and metrics |
//! | `vital` | ends the node when a long-lived task panics |
//! | `system` | the calls that differ between Linux and macOS; what `/proc` shows of processes |
//! | `page_style` | the style sheet and the icon of the dashboard and the chat |
//! | `hooks` | where the deterministic simulation steers a node |
//!
//! # Code for earlier releases
//!
//! The three releases of 0.1.0 read data formats up to 6, 7 and 9. Version 0.2.0 reads format 10, 0.3.0 reads 11, and
//! 0.4.0 to 0.6.0 read 12, and 0.7.0 reads 13. A new cluster begins at format 5, so it uses the code for older formats until its
//! format is raised. These parts of all crates serve earlier releases.
//!
//! For every release of 0.1.0:
//!
//! - `leader_leases`: the leader grants leases while a quorum confirms its heartbeats, and commits a loss in one step.
//!   It is idle from format 10 on.
//! - `raft/elections.rs`, `raft/handle.rs`, `raft/log.rs`: extra heartbeats for these leases. None counts once format
//!   10 is in the log.
//! - `lease/own_lease.rs`, `lease/timing.rs`, `control/transfer.rs`, `state/nodes.rs`, `timeline/narrator.rs`: the
//!   rules of these leases. The leader's own lease is shorter, and a loss needs no `BeginLoss`.
//! - `raft/network/mod.rs`, `paths/mod.rs`, `node/monitors/health/rounds.rs`: an older node gets one append at a time,
//!   and no questions about paths or health.
//! - `state/codec.rs`, `transport/hello.rs`: states and hellos that lack later fields.
//!
//! For 0.2.0 and earlier:
//!
//! - `lease/wire.rs`: reports travel as renewals of the leader's leases, in every format.
//! - `node/admin/peer_status.rs`: an older node is not asked for its bot's output.
//! - `relay/predecessor.rs`: below format 11, a deploy's old process loses a node's events when their connection is
//!   replaced.
//! - `guilds/file/change.rs`: below format 11, changes of guilds are not compressed, because nodes pass these records
//!   to each other.
//! - `http/streams.rs`: a list of events includes those about the bot and its copies only on request, because an older
//!   `apolo events` can't read them.
//!
//! For single releases of 0.1.0:
//!
//! - `backup` (first and second): backup files without jobs.
//! - `state/jobs/hand_over.rs` (second): at format 7, jobs that may have killed their worker do not run apart.
//! - `agent/deliver/window.rs`, `state/claims`, `proxy/session/release.rs`, `reshard` (third): below format 10, a
//!   backlog's window is limited, and claims and reshardings follow older rules.
//!
//! Other checks of `State::format` hold a feature back until all members can read it. `model/format.rs` lists them.

#[doc(hidden)]
pub mod codec;
pub mod config;
#[doc(hidden)]
pub mod crypto;
#[doc(hidden)]
pub mod data_dir;
#[doc(hidden)]
pub mod hooks;
#[doc(hidden)]
pub mod log;
pub mod model;
#[doc(hidden)]
pub mod page_style;
#[doc(hidden)]
pub mod system;
pub mod telemetry;
#[doc(hidden)]
pub mod vital;
