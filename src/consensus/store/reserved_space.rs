//! Reserves some disk space, so that a node can stop in order and start once more when the disk is full.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use rustix::fs::statvfs;

use apolo_base::data_dir;
use apolo_base::model::DiskSpace;

use super::sync::{self, FILE_MODE};

/// The size of the file, in bytes. sled needs about a tenth of it to open. It is also enough for a few hours of a small
/// bot's log.
pub(super) const BYTES: u64 = 8 * 1024 * 1024;

/// Creates the reserved space if it doesn't exist. Returns `false` if the disk has no room for it.
pub(super) fn load(directory: &Path) -> io::Result<bool> {
    let path = directory.join(data_dir::RESERVED_SPACE);
    if path.metadata().is_ok_and(|metadata| metadata.len() == BYTES) {
        return Ok(true);
    }
    match fill(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            sync::remove(&path)?;
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// The free space in the data directory of a running node. If the reserved space was used and there is enough room
/// again, it is reserved again, without a restart. Blocks.
///
/// # Errors
///
/// An error of the file system, when it is asked for the free space or when the file is created.
pub fn space(path: &Path) -> io::Result<DiskSpace> {
    space_by(path, || {
        let found = statvfs(path)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    })
}

fn space_by(directory: &Path, free: impl Fn() -> io::Result<u64>) -> io::Result<DiskSpace> {
    let found = directory.join(data_dir::RESERVED_SPACE).metadata();
    let mut is_reserved = found.is_ok_and(|metadata| metadata.len() == BYTES);
    let mut free_bytes = free()?;
    if !is_reserved && free_bytes >= BYTES + DiskSpace::FREE_BYTES_MIN {
        is_reserved = load(directory)?;
        free_bytes = free()?;
    }
    Ok(DiskSpace { free_bytes, reserve_in_use: !is_reserved })
}

/// Releases the reserved space. Returns `false` if there was none.
pub fn release(directory: &Path) -> io::Result<bool> {
    let path = directory.join(data_dir::RESERVED_SPACE);
    let was_reserved = path.exists();
    sync::remove(&path)?;
    Ok(was_reserved)
}

fn fill(path: &Path) -> io::Result<()> {
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(FILE_MODE).open(path)?;
    // Zeros might be stored as a hole, which takes no space.
    let block = [0xb5; 64 * 1024];
    let mut left = BYTES;
    while left > 0 {
        file.write_all(&block)?;
        left -= block.len() as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_until_there_is_room_for_the_reserved_space_again() {
        let directory = tempfile::tempdir().unwrap();
        let look = |mib: u64| space_by(directory.path(), || Ok(mib << 20)).unwrap();
        load(directory.path()).unwrap();
        assert!(!look(16).is_full());
        assert!(look(15).is_full(), "though the reserved space is there");

        release(directory.path()).unwrap();

        let using_it = look(23);
        assert!(using_it.reserve_in_use && using_it.is_full(), "{using_it:?}");
        assert!(!look(24).is_full());
        assert_eq!(
            directory.path().join(data_dir::RESERVED_SPACE).metadata().unwrap().len(),
            BYTES
        );
        assert!(!look(16).reserve_in_use, "it is reserved again");
    }
}
