//! Notices that the data directory was removed or replaced, as by `git clean -fdx`.
//!
//! The store goes on writing to its open files, so nothing else would fail until the bot needs its guilds.

use std::{
    fs::{self, File, Metadata},
    future::pending,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::time::sleep;

use apolo_base::data_dir::LOCK;
use apolo_base::hooks::spawn_blocking;
use apolo_consensus::store::OpenError;

/// How often to check. For so long, the node may still look ready.
const EVERY: Duration = Duration::from_secs(1);

/// A data directory, which is known by its lock file.
#[derive(Debug)]
pub(in crate::app::node) struct DirectoryWatch {
    path: PathBuf,
    /// While it is open, no other file gets its number. A simulated store has none.
    lock: Option<Arc<File>>,
}

impl DirectoryWatch {
    pub(in crate::app::node) fn of(path: &Path) -> Self {
        Self { path: path.to_owned(), lock: File::open(path.join(LOCK)).ok().map(Arc::new) }
    }

    /// Waits until the path no longer leads to the directory. Cancel safe.
    pub(in crate::app::node) async fn lost(&self) -> OpenError {
        let Some(lock) = &self.lock else { return pending().await };
        loop {
            sleep(EVERY).await;
            let lock = Arc::clone(lock);
            let path = self.path.join(LOCK);
            if spawn_blocking(move || is_lost(&lock, &path)).await.unwrap_or(false) {
                let source = io::Error::other(
                    "it was removed or replaced while the node ran; start the node again, and keep --data-dir away from `git clean` and `rsync --delete`",
                );
                return OpenError::Io { path: self.path.clone(), what: "find its files", source };
            }
        }
    }
}

/// Other errors of a disk may pass, and the store reports those that matter.
fn is_lost(open: &File, path: &Path) -> bool {
    let number = |metadata: &Metadata| (metadata.dev(), metadata.ino());
    match fs::metadata(path) {
        Ok(found) => open.metadata().is_ok_and(|own| number(&own) != number(&found)),
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_lost_once_it_is_removed_even_if_another_takes_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(LOCK);
        let open = File::create(&path).unwrap();
        assert!(!is_lost(&open, &path));

        fs::remove_file(&path).unwrap();
        assert!(is_lost(&open, &path));
        File::create(&path).unwrap();

        assert!(is_lost(&open, &path));
    }
}
