//! The sockets that a process has open.

use std::fs;

use super::path_of;

/// The inodes of a process's sockets.
pub fn sockets(process: i32) -> impl Iterator<Item = u64> {
    fs::read_dir(path_of(process, "fd")).into_iter().flatten().flatten().filter_map(|link| {
        let target = fs::read_link(link.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    })
}
