//! Tells the events whose handlers a hung process has begun from those that it has only received.
//!
//! Pings are too rare for that, and a blocked process sends nothing. So HELLO names a file, to which the script writes
//! each event's sequence number before its handlers run. Only a process on this machine gets one.

use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use tempfile::{NamedTempFile, TempPath};

use super::SupervisedConnections;

/// The scripts open no file with another name.
const PREFIX: &str = "apolo-dispatched-";

/// The file of one connection. It has a number of 8 bytes, the lowest first.
#[derive(Debug)]
pub(in crate::proxy) struct DispatchFile {
    file: File,
    name: Option<TempPath>,
}

impl SupervisedConnections {
    /// Puts the dispatch files into this folder, for a bot in a sandbox, which has its own `/dev/shm` and `/tmp`.
    pub fn keep_dispatch_files_in(&self, folder: &Path) {
        self.dispatch_folder.get_or_init(|| folder.into());
    }

    /// Prefers memory, so that a slow disk does not hold up the bot.
    pub(in crate::proxy) fn create_dispatch_file(&self) -> Option<DispatchFile> {
        let folder =
            self.dispatch_folder.get().map_or_else(|| Path::new("/dev/shm"), PathBuf::as_path);
        let file = NamedTempFile::with_prefix_in(PREFIX, folder);
        let (file, name) = file.or_else(|_| NamedTempFile::with_prefix(PREFIX)).ok()?.into_parts();
        Some(DispatchFile { file, name: Some(name) })
    }
}

impl DispatchFile {
    pub(in crate::proxy) fn name(&self) -> Option<&str> {
        self.name.as_ref()?.to_str()
    }

    /// Call this once the process has answered HELLO, so that a killed node leaves no file behind.
    pub(in crate::proxy) fn remove_name(&mut self) {
        self.name = None;
    }

    /// `None` if the process writes nothing.
    pub(in crate::proxy) fn last_sequence(&self) -> Option<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, 0).ok()?;
        Some(u64::from_le_bytes(bytes))
    }

    /// A new session counts from the start.
    pub(in crate::proxy) fn clear(&self) {
        let _ = self.file.set_len(0);
    }
}
