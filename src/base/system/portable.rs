//! The calls of macOS, which use only what POSIX offers.

use std::{
    io,
    os::unix::fs::symlink,
    path::{self, Path, PathBuf},
    time::Duration,
};

use rustix::time::ClockId;
use tempfile::TempDir;

/// The maximum length of a socket's path, in bytes (`sun_path` without its last zero).
pub const SOCKET_PATH_BYTES_MAX: usize = 103;

/// The time since the machine was started. On macOS, this clock continues while the machine sleeps.
pub fn uptime() -> Duration {
    super::read_clock(ClockId::Monotonic)
}

/// A short path to a directory, which is valid until this is dropped: a link in a temporary directory.
#[derive(Debug)]
pub struct DirectoryAlias(TempDir);

impl DirectoryAlias {
    pub fn of(directory: &Path) -> io::Result<Self> {
        // The user's own directory for temporary files may have a long path itself.
        let alias = Self(TempDir::with_prefix_in("apolo-", "/tmp")?);
        symlink(path::absolute(directory)?, alias.path())?;
        Ok(alias)
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().join("directory")
    }
}

/// Lets this process be killed within a second after its parent has ended.
#[cfg(not(target_os = "linux"))]
pub fn end_with_parent() -> io::Result<()> {
    let parent = rustix::process::getppid().ok_or_else(|| io::Error::other("it has ended"))?;
    kill_after(parent, rustix::process::getpid())
}

/// Starts a shell that kills `child` once `parent` has ended. A thread would not survive if `child` replaced its program.
pub(super) fn kill_after(
    parent: rustix::process::Pid,
    child: rustix::process::Pid,
) -> io::Result<()> {
    use std::{
        os::unix::process::CommandExt as _,
        process::{Command, Stdio},
    };

    const WATCH: &str = r#"while kill -0 "$2"; do kill -0 "$1" || kill -9 "$2"; sleep 1; done &"#;
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", WATCH, "sh"])
        .args([parent, child].map(|process| process.as_raw_nonzero().to_string()));
    // In a group of its own, it gets no Ctrl-C, and does not count as a process of the bot.
    shell.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    shell.status().map(drop)
}

/// Whether this process ignores SIGHUP, as under `nohup`. A child process inherits that.
#[cfg(not(target_os = "linux"))]
pub fn ignores_hangups() -> bool {
    let shell = std::process::Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).status();
    shell.is_ok_and(|status| status.success())
}

/// The address of a Unix socket that all processes of the machine find by its name.
#[cfg(not(target_os = "linux"))]
pub fn named_socket(name: &str) -> io::Result<std::os::unix::net::SocketAddr> {
    std::os::unix::net::SocketAddr::from_pathname(Path::new("/tmp").join(name))
}

/// Whether a TCP connection has ended. The kernel knows this before the stream is read to its end.
pub fn has_ended(stream: &impl std::os::fd::AsFd) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let mut polled = [PollFd::new(stream, PollFlags::IN)];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().intersects(PollFlags::HUP | PollFlags::ERR)
}
