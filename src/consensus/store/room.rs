//! Turns a full disk into a stalled one. sled does not recover from a failed write, so writes wait until they fit.

use std::{
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::fs::statvfs;

use super::{Pulse, WriteError};
use apolo_base::log::{info, warn};

/// The free bytes that a group of writes needs: four of sled's segments. It is a quarter of the reserved space, so that
/// a node can work with that alone.
pub(super) const NEEDED_BYTES: u64 = 2 * 1024 * 1024;

/// How often a full disk is checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Waits for room in a data directory. Clones are closed together.
#[derive(Clone, Debug)]
pub(super) struct Room {
    directory: PathBuf,
    pulse: Pulse,
    is_closed: Arc<AtomicBool>,
}

impl Room {
    pub(super) fn new(directory: &Path, pulse: Pulse) -> Self {
        Self { directory: directory.to_owned(), pulse, is_closed: Arc::default() }
    }

    /// Blocks until a group of writes fits. Fails if the store is closed first.
    pub(super) fn wait(&self) -> Result<(), WriteError> {
        if has_free(&self.directory, NEEDED_BYTES) { Ok(()) } else { self.wait_by_trying() }
    }

    /// Like [`Self::wait`], but writes a file instead of asking for the free space. That number ignores quotas, and the
    /// blocks that only root may use.
    pub(super) fn wait_by_trying(&self) -> Result<(), WriteError> {
        let is_full = || try_to_write(&self.directory).is_err_and(|error| is_lack_of_room(&error));
        if !is_full() {
            return Ok(());
        }
        warn!(directory = %self.directory.display(), "the disk is full, so nothing is stored until there is room");
        self.pulse.note_full(true);
        while is_full() {
            if self.is_closed.load(Ordering::Relaxed) {
                return Err(WriteError::io("write", ErrorKind::StorageFull.into()));
            }
            thread::sleep(LOOK_EVERY);
        }
        self.pulse.note_full(false);
        info!("the disk accepts writes again");
        Ok(())
    }

    /// Ends all waiting.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

/// Whether this many bytes are free. If the file system does not know, the write will show it.
pub(super) fn has_free(directory: &Path, bytes: u64) -> bool {
    let known = statvfs(directory).ok().filter(|found| found.f_blocks > 0);
    known.is_none_or(|found| found.f_bavail.saturating_mul(found.f_frsize) >= bytes)
}

pub(super) fn is_lack_of_room(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn try_to_write(directory: &Path) -> io::Result<()> {
    // The file has no name, so nothing is left behind. Zeros might be stored as a hole.
    let mut file = tempfile::tempfile_in(directory)?;
    file.write_all(&vec![0xb5; NEEDED_BYTES as usize])?;
    file.sync_data()
}
