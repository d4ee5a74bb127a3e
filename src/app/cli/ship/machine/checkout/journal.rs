//! Notes in git's folder what a checkout is about to do, so that any later process can undo it.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::tree::Version;
use crate::app::cli::ship::protocol::Commit;
use apolo_base::data_dir::replace_file;

const JOURNAL_FILE: &str = "apolo-ship.journal";
const KEPT_FILE: &str = "apolo-ship.kept";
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

/// The journal, and the files that checkouts have kept.
#[derive(Debug)]
pub(super) struct CheckoutNotes {
    pub(super) git_dir: PathBuf,
}

impl CheckoutNotes {
    pub(super) fn journal(&self) -> Option<Journal> {
        read(&self.git_dir.join(JOURNAL_FILE))
    }

    pub(super) fn begin(&self, journal: &Journal) -> Result<(), String> {
        write(&self.git_dir.join(JOURNAL_FILE), journal)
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
        write(&self.git_dir.join(KEPT_FILE), &all)
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// A crash leaves the old note or the new one.
fn write(path: &Path, note: &impl Serialize) -> Result<(), String> {
    let written = || replace_file(path, &serde_json::to_vec(note)?, NOTE_MODE);
    written().map_err(|error| format!("can't write {}: {error}", path.display()))
}
