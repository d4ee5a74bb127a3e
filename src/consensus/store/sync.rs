//! Durable changes to small files and to directories.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

/// Only the user that runs apolo may read or write the files.
pub(super) const FILE_MODE: u32 = 0o600;

/// Replaces a file, and returns once the new content is durable. After a power failure, the file has either the old or
/// the new content.
pub(super) fn replace(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    replace_with(path, |file| {
        for part in parts {
            cut()?;
            file.write_all(part)?;
        }
        Ok(())
    })
}

/// Like [`replace`], but `write` produces the content.
pub(super) fn replace_with(
    path: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    cut()?;
    let new = path.with_extension("new");
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(FILE_MODE).open(&new)?;
    write(&mut file)?;
    file.sync_all()?;
    rename(&new, path)?;
    parent(path)
}

/// Renames a file or a directory. A file that already has the new name is replaced.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    cut()?;
    fs::rename(from, to)
}

/// Makes the entries of a directory durable, that is, the names of its files.
pub(super) fn directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Makes the name of `path` in its parent directory durable.
pub(super) fn parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => directory(parent),
        _ => directory(Path::new(".")),
    }
}

/// Deletes a file if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    cut()?;
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Deletes a directory and everything in it, if it exists.
pub(super) fn remove_all(path: &Path) -> io::Result<()> {
    cut()?;
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Marks a point between two changes to the file system, where the process could be killed. Tests let it fail here.
#[cfg(not(test))]
pub(super) const fn cut() -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
pub(super) use super::tests::cut::cut;
