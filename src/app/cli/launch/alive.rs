//! Signs of life of a bot under `apolo exec`, for `apolo health --bot`.
//!
//! From its login on, each process rewrites the file `alive-PID` every 2 s, from the thread that runs its
//! handlers. No node takes part, so their absence restarts no bot.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Pid, test_kill_process},
};

use crate::app::cli::CommandFailure;
use apolo_base::config::Environment;

pub(super) const VARIABLE: &str = "APOLO_ALIVE_DIR";

/// A process whose file is older counts as hung.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Creates the directory, if one is named. A restarted container keeps its files, but uses the same ids again.
pub(super) fn prepare() -> Result<(), CommandFailure> {
    let Some(directory) = directory() else { return Ok(()) };
    fs::create_dir_all(&directory)
        .and_then(|()| {
            signs(&directory)?.into_iter().try_for_each(|(_, path)| fs::remove_file(path))
        })
        .map_err(|error| unusable(&directory, &error))
}

/// Fails if a process of the bot hangs.
pub(in crate::app::cli) fn check() -> Result<(), CommandFailure> {
    let directory = directory().ok_or_else(|| {
        CommandFailure::usage(format!("--bot needs {VARIABLE}"))
            .help("Set it to the same directory for `apolo exec` and for this command.")
    })?;
    for (pid, file) in signs(&directory).map_err(|error| unusable(&directory, &error))? {
        let age = file
            .metadata()
            .and_then(|metadata| metadata.modified())
            .ok()
            .and_then(|time| time.elapsed().ok());
        if test_kill_process(pid) == Err(Errno::SRCH) {
            // Another process may get this id later.
            let _ = fs::remove_file(file);
        } else if let Some(age) = age.filter(|age| *age > SILENCE_MAX) {
            let pid = pid.as_raw_pid();
            let seconds = age.as_secs();
            return Err(CommandFailure::failed(format!(
                "the bot hangs: process {pid} has been blocked for {seconds} s"
            )));
        }
    }
    Ok(())
}

fn directory() -> Option<PathBuf> {
    Environment::of_process().raw(VARIABLE).map(PathBuf::from)
}

fn signs(directory: &Path) -> io::Result<Vec<(Pid, PathBuf)>> {
    let sign = |file: fs::DirEntry| {
        let id: u32 = file.file_name().to_str()?.strip_prefix("alive-")?.parse().ok()?;
        Some((Pid::from_raw(id.try_into().ok()?)?, file.path()))
    };
    Ok(fs::read_dir(directory)?.flatten().filter_map(sign).collect())
}

fn unusable(directory: &Path, error: &io::Error) -> CommandFailure {
    CommandFailure::failed(format!("can't use {} ({VARIABLE}): {error}", directory.display()))
}
