//! Reads the kernel's tables of mounts, sockets and ids. `procfs-core` would cut or garble a path with a space.

use std::{ffi::OsString, fs, io, os::unix::ffi::OsStringExt as _, path::PathBuf};

pub(super) fn mount_points() -> io::Result<Vec<PathBuf>> {
    Ok(lines(&fs::read("/proc/self/mountinfo")?).filter_map(mount_point).collect())
}

/// The paths of the Unix sockets that were made in this process's network.
pub(super) fn socket_paths() -> io::Result<Vec<PathBuf>> {
    let mut paths: Vec<_> = lines(&fs::read("/proc/net/unix")?).filter_map(socket_path).collect();
    // Each connection of a server has a line.
    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// A `uid_map` or `gid_map` that maps each id of this process's namespace to itself.
pub(super) fn own_ids(map: &str) -> io::Result<String> {
    let own = fs::read_to_string(format!("/proc/self/{map}"))?;
    let same = |line: &str| {
        let mut numbers = line.split_whitespace();
        Some(format!("{0} {0} {1}\n", numbers.next()?, numbers.last()?))
    };
    Ok(own.lines().filter_map(same).collect())
}

fn lines(table: &[u8]) -> impl Iterator<Item = &[u8]> {
    table.split(|byte| *byte == b'\n')
}

/// The fifth field. A space or a backslash in it is written as a backslash and three octal digits.
fn mount_point(line: &[u8]) -> Option<PathBuf> {
    let mut parts = line.split(|byte| *byte == b' ').nth(4)?.split(|byte| *byte == b'\\');
    let mut path = parts.next()?.to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3)?;
        path.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()?);
        path.extend(rest);
    }
    Some(OsString::from_vec(path).into())
}

/// The rest of the line after its numbers.
fn socket_path(line: &[u8]) -> Option<PathBuf> {
    let start = line.iter().position(|byte| !byte.is_ascii_hexdigit() && !b" :".contains(byte))?;
    let (numbers, path) = line.split_at(start);
    let is_absolute = numbers.ends_with(b" ") && path.starts_with(b"/");
    is_absolute.then(|| OsString::from_vec(path.to_vec()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_may_have_a_space() {
        let line = br"40 32 8:1 / /media/My\040Disk rw,relatime - ext4 /dev/sda1 rw";

        assert_eq!(mount_point(line), Some("/media/My Disk".into()));
    }

    #[test]
    fn only_a_socket_with_an_absolute_path_is_listed() {
        let path_of = |name: &str| {
            let line = format!("00000000c0ffee00: 00000002 00000000 00010000 0001 01  2345{name}");
            socket_path(line.as_bytes())
        };

        assert_eq!(path_of(" /var/lib/my sql/db.sock"), Some("/var/lib/my sql/db.sock".into()));
        for name in ["", " @/tmp/abstract", " db/relative.sock"] {
            assert_eq!(path_of(name), None, "{name}");
        }
        assert_eq!(socket_path(b"Num       RefCount Protocol Flags    Type St Inode Path"), None);
    }
}
