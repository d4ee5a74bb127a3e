//! The data on disk: a Raft log, a vote and a snapshot that survive a power failure. If data was lost, opening the
//! directory reports it.
//!
//! ```text
//!   StoreWrite ──► queue ──► writer thread ──► sled ──► flush ──────────► identity file ──► WriteDone
//!                             (one per node)            (the barrier)     (slot, fdatasync)
//! ```
//!
//! It promises:
//!
//! - A vote, an append or a truncation is on the disk before its [`WriteDone`] is called.
//! - [`open()`] returns everything that was acknowledged, or an error. It checks every record, and compares the result
//!   with a file outside sled.
//! - A directory that fails this check is moved to quarantine, so a node that has lost its memory can't vote with it.
//! - After the first disk error, every later write fails. A second fsync would not recover what the failed one has
//!   lost.
//! - Submitting a write never blocks. While the disk stalls or is full (`room.rs`), writes wait in bounded memory.
//!
//! It knows nothing about Raft's rules, entries or states. It compares log positions and treats everything else as
//! bytes. It can't detect a directory that was restored from an old copy.
//!
//! The usual order of calls: [`open()`], then [`Backend::submit`] and [`Backend::save_snapshot`] on the [`DiskStore`].
//! Dropping the store writes everything that is still queued, and unlocks the directory.
//!
//! On Linux, sled's `flush` is only durable because `real_sync.rs` replaces its sync with `fdatasync`.

mod check;
mod database;
mod departure;
mod directory;
mod disk;
mod error;
mod frame;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod identity;
mod memory;
mod open;
mod preview;
mod promise;
mod pulse;
mod quarantine;
mod real_sync;
mod reinstate;
mod reserved_space;
mod room;
mod sealed;
mod snapshot;
mod startup_check;
mod sync;
#[cfg(test)]
mod tests;
mod write;
mod writer;

pub use apolo_base::data_dir::locate;
pub use database::Barrier;
pub use departure::{
    DepartureMarker, confirm_departure, has_left, intend_departure, meant_to_leave,
    withdraw_departure, write_departure,
};
pub use disk::DiskStore;
pub use error::{Damage, OpenError, WriteError};
pub use identity::DirectoryIdentity;
pub use memory::MemoryStore;
pub use open::{OpenStore, Repair, StoreOptions, is_begun, open, set_aside};
pub use preview::preview;
pub use promise::Promise;
pub use pulse::Pulse;
pub use quarantine::{Quarantine, Tombstone, quarantines};
pub use reserved_space::release as release_reserved_space;
pub use reserved_space::space;
#[cfg(test)]
pub(crate) use tests::blocker::BarrierBlocker;
pub use write::{
    Backend, LogPosition, Record, Recovered, SnapshotWriter, StoreWrite, StoredSnapshot,
    StoredVote, WriteDone,
};
