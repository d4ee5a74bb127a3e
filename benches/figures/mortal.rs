//! Starts child processes that end together with this process, even if it is killed.

use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io,
    path::Path,
    process::{self, Stdio},
    sync::LazyLock,
};

use tokio::process::Command;

/// Whether `setpriv` from util-linux is installed. Without it, children survive if this process is killed.
static HAS_SETPRIV: LazyLock<bool> =
    LazyLock::new(|| process::Command::new("setpriv").arg("--version").output().is_ok());

/// The words before a program that make the kernel kill it when this process ends.
pub(crate) fn wrapper() -> Vec<String> {
    let words = ["setpriv", "--pdeathsig", "KILL", "--"];
    if *HAS_SETPRIV { words.map(str::to_owned).into() } else { Vec::new() }
}

/// A command whose output goes to `log`, and whose process the kernel kills when this process ends. It must be started
/// by the main thread, because the kernel treats the thread as the parent.
pub(crate) fn command(program: impl AsRef<OsStr>, log: &Path) -> io::Result<Command> {
    let log = File::options().create(true).append(true).open(log)?;
    let mut words = wrapper().into_iter().map(OsString::from).chain([program.as_ref().to_owned()]);
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
    Ok(command)
}
