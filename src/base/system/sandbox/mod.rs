//! Namespaces that keep a program from the machine's files and network. Only Linux has them.
//!
//! ```text
//!  SandboxKeeper ── asks for sockets ──▶ keep(): a process that holds a user and a network namespace
//!                                           ▲
//!  enter(): joins these two, ───────────────┘  and makes a mount namespace of its own
//! ```
//!
//! The network has only a loopback device. A socket stays in the network in which it was made, so the keeper makes
//! sockets for a process outside. Process ids are those of the machine.
//!
//! This prevents accidents. It does not hold a program that tries to get out.

#[cfg(target_os = "linux")]
mod keeper;
#[cfg(target_os = "linux")]
mod loopback;
#[cfg(target_os = "linux")]
mod mounts;
#[cfg(target_os = "linux")]
mod tables;
#[cfg(not(target_os = "linux"))]
mod unsupported;

#[cfg(not(target_os = "linux"))]
pub use unsupported::{SandboxKeeper, enter, keep};
#[cfg(target_os = "linux")]
pub use {
    keeper::{SandboxKeeper, keep},
    mounts::enter,
};

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// What a process sees at some paths. All other files are the machine's, and read-only.
#[derive(Debug, Default)]
pub struct SandboxLayout {
    /// By real path, so a folder comes before those within it.
    pub covers: BTreeMap<PathBuf, Cover>,
    /// Symbolic links with their targets. They are made in empty folders.
    pub links: BTreeMap<PathBuf, PathBuf>,
}

/// What is mounted on a path.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Cover {
    /// An empty folder that ends with the process.
    Empty,
    /// This file or folder of the machine.
    ReadOnly(PathBuf),
    /// The machine's folder, in which changes are real.
    Shared,
    /// The machine's folder, whose changes go to the folder `layer`. A folder with a mount below it takes no overlay. It
    /// is then read-only, unless the overlay `is_needed`.
    Overlay { layer: PathBuf, is_needed: bool },
}

impl SandboxLayout {
    /// The cover that decides what is at this path.
    pub fn cover_of(&self, path: &Path) -> Option<&Cover> {
        path.ancestors().find_map(|folder| self.covers.get(folder))
    }
}
