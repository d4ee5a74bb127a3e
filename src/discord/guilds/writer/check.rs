//! Reads all open files again and again, slowly. So damage is found and repaired before a bot or a new owner needs them.

use std::time::Duration;

use tokio::time::Instant;

use super::CopyWriter;
use crate::discord::guilds::folder;

/// How often a part of the files is checked.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How many bytes are read each time. That takes about a millisecond, and covers a million guilds in an hour.
const CHECKED_AT_ONCE: u64 = 1024 * 1024;

impl CopyWriter {
    /// Checks the next part of the files, if that is due.
    pub(super) fn check_files(&mut self, now: Instant) {
        if now < self.next_check {
            return;
        }
        self.next_check = now + CHECK_EVERY;
        if !self.folder.is_dir() {
            // It was deleted. If it can't be created again, the next write says why.
            let _ = self.folder.parent().map(folder);
        }
        if self.given_up.is_some() {
            return;
        }
        let mut budget_bytes = CHECKED_AT_ONCE;
        for kept in self.copies.values_mut() {
            kept.copy.iter_mut().for_each(|copy| copy.check(&mut budget_bytes));
            kept.members.iter_mut().for_each(|lists| lists.check(&mut budget_bytes));
        }
        if budget_bytes == 0 {
            return;
        }
        for kept in self.copies.values_mut() {
            kept.copy.iter_mut().for_each(|copy| copy.file.begin_check());
            kept.members.iter_mut().for_each(|lists| lists.begin_check());
        }
    }
}
