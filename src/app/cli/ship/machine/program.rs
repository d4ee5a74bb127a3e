//! Runs a fetch or a build: with a time limit, without prompts, and with its output shown as it comes.

use std::{path::Path, process::Stdio, time::Duration};

use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader},
    process::Command,
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use super::channel::Reporter;
use crate::app::cli::{ship::protocol::Report, tether::GroupTether};

/// A longer line is shown in parts.
const LINE_BYTES_MAX: u64 = 4_096;

/// The time between SIGTERM and SIGKILL, in which git removes its lock files.
const ENDS_WITHIN: Duration = Duration::from_secs(3);

/// How long output is read after the end. A daemon that the build has started may keep the pipes open.
const LAST_LINES_WITHIN: Duration = Duration::from_secs(2);

/// A program that works in this folder, and whose git fails instead of asking for a password.
pub(in crate::app::cli::ship) fn command(program: &str, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(folder);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.env("GIT_TERMINAL_PROMPT", "0").env("GIT_ASKPASS", "");
    command.env("SSH_ASKPASS_REQUIRE", "never").env("GCM_INTERACTIVE", "never");
    // A git hook has these, for its own repository.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    command
}

/// Runs a [`command`]. `what` names it in errors.
pub(super) async fn run(
    what: &str,
    command: &mut Command,
    limit: Duration,
    reporter: &Reporter,
) -> Result<(), String> {
    let cannot_run = |error| format!("can't run {what}: {error}");
    let mut child = command.process_group(0).spawn().map_err(cannot_run)?;
    let group = child
        .id()
        .and_then(|process| Pid::from_raw(process.cast_signed()))
        .expect("it has just started");
    // Without this process, nothing would hold the folder's lock for it.
    let _tether = GroupTether::of(group);
    let output = child.stdout.take();
    let errors = child.stderr.take();
    let shown = [
        tokio::spawn(show(output, reporter.clone())),
        tokio::spawn(show(errors, reporter.clone())),
    ];
    let shown = join_all(shown.map(AbortOnDropHandle::new));
    let ended = timeout(limit, child.wait()).await.ok();
    if ended.is_none() {
        let _ = kill_process_group(group, Signal::TERM);
        let _ = timeout(ENDS_WITHIN, child.wait()).await;
        let _ = kill_process_group(group, Signal::KILL);
    }
    let _ = timeout(LAST_LINES_WITHIN, shown).await;
    match ended.transpose().map_err(cannot_run)? {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(format!("{what} has ended ({status})")),
        None => Err(format!("{what} has taken more than {} s; see --timeout", limit.as_secs())),
    }
}

async fn show(pipe: Option<impl AsyncRead + Unpin>, reporter: Reporter) {
    let Some(mut pipe) = pipe.map(BufReader::new) else { return };
    while let Some(line) = next_line(&mut pipe, LINE_BYTES_MAX).await {
        // A progress bar overwrites its line.
        let last = line.rsplit('\r').next().unwrap_or_default();
        reporter.send(Report::Output(console::strip_ansi_codes(last).replace('\t', "    "))).await;
    }
}

/// The next line without its end, or the first part of a longer one.
pub(in crate::app::cli::ship) async fn next_line(
    input: &mut (impl AsyncBufRead + Unpin),
    bytes_max: u64,
) -> Option<String> {
    let mut line = Vec::new();
    input.take(bytes_max).read_until(b'\n', &mut line).await.ok().filter(|read| *read > 0)?;
    Some(String::from_utf8_lossy(&line).trim_end().to_owned())
}
