//! Notes in git's folder what a checkout is about to do, so that any later process can undo it.

use std::{
    ffi::OsString,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{submodules::AddressNotes, tree::Version};
use crate::app::cli::ship::protocol::Commit;
use apolo_base::data_dir::replace_file;

const JOURNAL_FILE: &str = "apolo-ship.journal";
const KEPT_FILE: &str = "apolo-ship.kept";
const ADDRESSES_FILE: &str = "apolo-ship.addresses";
const INDEX_LOCK_FILE: &str = "index.lock";

/// Another user who may ship in this clone has to read the notes.
const NOTE_MODE: u32 = 0o644;

/// A checkout whose commit has not passed yet. It is complete once `HEAD` is `to`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) from: Commit,
    pub(super) to: Commit,
    pub(super) replaced: Vec<FileChange>,
    /// The folders that it creates. Others may be the owner's, even if they are empty.
    pub(super) new_folders: Vec<OsString>,
}

/// A file in both commits of a checkout.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FileChange {
    /// A path need not be text.
    pub(super) path: OsString,
    pub(super) before: Option<Version>,
    pub(super) after: Option<Version>,
}

/// The journal, the files that checkouts have kept, and the addresses of submodules.
#[derive(Debug)]
pub(super) struct CheckoutNotes {
    pub(super) git_dir: PathBuf,
}

impl CheckoutNotes {
    pub(super) fn journal(&self) -> Option<Journal> {
        read(&self.git_dir.join(JOURNAL_FILE))
    }

    pub(super) fn begin(&self, journal: &Journal) -> Result<(), String> {
        write(&self.git_dir.join(JOURNAL_FILE), journal, NOTE_MODE)
    }

    pub(super) fn end(&self) -> Result<(), String> {
        super::disk::remove(&self.git_dir, Path::new(JOURNAL_FILE))
    }

    /// Removes the index's lock if it is no older than the journal. git leaves it behind if it crashes or loses power.
    pub(super) fn remove_own_lock(&self) -> Result<(), String> {
        let time = |name| fs::metadata(self.git_dir.join(name)).ok()?.modified().ok();
        if time(INDEX_LOCK_FILE) >= time(JOURNAL_FILE) {
            return super::disk::remove(&self.git_dir, Path::new(INDEX_LOCK_FILE));
        }
        Ok(())
    }

    /// For each kept file, the last change that it has not got.
    pub(super) fn kept(&self) -> Vec<FileChange> {
        read(&self.git_dir.join(KEPT_FILE)).unwrap_or_default()
    }

    /// Adds these kept files, and drops those that are no longer kept.
    pub(super) fn note_kept(
        &self,
        kept: &[FileChange],
        replaced: &[FileChange],
    ) -> Result<(), String> {
        let mut all = self.kept();
        let count = all.len();
        all.retain(|old| kept.iter().chain(replaced).all(|new| new.path != old.path));
        if kept.is_empty() && all.len() == count {
            return Ok(());
        }
        all.extend_from_slice(kept);
        write(&self.git_dir.join(KEPT_FILE), &all, NOTE_MODE)
    }

    pub(super) fn addresses(&self) -> AddressNotes {
        read(&self.git_dir.join(ADDRESSES_FILE)).unwrap_or_default()
    }

    /// An address may have a password, so only those who can read git's configuration can read this note.
    pub(super) fn note_addresses(&self, notes: &AddressNotes) -> Result<(), String> {
        let common_dir = fs::read_to_string(self.git_dir.join("commondir")).unwrap_or_default();
        let config = fs::metadata(self.git_dir.join(common_dir.trim_end()).join("config"));
        let mode = config.map_or(0o600, |found| found.permissions().mode() & NOTE_MODE);
        write(&self.git_dir.join(ADDRESSES_FILE), notes, mode)
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// A crash leaves the old note or the new one.
fn write(path: &Path, note: &impl Serialize, mode: u32) -> Result<(), String> {
    let written = || replace_file(path, &serde_json::to_vec(note)?, mode);
    written().map_err(|error| format!("can't write {}: {error}", path.display()))
}
