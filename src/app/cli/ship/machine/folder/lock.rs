//! Keeps other runs out of a worktree.

use std::{
    fs::{File, TryLockError},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::app::cli::ship::{git::Git, machine::channel::Reporter, worktree::LOCK_FILE};

/// How often to try a lock that is taken.
const LOCK_EVERY: Duration = Duration::from_millis(250);

/// The kernel releases the lock when the file is closed or this process ends, so it can't go stale.
pub(super) async fn take(git: &Git, within: Duration, reporter: &Reporter) -> Result<File, String> {
    let path = git.path(&["--git-dir"]).await?.join(LOCK_FILE);
    let cannot_lock = |error| format!("can't lock {}: {error}", path.display());
    let lock = File::create(&path).map_err(cannot_lock)?;
    let late = Instant::now() + within;
    let mut has_told = false;
    while let Err(error) = lock.try_lock() {
        if let TryLockError::Error(error) = error {
            return Err(cannot_lock(error));
        }
        if Instant::now() >= late {
            return Err("another `apolo ship` works in this folder, or is still going back".into());
        }
        if !std::mem::replace(&mut has_told, true) {
            reporter.doing("waiting until the other run has ended").await;
        }
        sleep(LOCK_EVERY).await;
    }
    Ok(lock)
}
