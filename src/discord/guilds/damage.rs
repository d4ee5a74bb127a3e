//! Repairs a damaged file of guilds: a record can't be read, or the file was cut or deleted.
//!
//! The file is rewritten with all guilds that can still be read. If one is lost, the copy is incomplete, and is filled
//! like any other: from the standby, or by a survey. A standby gets its copy from the owner again.

use std::io;

use metrics::counter;
use tokio::time::Instant;

use super::{shard::ShardCopy, window::Window};
use apolo_base::log::warn;
use apolo_base::model::{GuildId, ShardId};

/// The kinds of files.
#[derive(Clone, Copy, Debug)]
pub(super) enum FileKind {
    Guilds,
    Members,
}

impl FileKind {
    /// Logs and counts a damaged file.
    pub(super) fn report_damage(self, shard: ShardId, error: &io::Error) {
        let file = self.name();
        warn!(shard = shard.number().0, file, %error, "a file of a shard's guilds is damaged, so its content is fetched again; check the disk");
        self.count(1);
    }

    /// Shows the counters before the first damage, so that an alert sees them grow.
    pub(super) fn start_counters() {
        Self::Guilds.count(0);
        Self::Members.count(0);
    }

    fn count(self, files: u64) {
        counter!("apolo_guild_files_damaged_total", "file" => self.name()).increment(files);
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Guilds => "guilds",
            Self::Members => "members",
        }
    }
}

impl ShardCopy {
    /// Checks the next part of the file. See [`RecordFile::check`](super::file::RecordFile::check).
    pub(super) fn check(&mut self, budget_bytes: &mut u64) {
        if let Err(error) = self.file.check(budget_bytes) {
            self.note_damage(&error);
        }
    }

    /// Drops a guild whose records can't be read. That makes the copy incomplete.
    pub(super) fn lose(&mut self, guild: GuildId, error: &io::Error) {
        self.note_damage(error);
        self.index.forget(guild);
        self.session.complete = false;
        // The guild's changes so far are lost too, so only a source that reaches this far can help.
        self.window = Some(Window::new(Instant::now(), self.position()));
        self.filled_up_to = None;
    }

    /// Replaces the file if it is damaged.
    pub(super) fn mend(&mut self) -> io::Result<()> {
        if self.is_damaged { self.rewrite() } else { Ok(()) }
    }

    fn note_damage(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.is_damaged, true) {
            FileKind::Guilds.report_damage(self.shard, error);
        }
    }
}
