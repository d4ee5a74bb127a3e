//! Reads what the scripts report about one process of the bot, with its children.
//!
//! A report is an empty file:
//!
//! | name | a process |
//! |---|---|
//! | `listens-PORT` | has bound this TCP port |
//! | `refused-PORT` | has found the port in use |
//! | `connects-PID` | has connected to the gateway, under `--bot-shards` |
//! | `launched` | has done so, and the bot's own code has started it |
//!
//! The file `writes` appears when Node.js or Python has connected. From then on, each process adds a line with the path
//! of each file that it writes.

use std::{
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Read as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, Weak},
};

use rustix::process::{Pid, test_kill_process};
use tempfile::TempDir;

use crate::app::supervisor::ProcessPorts;
use apolo_base::model::Unpoisoned as _;

/// The most files that are read. A launcher whose child keeps crashing adds one each time.
const FILES_MAX: usize = 1_024;

/// How much of `writes` is read.
const WRITES_BYTES_MAX: u64 = 256 * 1024;

/// The folder with the reports of one process. Dropping this removes it.
#[derive(Debug)]
pub(super) struct ProcessReports {
    folder: TempDir,
    /// systemd does not clean a folder that is locked.
    _lock: File,
}

/// The reports of all processes that run. Clones share them.
#[derive(Clone, Debug, Default)]
pub(in crate::app::cli) struct RunningReports(Arc<Mutex<Vec<Weak<ProcessReports>>>>);

impl RunningReports {
    /// Creates the folder for a new process.
    pub(super) fn add(&self) -> io::Result<Arc<ProcessReports>> {
        let folder = TempDir::with_prefix("apolo-process-")?;
        let lock = File::open(folder.path())?;
        let _ = lock.try_lock();
        let reports = Arc::new(ProcessReports { folder, _lock: lock });
        let mut all = self.0.lock().unpoisoned();
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&reports));
        Ok(reports)
    }

    /// The files that the processes have written, or `None` if none reports them. This blocks.
    pub(in crate::app::cli::launch) fn written_files(&self) -> Option<Vec<PathBuf>> {
        let all: Vec<_> = self.0.lock().unpoisoned().iter().filter_map(Weak::upgrade).collect();
        let mut lists = all.iter().flat_map(|it| File::open(it.path().join("writes"))).peekable();
        lists.peek()?;
        let lines = lists
            .flat_map(|it| BufReader::new(it.take(WRITES_BYTES_MAX)).lines().map_while(Result::ok));
        Some(lines.map(PathBuf::from).collect())
    }

    /// Whether a copy has started the bot in further processes. This blocks.
    pub(in crate::app::cli::launch) fn show_launcher(&self) -> bool {
        let all: Vec<_> = self.0.lock().unpoisoned().iter().filter_map(Weak::upgrade).collect();
        all.iter().any(|reports| {
            // A launcher in another language, such as a shell, shows only by its children.
            let connected = reports.numbers("connects-").filter_map(Pid::from_raw);
            reports.has("launched")
                || connected.filter(|pid| test_kill_process(*pid).is_ok()).count() > 1
        })
    }
}

impl ProcessReports {
    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn ports(&self) -> ProcessPorts {
        let [bound, refused] = ["listens-", "refused-"].map(|it| self.numbers(it).collect());
        ProcessPorts { bound, refused }
    }

    fn has(&self, name: &str) -> bool {
        self.path().join(name).exists()
    }

    fn numbers<T: std::str::FromStr>(&self, prefix: &str) -> impl Iterator<Item = T> {
        let files = fs::read_dir(self.path()).into_iter().flatten().flatten().take(FILES_MAX);
        files.filter_map(move |it| it.file_name().to_str()?.strip_prefix(prefix)?.parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(running: &RunningReports, names: &[&str]) -> Arc<ProcessReports> {
        let reports = running.add().unwrap();
        names.iter().for_each(|name| fs::write(reports.path().join(name), "").unwrap());
        reports
    }

    #[test]
    fn a_launcher_shows_by_two_living_processes_and_only_while_its_copy_runs() {
        let running = RunningReports::default();
        let own = format!("connects-{}", std::process::id());
        let parent = format!("connects-{}", std::os::unix::process::parent_id());
        let ended = format!("connects-{}", i32::MAX);

        let _restarted = with(&running, &[&own, &ended]);
        assert!(!running.show_launcher());
        let launcher = with(&running, &[&own, &parent]);
        assert!(running.show_launcher());
        drop(launcher);

        assert!(!running.show_launcher());
    }
}
