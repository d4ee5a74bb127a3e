//! Looks at single files of the clone, and moves or removes them. It follows no link.

use std::{
    ffi::OsString,
    fs::{self, Metadata},
    io::{self, ErrorKind},
    os::unix::{
        ffi::OsStringExt as _,
        fs::{MetadataExt as _, PermissionsExt as _, symlink},
    },
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};

/// What a path from the top of the clone leads to.
#[derive(Debug)]
pub(super) enum Place {
    Empty,
    /// A file or a link.
    File(Metadata),
    Folder,
    /// This file or link stands in place of one of its folders.
    Behind(PathBuf),
}

/// What changes when a file is written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Stamp {
    inode: u64,
    bytes: u64,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
    /// Whether it is a SQLite database with changes that are still in a file beside it.
    pub(super) has_log: bool,
}

/// `None` unless there is a file or a link.
pub(super) fn stamp(top: &Path, path: &Path) -> Result<Option<Stamp>, String> {
    let Place::File(found) = place(top, path)? else { return Ok(None) };
    let has_log = ["-wal", "-journal"].iter().any(|ending| {
        let mut log = top.join(path).into_os_string();
        log.push(ending);
        fs::metadata(log).is_ok_and(|log| log.is_file() && log.len() > 0)
    });
    let modified = (found.mtime(), found.mtime_nsec());
    Ok(Some(Stamp { inode: found.ino(), bytes: found.len(), modified, has_log }))
}

pub(super) fn place(top: &Path, path: &Path) -> Result<Place, String> {
    let mut reached = PathBuf::new();
    for name in path {
        reached.push(name);
        match fs::symlink_metadata(top.join(&reached)) {
            Ok(found) if found.is_dir() => {}
            Ok(found) if reached == path => return Ok(Place::File(found)),
            Ok(_) => return Ok(Place::Behind(reached)),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Place::Empty),
            Err(error) => return Err(cannot("read", path, &error)),
        }
    }
    Ok(Place::Folder)
}

/// The files and links that would have to go before one could be written at this path.
pub(super) fn obstacles(top: &Path, path: &Path) -> Result<Vec<PathBuf>, String> {
    let mut folders = match place(top, path)? {
        Place::Empty | Place::File(_) => return Ok(Vec::new()),
        Place::Behind(file) => return Ok(vec![file]),
        Place::Folder => vec![path.to_owned()],
    };
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        let unreadable = |error| cannot("read", &folder, &error);
        for entry in fs::read_dir(top.join(&folder)).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let is_folder = entry.file_type().map_err(unreadable)?.is_dir();
            let list = if is_folder { &mut folders } else { &mut files };
            list.push(folder.join(entry.file_name()));
        }
    }
    Ok(files)
}

/// The bytes of a file, or the target of a link.
pub(super) fn content(top: &Path, path: &Path, found: &Metadata) -> Result<Vec<u8>, String> {
    let read = if found.is_symlink() {
        fs::read_link(top.join(path)).map(|target| OsString::from(target).into_vec())
    } else {
        fs::read(top.join(path))
    };
    read.map_err(|error| cannot("read", path, &error))
}

pub(super) fn is_executable(found: &Metadata) -> bool {
    !found.is_symlink() && found.permissions().mode() & 0o100 != 0
}

/// Fails if this user may not replace the file, as after `sudo git pull`.
pub(super) fn check_access(top: &Path, path: &Path) -> Result<(), String> {
    let mut folders = path.ancestors().skip(1).map(|folder| top.join(folder));
    let Some(folder) = folders.find(|folder| folder.is_dir()) else { return Ok(()) };
    access(&folder, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| {
        let cause = cannot("replace", path, &error.into());
        format!("{cause}; give {} to the node's user", folder.display())
    })
}

pub(super) fn remove(top: &Path, path: &Path) -> Result<(), String> {
    match fs::remove_file(top.join(path)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(cannot("remove", path, &error)),
        _ => Ok(()),
    }
}

/// Moves a file from `staging` to the same path in the clone. No file may be in its way, apart from one of its own name.
pub(super) fn move_in(staging: &Path, top: &Path, path: &Path) -> Result<(), String> {
    let from = staging.join(path);
    let to = top.join(path);
    let is_folder = matches!(place(top, path)?, Place::Folder);
    let moved = || -> io::Result<()> {
        if is_folder {
            fs::remove_dir_all(&to)?;
        }
        fs::create_dir_all(to.parent().unwrap_or(top))?;
        match fs::rename(&from, &to) {
            Err(error) if error.kind() == ErrorKind::CrossesDevices => copy_across(&from, &to),
            renamed => renamed,
        }
    };
    moved().map_err(|error| cannot("write", path, &error))
}

/// A folder of the clone, or git's own, may be a volume.
fn copy_across(from: &Path, to: &Path) -> io::Result<()> {
    let mut draft = to.as_os_str().to_owned();
    draft.push(".apolo-ship");
    let _ = fs::remove_file(&draft);
    let copied = match fs::read_link(from) {
        Ok(target) => symlink(target, &draft),
        Err(_) => fs::copy(from, &draft).map(drop),
    };
    let moved = copied.and_then(|()| fs::rename(&draft, to));
    if moved.is_err() {
        let _ = fs::remove_file(&draft);
    }
    moved
}

/// The folders of a path that do not exist yet.
pub(super) fn missing_folders<'a>(top: &Path, path: &'a Path) -> impl Iterator<Item = &'a Path> {
    path.ancestors().skip(1).take_while(move |folder| !top.join(folder).is_dir())
}

/// Removes the folders of a removed file while they are empty, and may go.
pub(super) fn remove_empty_folders(top: &Path, path: &Path, may_go: impl Fn(&Path) -> bool) {
    for folder in path.ancestors().skip(1) {
        if !may_go(folder) || fs::remove_dir(top.join(folder)).is_err() {
            return;
        }
    }
}

fn cannot(verb: &str, path: &Path, error: &io::Error) -> String {
    format!("can't {verb} {}: {error}", path.display())
}
