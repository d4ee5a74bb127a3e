//! Leases: a node's time-limited right to run shards.
//!
//! The voters grant them (`promises`), which extends the node's [`OwnLease`]. A sole member's lease never ends.
//!
//! Each running shard has a [`Fence`], which closes when the lease ends. The fence is checked before each delivery, command,
//! RESUME and IDENTIFY, so a node that wakes from a freeze does none of these. `agent/lapse.rs` then pauses the shard.
//!
//! It promises that:
//!
//! - a lease counts from the moment at which its renewal was sent, by a clock that continues while the machine is
//!   suspended;
//! - a fence that is down stays down.
//!
//! Renewals never enter the log. This folder sends nothing, and takes no shards from a node.

mod clock;
mod own_lease;
mod timing;
mod wire;

#[cfg(any(test, feature = "testing"))]
pub use wire::fuzz;

pub use clock::{Clock, Moment};
pub use own_lease::{Fence, OwnLease};
pub use timing::Timing;
pub use wire::{NodeReports, decode, encode};
