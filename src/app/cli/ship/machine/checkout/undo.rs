//! Takes back the bytes that the last checkout has written, and no others.

use std::path::Path;

use super::{Checkout, disk, fate::Fate, journal::Journal, tree, write::NewFile};

impl Checkout {
    /// Returns to the commit before the last checkout, unless that has passed. Does nothing if the owner has moved `HEAD` since.
    pub(in crate::app::cli::ship::machine) async fn undo(&self) -> Result<(), String> {
        let Some(journal) = self.notes.journal() else { return Ok(()) };
        let head = self.git.head().await?;
        if head == journal.from || head == journal.to {
            let undone = self.restore(&journal, head != journal.from).await;
            undone.map_err(|why| format!("the old files are not back: {why}"))?;
        }
        self.notes.end()
    }

    async fn restore(&self, journal: &Journal, is_complete: bool) -> Result<(), String> {
        let top = self.git.folder();
        // The fate of a file depends on the attributes, which may be removed too.
        let stamps = journal.replaced.iter().map(|change| disk::stamp(top, change.path.as_ref()));
        let stamps = stamps.collect::<Result<Vec<_>, _>>()?;
        let fates = self.fates(&journal.replaced, is_complete).await?;
        let left_alone = self.notes.kept();
        // 1. Remove the new bytes. This needs no space, and frees some on a full disk.
        let mut gone = Vec::new();
        let mut kept = Vec::new();
        for ((change, stamp), fate) in journal.replaced.iter().zip(stamps).zip(fates) {
            let is_own = stamp.is_some_and(|stamp| stamp.has_log)
                || !is_complete && left_alone.iter().any(|kept| kept.path == change.path);
            match if is_own { Fate::Changed } else { fate } {
                Fate::AsBefore => {}
                Fate::Changed => kept.push(change.clone()),
                Fate::Missing => gone.push(change),
                // A filter may take seconds, in which the bot may have saved this one.
                Fate::Written if disk::stamp(top, change.path.as_ref())? != stamp => {
                    kept.push(change.clone())
                }
                Fate::Written => {
                    disk::remove(top, change.path.as_ref())?;
                    gone.push(change);
                }
            }
        }
        // 2. From here on, the checkout counts as broken off, so a later process would also mend a file that is cut short.
        if is_complete {
            self.git.set_ref("HEAD", Some(&journal.from)).await?;
        } else {
            self.notes.remove_own_lock()?;
        }
        // 3. Write the old bytes, except where the bot's own files are in the way by now.
        let is_new = |folder: &Path| journal.new_folders.iter().any(|new| new == folder);
        let mut files = Vec::new();
        for change in gone {
            let path = Path::new(&change.path);
            match &change.before {
                Some(version) => files.push(NewFile { path, version, replaces: None }),
                None => disk::remove_empty_folders(top, path, is_new),
            }
        }
        let blocked = self.write(&files).await?;
        let replaced = journal.replaced.iter();
        kept.extend(
            replaced.filter(|change| blocked.iter().any(|path| *path == change.path)).cloned(),
        );
        let tried = tree::of_commit(&self.git, &journal.to).await?;
        let old = tree::of_commit(&self.git, &journal.from).await?;
        self.update_index(&tried, &old).await?;
        self.notes.note_kept(&kept, &[])?;
        self.show_kept(&kept).await;
        Ok(())
    }
}
