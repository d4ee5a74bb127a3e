use super::{bare_sled::BareSled, entry::Mark, protocol::Found, store::Store};
use crate::powerloss::{Volume, VolumeOptions};
use std::{io, path::Path};

/// What is put to the test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Subject {
    /// A node's store.
    Store,
    /// The same on a disk that ignores sled's syncs. It loses what it acknowledged, and its startup check must notice.
    StoreFlushOnly,
    /// Bare sled, with apolo's durable sync.
    Sled,
    /// Bare sled on a disk that ignores its syncs. It loses what it acknowledged: the proof that the volume forgets.
    SledFlushOnly,
}

/// An open subject.
pub(super) trait Journal {
    /// Appends entries with rising numbers. They are durable when this returns.
    fn append(&mut self, entries: &[(Mark, Vec<u8>)]) -> Result<(), String>;
    /// Saves a vote. It is durable when this returns.
    fn vote(&mut self, vote: u64) -> Result<(), String>;
    /// Removes the entries after `serial`. They are removed for good when this returns.
    fn truncate(&mut self, serial: u64) -> Result<(), String>;
    /// Removes the entries before `serial`. This may become durable later.
    fn purge(&mut self, serial: u64) -> Result<(), String>;
    /// Reads everything.
    fn find(&self) -> Found;
}

impl Subject {
    /// The name on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::StoreFlushOnly => "store-flush-only",
            Self::Sled => "sled",
            Self::SledFlushOnly => "sled-flush-only",
        }
    }

    /// Whether it supports entries of 100 KiB.
    pub(super) fn large_entries(self) -> bool {
        match self {
            Self::Store | Self::StoreFlushOnly => true,
            Self::Sled | Self::SledFlushOnly => false,
        }
    }

    /// Mounts a volume for it.
    pub(super) fn volume(self) -> io::Result<Volume> {
        let is_ignored = matches!(self, Self::StoreFlushOnly | Self::SledFlushOnly);
        let ignores_syncs_of = is_ignored.then_some("db");
        Volume::mount(VolumeOptions { ignores_syncs_of, ..VolumeOptions::default() })
    }

    /// Opens the subject in `directory`. If it finds damage, this is returned as the error.
    pub(super) fn open(self, directory: &Path) -> Result<Box<dyn Journal>, Found> {
        match self {
            Self::Store | Self::StoreFlushOnly => Store::open(directory),
            Self::Sled | Self::SledFlushOnly => BareSled::open(directory),
        }
    }
}
