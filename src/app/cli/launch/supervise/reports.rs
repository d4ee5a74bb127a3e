//! Reads what the scripts report about one process of the bot, with its children.
//!
//! A report is an empty file:
//!
//! | name | a process |
//! |---|---|
//! | `listens-PORT` | has bound this TCP port |
//! | `refused-PORT` | has found the port in use |
//! | `bot-PID` | has connected to the gateway, or is a sharding manager |
//! | `manager-PID` | restarts its descendants, and stops them at its own signal, as `pm2-runtime` does |
//! | `handles-PID` | ends in order at a certain signal. This file is not empty: it names a [`HandledSignal`] |
//! | `differs-PID` | has one handler for SIGINT and another for SIGTERM, if this file says `yes` |
//! | `connects-PID` | has connected to the gateway, under `--bot-shards` |
//! | `launched` | has done so, and the bot's own code has started it |
//! | `broken-TYPE`, `raised-TYPE` | has had an error in a first ready listener or other work of its start: one of its code, or any other |
//! | `unknown` | has connected to the gateway with a library that the scripts don't know |
//! | `posted` | has posted a message long after its last event. It creates the file anew each time |

use std::{
    fs::{self, File},
    io,
    path::Path,
    sync::{Arc, Mutex, Weak},
};

use rustix::process::{Pid, test_kill_process};
use tempfile::TempDir;

use crate::app::supervisor::ProcessReport;
use apolo_base::model::Unpoisoned as _;

/// The most files that are read. A launcher whose child keeps crashing adds one each time.
const FILES_MAX: usize = 1_024;

/// The folder with the reports of one process. Dropping this removes it.
#[derive(Debug)]
pub(super) struct ProcessReports {
    folder: TempDir,
    /// systemd does not clean a folder that is locked.
    _lock: File,
}

/// What a process says about its end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum HandledSignal {
    Interrupt,
    Terminate,
    /// Python's main thread has ended, and nothing handles SIGTERM.
    OnlyThreadsLeft,
}

/// The reports of all processes that run. Clones share them.
#[derive(Clone, Debug, Default)]
pub(in crate::app::cli) struct RunningReports {
    all: Arc<Mutex<Vec<Weak<ProcessReports>>>>,
}

impl RunningReports {
    /// Creates the folder for a new process.
    pub(super) fn add(&self) -> io::Result<Arc<ProcessReports>> {
        let folder = TempDir::with_prefix("apolo-process-")?;
        let lock = File::open(folder.path())?;
        let _ = lock.try_lock();
        let reports = Arc::new(ProcessReports { folder, _lock: lock });
        let mut all = self.all.lock().unpoisoned();
        all.retain(|reports| reports.strong_count() > 0);
        all.push(Arc::downgrade(&reports));
        Ok(reports)
    }

    /// Whether all processes use a library that the scripts don't know. This blocks.
    pub(super) fn show_unknown_library(&self) -> bool {
        let all: Vec<_> = self.all.lock().unpoisoned().iter().filter_map(Weak::upgrade).collect();
        !all.is_empty() && all.iter().all(|reports| reports.has("unknown"))
    }

    /// Whether a copy has started the bot in further processes. This blocks.
    pub(in crate::app::cli::launch) fn show_launcher(&self) -> bool {
        let all: Vec<_> = self.all.lock().unpoisoned().iter().filter_map(Weak::upgrade).collect();
        all.iter().any(|reports| {
            // A launcher in another language, such as a shell, shows only by its children.
            let connected = reports.values("connects-").filter_map(Pid::from_raw);
            reports.has("launched")
                || connected.filter(|pid| test_kill_process(*pid).is_ok()).count() > 1
        })
    }
}

impl ProcessReports {
    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Whether the process with this id has logged in, or is a sharding manager.
    pub(super) fn is_bot(&self, id: i32) -> bool {
        self.has(&format!("bot-{id}"))
    }

    /// Whether the process with this id restarts and stops its descendants.
    pub(super) fn is_manager(&self, id: i32) -> bool {
        self.has(&format!("manager-{id}"))
    }

    /// `None` if it has no scripts, or treats both signals alike.
    pub(super) fn handled_signal(&self, id: i32) -> Option<HandledSignal> {
        match fs::read_to_string(self.path().join(format!("handles-{id}"))).ok()?.trim_end() {
            "SIGINT" => Some(HandledSignal::Interrupt),
            "SIGTERM" => Some(HandledSignal::Terminate),
            "threads" => Some(HandledSignal::OnlyThreadsLeft),
            _ => None,
        }
    }

    /// Whether SIGINT and SIGTERM each run code that the other does not.
    pub(super) fn has_different_handlers(&self, id: i32) -> bool {
        let report = fs::read_to_string(self.path().join(format!("differs-{id}")));
        report.is_ok_and(|text| text.trim_end() == "yes")
    }

    pub(super) fn read(&self) -> ProcessReport {
        let [bound, refused] = ["listens-", "refused-"].map(|prefix| self.values(prefix).collect());
        let [code_error, other_error] =
            ["broken-", "raised-"].map(|prefix| self.values(prefix).next());
        let posted_at =
            self.path().join("posted").metadata().and_then(|metadata| metadata.modified()).ok();
        ProcessReport { bound, refused, posted_at, code_error, other_error }
    }

    fn has(&self, name: &str) -> bool {
        self.path().join(name).exists()
    }

    fn values<T: std::str::FromStr>(&self, prefix: &str) -> impl Iterator<Item = T> {
        let files = fs::read_dir(self.path()).into_iter().flatten().flatten().take(FILES_MAX);
        files.filter_map(move |file| file.file_name().to_str()?.strip_prefix(prefix)?.parse().ok())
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
