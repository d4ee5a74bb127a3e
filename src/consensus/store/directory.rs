//! The data directory itself. It is created, checked and locked before anything in it is read.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, Read as _, Seek as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
    thread,
    time::Duration,
};

use super::{OpenError, sync::FILE_MODE};
use apolo_base::data_dir::{self, LOCK, is_exposed, is_ours};

const MODE: u32 = 0o700;

/// Creates the directory if it doesn't exist, checks that it can be used, and locks it until the returned file is
/// dropped.
pub(super) fn enter(path: &Path) -> Result<File, OpenError> {
    if !path.exists() {
        DirBuilder::new()
            .recursive(true)
            .mode(MODE)
            .create(path)
            .map_err(|source| refused(path, "create the directory", source))?;
    }
    let metadata = fs::metadata(path)
        .map_err(|source| refused(path, "read the directory's permissions", source))?;
    if !metadata.is_dir() {
        return Err(OpenError::NotOurs { path: path.to_owned(), found: "a file".to_owned() });
    }
    let mode = metadata.permissions().mode();
    if is_exposed(mode) {
        return Err(OpenError::Exposed { path: path.to_owned(), mode: mode & 0o7777 });
    }
    if let Some(found) =
        stranger(path).map_err(|source| refused(path, "list the directory", source))?
    {
        return Err(OpenError::NotOurs { path: path.to_owned(), found });
    }
    lock(path)
}

/// The first unknown file in a directory without an identity file. In a directory with one, unknown files are ignored.
fn stranger(path: &Path) -> io::Result<Option<String>> {
    if path.join(data_dir::IDENTITY).exists() || path.join(data_dir::TOMBSTONE).exists() {
        return Ok(None);
    }
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names.into_iter().find(|name| !is_ours(name)))
}

/// How often to try a lock that this process already holds. A store that was just closed may need a moment to release
/// it.
const OWN_TRIES_MAX: u32 = 100;

const OWN_PAUSE: Duration = Duration::from_millis(10);

fn lock(path: &Path) -> Result<File, OpenError> {
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(FILE_MODE)
        .open(path.join(LOCK))
        .map_err(|source| refused(path, "open the lock file", source))?;
    let mut tries = 0;
    loop {
        match file.try_lock() {
            Ok(()) => break,
            Err(TryLockError::Error(source)) => {
                return Err(refused(path, "lock the lock file", source));
            }
            Err(TryLockError::WouldBlock) => {
                let pid = holder(&mut file);
                tries += 1;
                if pid != Some(std::process::id()) || tries >= OWN_TRIES_MAX {
                    return Err(OpenError::Locked { path: path.to_owned(), pid });
                }
                thread::sleep(OWN_PAUSE);
            }
        }
    }
    file.set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| writeln!(file, "{}", std::process::id()))
        .map_err(|source| refused(path, "write the lock file", source))?;
    Ok(file)
}

/// The process that holds the lock, if the lock file says so. This is only for the error message.
fn holder(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.rewind().ok()?;
    file.read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// Converts an error of the file system into one that tells the operator what to do.
pub(super) fn refused(path: &Path, what: &'static str, source: io::Error) -> OpenError {
    let path = path.to_owned();
    let kind = source.kind();
    if matches!(kind, io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied) {
        OpenError::ReadOnly { path, source }
    } else if matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        OpenError::DiskFull { path }
    } else {
        OpenError::Io { path, what, source }
    }
}
