//! Ends processes when their parent ends.

use std::{path::Path, process::Stdio};

use rustix::process::{Pid, getppid};
use tokio::process::{Child, Command};

use super::CommandFailure;
use apolo_base::system;

/// The shell of a [`GroupTether`]. A report may name an id that another process has by now, so the session must match.
const WATCH: &str = r#"trap '' HUP INT TERM; read -r line; kill -9 "-$1"
session=$1
for report in ${2:+"$2"/bot-*}; do
  read -r stat <"/proc/${report##*-}/stat" && set -- ${stat##*) } && [ "$4" = "$session" ] && kill -9 "-$3"
done"#;

/// Lets this process be killed once the process `parent` has ended, even if that was killed.
pub(super) fn end_with(parent: i32) -> Result<(), CommandFailure> {
    let failed = |why: String| {
        CommandFailure::failed(format!("can't be tied to the process {parent}: {why}"))
    };
    system::end_with_parent().map_err(|error| failed(error.to_string()))?;
    // The parent may have ended before the call.
    if getppid() == Pid::from_raw(parent) { Ok(()) } else { Err(failed("it has ended".to_owned())) }
}

/// Kills a process group when this process ends without dropping it, even by SIGKILL.
///
/// It is a shell that waits for the end of a pipe. `pkill apolo` does not hit it. Only container images have no shell,
/// and their processes all end with the first.
#[derive(Debug)]
pub(super) struct GroupTether(Option<Child>);

impl GroupTether {
    pub(super) fn of(group: Pid) -> Self {
        Self::with_bot(group, None)
    }

    /// For a group that leads a session. On Linux, this also kills the session's other groups in which a bot has logged in,
    /// as under turbo. `reports` is the folder in which the scripts name these processes.
    pub(super) fn with_bot(group: Pid, reports: Option<&Path>) -> Self {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", WATCH, "sh", &group.as_raw_pid().to_string()]).args(reports).env_clear();
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(shell.spawn().ok())
    }
}

impl Drop for GroupTether {
    /// Kills the shell before its pipe is closed.
    fn drop(&mut self) {
        let _ = self.0.as_mut().map(Child::start_kill);
    }
}
