//! Reads and writes backup files.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};

use super::CommandFailure;
use apolo_services::backup::FILE_BYTES_MAX;

/// Checks whether a backup can be written to this path, as far as this is known before the backup is made.
pub(super) fn check(path: &Path, force: bool) -> Result<(), CommandFailure> {
    if path.is_dir() {
        return Err(CommandFailure::usage(format!("{} is a directory", path.display()))
            .help("Name a file for the backup."));
    }
    // Anything else, such as a device, would be replaced by a file.
    if path.exists() && !path.is_file() {
        return Err(CommandFailure::usage(format!("{} is not a regular file", path.display()))
            .help("Name a file, or `-` for stdout."));
    }
    if path.exists() && !force {
        return Err(there_is_one(path));
    }
    let directory = directory(path);
    if directory.is_dir() {
        return Ok(());
    }
    Err(CommandFailure::usage(format!("there is no directory {}", directory.display())))
}

/// Writes a backup. It is written to a temporary file, read back, and then moved to its name, so an error never damages
/// an existing file.
pub(super) fn place(path: &Path, bytes: &[u8], force: bool) -> Result<(), CommandFailure> {
    let failed = |error: io::Error| {
        CommandFailure::failed(format!("can't write {}: {error}", path.display()))
            .help("No existing file was changed.")
    };
    let directory = directory(path);
    // A temporary file can only be read by its owner, and keeps this mode.
    let mut beside = tempfile::Builder::new()
        .prefix(".apolo-backup-")
        .tempfile_in(&directory)
        .map_err(failed)?;
    beside.write_all(bytes).map_err(failed)?;
    beside.as_file().sync_all().map_err(failed)?;
    if fs::read(beside.path()).map_err(failed)? != bytes {
        return Err(failed(io::Error::other("the disk returned other data than was written")));
    }
    let placed = if force { beside.persist(path) } else { beside.persist_noclobber(path) };
    match placed {
        Ok(_) => {}
        Err(error) if error.error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(there_is_one(path));
        }
        Err(error) => return Err(failed(error.error)),
    }
    File::open(&directory).and_then(|directory| directory.sync_all()).map_err(|error| {
        CommandFailure::failed(format!(
            "{} was written, but may not survive a power failure: {error}",
            path.display()
        ))
    })
}

/// Reads a file that should be a backup. Its content is not checked.
pub(super) fn open(path: &Path) -> Result<Vec<u8>, CommandFailure> {
    let failed = |error: io::Error| {
        CommandFailure::failed(format!("can't read {}: {error}", path.display()))
    };
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(failed)?;
    // Reads one byte more than allowed, so that a file that is too long is noticed.
    file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

fn directory(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    }
}

fn there_is_one(path: &Path) -> CommandFailure {
    CommandFailure::usage(format!("{} already exists", path.display())).help(
        "Choose another name, or add --force to replace the file once the new backup is complete.",
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_backup_is_its_owners_and_replaces_another_only_by_force() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bot.apolo");

        place(&path, b"first", false).unwrap();
        assert!(check(&path, false).is_err() && place(&path, b"second", false).is_err());
        assert_eq!(open(&path).unwrap(), b"first");
        place(&path, b"third", true).unwrap();

        assert_eq!(open(&path).unwrap(), b"third");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing is left beside it");
    }

    #[test]
    fn a_place_where_none_can_be_is_refused_at_once() {
        let directory = tempfile::tempdir().unwrap();

        assert!(check(directory.path(), true).is_err());
        assert!(check(Path::new("/dev/null"), true).is_err());
        assert!(check(&directory.path().join("none/bot.apolo"), true).is_err());
        assert!(check(Path::new("bot.apolo.that.is.not.there"), false).is_ok());
    }
}
