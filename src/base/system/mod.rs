//! The calls that differ between operating systems.
//!
//! `linux` has the exact ways. `portable` does the same with what macOS has, and its tests run on Linux too. The only
//! other code for one system is `store/real_sync.rs`.
//!
//! `processes` is the only reader of other processes' files in `/proc`. `sandbox` has the namespaces of `apolo dev`.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(target_os = "linux", expect(unreachable_pub, reason = "here only the tests use it"))]
mod portable;
pub mod processes;
pub mod sandbox;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        io::Write as _,
        net::{TcpListener, TcpStream},
        os::unix::{
            net::{UnixListener, UnixStream},
            process::ExitStatusExt as _,
        },
        process::{Command, Stdio},
        thread,
    };

    use rustix::process::Pid;
    use tokio::time::Instant;

    use super::portable;

    const DEADLINE: std::time::Duration = std::time::Duration::from_secs(60);

    #[test]
    fn the_portable_clock_runs_at_least_as_fast_as_an_instant() {
        let before = portable::uptime();
        let instant = Instant::now();
        thread::yield_now();
        let passed = instant.elapsed();

        assert!(portable::uptime() - before >= passed);
    }

    #[test]
    fn the_portable_alias_lets_a_socket_be_bound_in_a_deep_directory() {
        let root = tempfile::tempdir().unwrap();
        let deep = root.path().join("x".repeat(200));
        fs::create_dir(&deep).unwrap();
        let alias = portable::DirectoryAlias::of(&deep).unwrap();
        let socket = alias.path().join("socket");

        let _listener = UnixListener::bind(&socket).unwrap();

        assert!(socket.as_os_str().len() <= portable::SOCKET_PATH_BYTES_MAX);
        UnixStream::connect(&socket).unwrap();
        drop(alias);
        assert!(deep.join("socket").exists() && !socket.exists());
    }

    #[test]
    fn the_portable_watcher_kills_a_process_once_its_parent_has_ended() {
        let start = || Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let mut parent = start();
        let mut child = start();
        // `wait` would close it, and so end the child.
        let _input = child.stdin.take();
        portable::kill_after(Pid::from_child(&parent), Pid::from_child(&child)).unwrap();

        parent.kill().unwrap();
        parent.wait().unwrap();

        let late = Instant::now() + DEADLINE;
        while child.try_wait().unwrap().is_none() && Instant::now() < late {
            thread::yield_now();
        }
        assert_eq!(child.try_wait().unwrap().and_then(|status| status.signal()), Some(9));
    }

    #[test]
    fn the_portable_check_notices_a_reset_connection_but_not_unread_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut own, _) = listener.accept().unwrap();
        peer.write_all(b"unread").unwrap();
        own.write_all(b"unread").unwrap();
        own.peek(&mut [0]).unwrap();
        peer.peek(&mut [0]).unwrap();
        assert!(!portable::has_ended(&own));

        drop(peer);

        let late = Instant::now() + DEADLINE;
        while !portable::has_ended(&own) {
            assert!(Instant::now() < late, "the end was not noticed");
            thread::yield_now();
        }
    }
}
