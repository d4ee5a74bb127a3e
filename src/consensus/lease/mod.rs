//! Leases: a node's time-limited right to run shards.
//!
//! From data format 10 on, the voters grant them: see `promises`. In older formats the leader does:
//!
//! ```text
//!  node: LeaseRenewal, 4 a second ──QUIC──▶ leader: LeaderTerm::grant ──▶ LeaseAnswer::Granted { term, index }
//!        OwnLease::grant, once that index is applied ◀──────────────────────┘
//!        OwnLease ──▶ Fence, one for each running shard, checked before each delivery and each poll
//! ```
//!
//! It promises that:
//!
//! - a lease counts from the moment at which its renewal was sent, by a clock that continues while the machine is
//!   suspended;
//! - a fence that is down stays down;
//! - a leader declares a node lost only when no lease of that node can be valid.
//!
//! Renewals never enter the log. `tests/system/model` explores the protocol. This folder sends nothing, and takes no shards
//! from a node: `agent` renews the lease, and `control` answers the renewals and replaces lost nodes.
//!
//! On the leader, the order of calls is [`LeaderTerm::new`], `grant` for each renewal, and `is_silent` to find lost
//! nodes. A loss begins with `begin_loss` and ends with `settled`.

mod clock;
mod leader_term;
mod own_lease;
mod timing;
mod wire;

#[cfg(any(test, fuzzing))]
pub(crate) use wire::fuzz;

pub use clock::{Clock, Moment, Translation};
pub use leader_term::{KnownNode, LeaderTerm, NoGrant, Quorum};
pub use own_lease::{Fence, OwnLease};
pub use timing::Timing;
pub use wire::{LeaseAnswer, LeaseRefusal, LeaseRenewal, decode, encode};
