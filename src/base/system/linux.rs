//! The calls of Linux.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::time::ClockId;

/// The maximum length of a socket's path, in bytes (`sun_path` without its last zero).
pub const SOCKET_PATH_BYTES_MAX: usize = 107;

/// The time since the machine was started, including suspends. This needs no system call.
pub fn uptime() -> Duration {
    super::read_clock(ClockId::Boottime)
}

/// A short path to a directory, which is valid until this is dropped.
#[derive(Debug)]
pub struct DirectoryAlias(File);

impl DirectoryAlias {
    pub fn of(directory: &Path) -> io::Result<Self> {
        File::open(directory).map(Self)
    }

    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// Lets this process be killed as soon as its parent has ended. Linux does so when the *thread* that started this
/// process ends, so start it from the main thread.
pub fn end_with_parent() -> io::Result<()> {
    use rustix::process::{Signal, set_parent_process_death_signal};

    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Whether this process ignores SIGHUP, as under `nohup`.
pub fn ignores_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}

/// The address of a Unix socket that all processes with the same network find by its name. It needs no file.
pub fn named_socket(name: &str) -> io::Result<std::os::unix::net::SocketAddr> {
    use std::os::{linux::net::SocketAddrExt as _, unix::net::SocketAddr};

    SocketAddr::from_abstract_name(name)
}

/// Whether a TCP connection has ended. The kernel knows this before the stream is read to its end.
pub fn has_ended(stream: &impl std::os::fd::AsFd) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    poll(&mut [PollFd::new(stream, PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
}
