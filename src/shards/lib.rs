//! Runs each shard on one node, and delivers its events.
//!
//! | module | purpose |
//! |---|---|
//! | `control` | the leader's loop, which notices a loss, and moves shards and copies of the bot |
//! | `agent` | every node's loop, which runs its shards and reports their checkpoints and health |
//! | `agent/deliver` | passes each event to the guild copy, the backlog and the handlers; finds the checkpoint |
//! | `bot` | the interface for bots in Rust |
//! | `backlog` | a shard's events that wait for processes on the cluster's gateway |
//! | `held` | commands that wait while the bot is away, and the translation of their late answers |
//! | `standby` | copies of guilds on other nodes; `agent/survey` opens a second session if there is none |
//! | `lookup` | answers queries about any guild at any node |
//! | `identify` | the identify rate limiter of the whole cluster |
//! | `reshard` | the leader's comparison, pause and switch |

#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod backlog;
pub mod bot;
#[doc(hidden)]
pub mod control;
#[doc(hidden)]
pub mod held;
#[doc(hidden)]
pub mod identify;
pub mod lookup;
#[doc(hidden)]
pub mod reshard;
#[doc(hidden)]
pub mod standby;
