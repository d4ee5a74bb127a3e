//! Ends processes when their parent ends.

use std::process::Stdio;

use rustix::process::{Pid, getppid};
use tokio::process::{Child, Command};

use super::CommandFailure;
use apolo_base::system;

/// Kills the group `$1` when its input ends.
const KILL_GROUP: &str = r#"trap '' HUP INT TERM; read -r line; kill -9 "-$1""#;

/// Then kills the other groups of the session `$1`. In `stat`, the state, the parent, the group and the session follow the name.
const KILL_SESSION: &str = r#"session=$1
for file in /proc/[0-9]*/stat; do
  read -r stat <"$file" && set -- ${stat##*) } && [ "$4" = "$session" ] && kill -9 "-$3"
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
        Self::running(KILL_GROUP, group)
    }

    /// For a group that leads a session. On Linux, this also kills the session's other groups, such as the tasks of turbo.
    pub(super) fn of_session(leader: Pid) -> Self {
        Self::running(&format!("{KILL_GROUP}\n{KILL_SESSION}"), leader)
    }

    fn running(script: &str, group: Pid) -> Self {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", script, "sh", &group.as_raw_pid().to_string()]).env_clear();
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
