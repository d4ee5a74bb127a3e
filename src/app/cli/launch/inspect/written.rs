//! Finds the files that the bot's processes write. This blocks.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use crate::app::cli::launch::{RunningReports, descendants::processes};

/// Files that the bot has opened for writing, in any folder.
#[derive(Debug, Default)]
pub(super) struct WrittenFiles {
    pub(super) paths: Vec<PathBuf>,
    /// Whether changes of other files are not the bot's.
    pub(super) is_complete: bool,
}

impl WrittenFiles {
    /// The scripts see short writes. Native code such as SQLite goes past them, but keeps its files open.
    pub(super) fn find(reports: &RunningReports) -> Self {
        let reported = reports.written_files();
        let is_complete = reported.is_some() && Path::new("/proc/thread-self/children").exists();
        let open = processes().into_iter().flat_map(open_for_writing);
        Self { paths: open.chain(reported.into_iter().flatten()).collect(), is_complete }
    }
}

fn open_for_writing(pid: i32) -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    all.filter(|it| it.file_name() != "1" && it.file_name() != "2")
        .filter(|it| it.metadata().is_ok_and(|link| link.mode() & 0o200 != 0))
        .flat_map(|it| fs::read_link(it.path()))
        .filter(|it| it.is_absolute())
}
