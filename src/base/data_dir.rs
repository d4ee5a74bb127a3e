//! The names of a node's files, and which directory holds them.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    thread,
};

use tokio::sync::oneshot;

/// The directory of the database.
pub const SLED: &str = "sled";
pub const LOCK: &str = "LOCK";
pub const IDENTITY: &str = "identity";
pub const SNAPSHOT: &str = "snapshot";
pub const PROMISE: &str = "promise";
pub const TOMBSTONE: &str = "tombstone";
pub const RESERVED_SPACE: &str = "ballast";

const GIT_IGNORE: &str = ".gitignore";

/// Names the last command of a bot that has been ready on the node.
pub const BOT_WAS_READY: &str = "bot-was-ready";

/// Says whether the bot's last ready process on the node has had an error of its code at its start.
pub const BOT_CODE_ERRORS: &str = "bot-code-errors.json";

/// Says how long the bot's last good start on the node has taken.
pub const BOT_GOOD_STARTS: &str = "bot-good-starts.json";

/// Version 0.7.0 has left this file.
const BOT_DATA: &str = "bot-data.json";

/// Version 0.7.0 may have left this file after `--new-sessions`.
const FORMER_GUILDS: &str = "former-guilds";

/// Has the id of the last git commit of the bot that has passed a trial on the node.
pub const PASSED_COMMIT: &str = "passed-commit";

/// Names the last stop of the bot that `apolo ship` has made, and is locked while that ship runs.
pub const SHIP_STOP: &str = "ship-stop";

/// Has the addresses at which a node that has joined with a token has last met the other members.
pub const KNOWN_MEMBERS: &str = "known-members";

/// Has the last time at which the node has seen that the bot gets events.
pub const LAST_SERVED: &str = "last-served";

/// The folder with the saved timeline and the bot's saved output.
pub const HISTORY: &str = "history";

/// The departure marker.
pub const LEFT: &str = "left";

/// The marker while the node is leaving. The process may be killed before it hears the answer.
pub const LEAVING: &str = "leaving";

/// The names of quarantine directories begin with this and end in the Unix time in seconds.
pub const QUARANTINE_PREFIX: &str = "quarantine-";

/// The set-group-ID bit. The kubelet sets it, together with write access for the group, on a volume that a pod uses
/// with `fsGroup`.
const GROUP_BY_PLATFORM: u32 = 0o2000;

/// The subdirectory for the node's files, if other users can write to the configured directory.
const BELOW: &str = "data";

/// Returns where a node keeps its files if it is configured to use `path`: there, or in a subdirectory.
///
/// Volumes of kind, k3s and minikube have mode 0777 and belong to root, so a node can't restrict the access to them. It
/// uses a subdirectory there. A directory that is already in use stays in use, even if the mode of `path` changes
/// later. This function creates nothing.
#[must_use]
pub fn locate(path: &Path) -> PathBuf {
    let below = path.join(BELOW);
    let is_open = || {
        fs::metadata(path)
            .is_ok_and(|found| found.is_dir() && is_exposed(found.permissions().mode()))
    };
    // A directory that has other files in it, such as `/tmp`, gets no subdirectory. It is refused later.
    let is_free = || {
        let names = fs::read_dir(path).into_iter().flatten().flatten();
        names
            .map(|entry| entry.file_name())
            .all(|name| name.to_str().is_some_and(|name| name == BELOW || is_ours(name)))
    };
    if !is_used(path) && (is_used(&below) || is_open() && is_free()) {
        below
    } else {
        path.to_owned()
    }
}

/// Keeps the files that match `pattern` out of git, unless the directory has its own rules. Keys often lie in a bot's
/// folder.
pub fn hide_from_git(directory: &Path, pattern: &str) {
    let path = directory.join(GIT_IGNORE);
    // A full disk or a crash may have left an empty file.
    if !fs::metadata(&path).is_ok_and(|found| found.len() > 0) {
        let mut options = fs::File::options();
        let file = options.append(true).create(true).mode(0o600).open(path);
        // The node works without it.
        let _ = file.and_then(|mut file| writeln!(file, "{pattern}"));
    }
}

/// The mode of a file that only its owner can read.
pub const PRIVATE_MODE: u32 = 0o600;

/// Replaces a file durably, whole or not at all. This blocks.
///
/// The bytes go to the name with `.new` first, so only one writer at a time may replace a file. The umask does not
/// limit `mode`.
///
/// # Errors
///
/// If the file can't be written, or synced to the disk.
pub fn replace_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let new = path.with_added_extension("new");
    // A killed process may have left this file, with another mode.
    let _ = fs::remove_file(&new);
    let replaced = create_file(&new, bytes, mode).and_then(|()| fs::rename(&new, &path));
    // On a full disk, a part of the file would take the last room.
    replaced.inspect_err(|_| drop(fs::remove_file(&new)))?;
    fs::File::open(path.parent().unwrap_or(&path))?.sync_all()
}

fn create_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = fs::File::options().write(true).create_new(true).mode(mode).open(path)?;
    // Some file systems refuse to change a mode, so this is done only if the umask has removed a permission.
    if file.metadata()?.permissions().mode() & mode != mode {
        file.set_permissions(fs::Permissions::from_mode(mode))?;
    }
    file.write_all(bytes)?;
    file.sync_all()
}

/// Does work on files. Unlike a blocking task, a thread that hangs on the disk does not keep the process from ending.
///
/// # Errors
///
/// If the work fails, or no thread can be started.
pub async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    #[cfg(feature = "simulation")]
    if crate::hooks::installed().is_some() {
        return crate::hooks::spawn_blocking(work).await.map_err(io::Error::other)?;
    }
    let (done, result) = oneshot::channel();
    thread::Builder::new().name("files".to_owned()).spawn(move || drop(done.send(work())))?;
    result.await.map_err(io::Error::other)?
}

/// Whether the directory has a node's files in it.
fn is_used(path: &Path) -> bool {
    [IDENTITY, TOMBSTONE, PROMISE, SNAPSHOT, SLED].iter().any(|name| path.join(name).exists())
}

/// Whether other users can change files in a directory with this mode.
pub const fn is_exposed(mode: u32) -> bool {
    let by_group = mode & 0o020 != 0 && mode & GROUP_BY_PLATFORM == 0;
    mode & 0o002 != 0 || by_group
}

/// Whether a directory that has no identity yet may have this file. `lost+found` is created by file systems.
pub fn is_ours(name: &str) -> bool {
    let is_replaced = |name| {
        [
            SNAPSHOT,
            PROMISE,
            IDENTITY,
            TOMBSTONE,
            LEFT,
            LEAVING,
            BOT_DATA,
            BOT_GOOD_STARTS,
            KNOWN_MEMBERS,
            FORMER_GUILDS,
        ]
        .contains(&name)
    };
    [LOCK, SLED, RESERVED_SPACE, SNAPSHOT, PROMISE, LEFT, LEAVING, HISTORY].contains(&name)
        || [
            GIT_IGNORE,
            BOT_WAS_READY,
            BOT_CODE_ERRORS,
            BOT_DATA,
            BOT_GOOD_STARTS,
            KNOWN_MEMBERS,
            FORMER_GUILDS,
            LAST_SERVED,
            PASSED_COMMIT,
            SHIP_STOP,
            "apolo.sock",
            "ca",
            "guilds",
            "lost+found",
        ]
        .contains(&name)
        || name.strip_suffix(".new").is_some_and(is_replaced)
        || name.starts_with(QUARANTINE_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_has_its_mode_whatever_a_killed_writer_has_left() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.json");
        let left = folder.path().join("a.json.new");

        for mode in [PRIVATE_MODE, 0o777] {
            fs::write(&left, "a longer text").unwrap();

            replace_file(&path, b"new", mode).unwrap();

            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
            assert!(!left.exists());
        }
    }

    #[test]
    fn files_that_an_earlier_release_has_left_do_not_make_a_directory_foreign() {
        let volume = tempfile::tempdir().unwrap();
        fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o777)).unwrap();

        for name in ["former-guilds", "former-guilds.new", "bot-data.json", "bot-data.json.new"] {
            fs::write(volume.path().join(name), "").unwrap();

            assert!(is_ours(name), "{name}");
            assert_eq!(locate(volume.path()), volume.path().join(BELOW), "{name}");
        }
    }
}
