//! The timeline of the cluster, in plain sentences: nodes that joined or were lost, shards that moved, and how long
//! these shards were down.
//!
//! Each node derives its timeline from the replicated state. So all nodes report the same events, each for the time in
//! which it has run. The node saves its timeline, and restores it at its next start.
//! Whether the bot has a process is not all in the state, so the node's health monitor adds that.
//!
//! ```text
//!  states ──▶ Narrator ──facts──▶ Timeline ──▶ /api/v1/events, the dashboard, `apolo events`
//!             diff, spans     └─▶ the leader's log lines and metrics
//! ```

mod copies;
mod diff;
mod fact;
mod log;
mod narrator;
mod spans;
#[cfg(test)]
mod tests;

pub use fact::{Fact, FactKind, TimelineEntry};
pub use log::{ENTRIES_MAX, Timeline};
pub use narrator::Narrator;
