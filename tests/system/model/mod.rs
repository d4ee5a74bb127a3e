//! The lease, epoch, handoff and checkpoint protocol as a model that a checker explores. The model has three nodes and
//! two shards, and covers every order in which messages, pauses, restarts, elections and transfers can happen.
//!
//! The checker looks for violations of four properties: no two nodes deliver events of one shard at the same time; no
//! older checkpoint wins; no unhandled event is skipped; every shard is owned again. It also shows that each [`Rule`]
//! is needed: without the rule, one of the four is violated. `tests` has the scenarios, and a test for each rule. Its
//! test `in_wider_bounds` explores more, and is run by hand.
//!
//! Its leases are the leader's, as in the formats before 10. `voters` is a separate model of leases from the voters.
//!
//! # Reading it
//!
//! Begin with the protocol's rules in `rule`, its times in `time`, and the list of all actions in `machine`. `raft`,
//! `lease`, `handoff` and `discord` implement these actions, and `node` decides when a node may deliver events. As in
//! `apolo`, the log holds facts: see `log`.
//!
//! # Time
//!
//! The model has no clock. It counts how many ticks ago something happened. `Timing::TIGHT` keeps the order of the real
//! times, and leaves no margin in the sum that protects a leader's own shards (0.5 s + 0.6 s >= 1 s):
//!
//! | | real | ticks |
//! |---|---|---|
//! | a leader may renew leases for this long after a heartbeat | 0.4 s | 1 |
//! | a voter refuses to vote for this long after a message from the leader | 0.5 s | 1 |
//! | a new leader waits for this long before it takes the dead leader's shards | 0.6 s | 1 |
//! | a leader may own shards for this long after a heartbeat | 1 s | 2 |
//! | a node's lease lasts for this long | 2 s | 3, or 4 if two elections must fit in |
//!
//! A tick may pass at any moment, and any number of steps may happen within one. A node that does nothing while time
//! passes is paused, stopped or cut off. The model has no other kind of pause, and checks the lease in the same step
//! that delivers an event.
//!
//! # What is bounded
//!
//! Terms, log entries, messages in flight, restarts, handoffs, transfers, events, dropped sessions, and in most
//! scenarios the length of the path: see `scenario`. Some scenarios begin in a state that is already some steps into a
//! run.
//!
//! # What is abstract, and what the model can't find because of it
//!
//! - All clocks run at the same rate, so the model needs no margin. It can't find errors that come from clock drift, or
//!   from a clock that stops while the machine is suspended.
//! - Checking the lease and delivering an event are one step. The model does not cover an event that passes the check
//!   just before the lease ends, nor what its handler does afterwards.
//! - Raft is assumed to be correct: terms, votes and commits are single steps of two nodes out of three, a committed
//!   entry is in the log of every later leader, and any node may learn of it at any time. An uncommitted entry may
//!   survive its leader. Membership changes, learners, snapshots, lost disks and a sole voter are not modelled.
//! - A superseded leader accepts no new release or report.
//! - A shard may be placed on any node. Cool-downs between handoffs and the identify ledger are not modelled.
//! - The model does not check whether a move includes the node's pending checkpoints. Without them, Discord only
//!   replays more events.
//! - "Owned again" is not a temporal property. Instead, the model follows one fair run without faults from each state,
//!   once with all nodes alive and once with each node dead: see `settle` for why `eventually` can't be used. Another
//!   fair order of the same steps might not settle.

mod discord;
mod handoff;
mod lease;
mod log;
mod machine;
mod network;
mod node;
mod properties;
mod raft;
mod rule;
mod scenario;
mod settle;
mod tests;
mod time;
mod voters;

use rule::{Rule, Rules};

const NODES: usize = 3;
const SHARDS: usize = 2;
