//! A simulated volume that can lose its power. It is a small file system that knows which data is durable.
//!
//! [`Volume::mount`] mounts an in-memory file system with FUSE. Every file has two images, the one that programs read
//! and the durable one, and a list of the changes between them. Changes only become durable with an fsync or fdatasync
//! of *that file*. Names (created, renamed, removed) only become durable with an fsync of *their directory*.
//! [`Volume::power_cut`] drops all other changes, or a part of them, depending on [`Loss`].
//!
//! ```text
//! write, truncate ──▶ live image ──fsync(file)──▶ durable image
//! create, rename, unlink ──▶ live names ──fsync(directory)──▶ durable names
//!                     power_cut: live := durable (+ changes that survive the loss)
//! ```
//!
//! A real disk loses no more than this one: `sync_file_range`, `close`, time and memory pressure make nothing durable
//! here. Read errors and bit rot are not simulated. The volume needs root and `/dev/fuse`,
//! but neither libfuse nor `fusermount`. [`available`] says what is missing.

mod adapter;
mod available;
mod content;
mod disk;
mod faults;
mod loss;
mod machine;
mod names;
mod stale;
mod volume;

pub use available::available;
pub use faults::{Faults, FsyncError};
pub use loss::{Loss, Sector};
pub use machine::{Stats, VolumeOptions};
pub use names::NameRule;
pub use volume::Volume;
