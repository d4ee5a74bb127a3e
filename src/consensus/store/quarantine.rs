//! Quarantine: the content of a directory that failed the startup check is moved aside, and a tombstone is left in its
//! place.
//!
//! A node that has lost acknowledged votes or entries must not continue as the same member. The tombstone ensures that
//! the loss is not forgotten at the next start.

use std::{
    fmt, fs,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use apolo_base::data_dir::{self, QUARANTINE_PREFIX};
use apolo_base::model::{ClusterId, NodeId, UnixMillis};

use super::{sealed, sync};

/// How many names to try. Two quarantines in the same second happen only if a start is repeated without a pause.
const NAMES_MAX: u32 = 1000;

/// What is known about a data directory whose data was lost.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The cluster that it belonged to, if that is known.
    pub cluster: Option<ClusterId>,
    /// The id of its node, if that is known. It must not be used again.
    pub node: Option<NodeId>,
    /// When the loss was noticed.
    pub at: UnixMillis,
    /// A description of the damage.
    pub damage: String,
}

impl Tombstone {
    /// Whether the quarantined data may be intact. Up to version 0.1, an interrupted purge was mistaken for a broken
    /// entry.
    pub(super) fn is_doubtful(&self) -> bool {
        let index =
            self.damage.strip_prefix("entry ").and_then(|rest| rest.strip_suffix(" is broken"));
        index.is_some_and(|index| index.parse::<u64>().is_ok())
    }

    /// What an operator can do about the loss.
    pub(super) fn advice(&self) -> Advice<'_> {
        Advice(self)
    }
}

/// Displays the advice as part of an error message.
pub(super) struct Advice<'a>(&'a Tombstone);

impl fmt::Display for Advice<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.cluster {
            Some(cluster) => write!(
                f,
                "This node may join cluster {cluster} again as a new member, but forms no cluster with this directory."
            )?,
            None => f.write_str(
                "The id of its cluster is lost as well, so this node neither joins nor forms a cluster with this \
                 directory.",
            )?,
        }
        f.write_str(
            " If it was the only node, restore a backup, or start with a new --data-dir: every shard then identifies \
             again",
        )
    }
}

/// The files that make up a node's data. The identity file is moved away first and moved back last, because no start
/// uses the other files without it.
const CONTENT: [&str; 4] =
    [data_dir::IDENTITY, data_dir::SLED, data_dir::SNAPSHOT, data_dir::PROMISE];

/// Moves the directory's content to quarantine. Only the tombstone, the lock and earlier quarantines remain.
pub(super) fn quarantine(directory: &Path, tombstone: &Tombstone) -> io::Result<PathBuf> {
    let bytes = encode(tombstone);
    // The tombstone must be first. Otherwise, a start after an interruption would find what looks like a new directory.
    sync::replace(&directory.join(data_dir::TOMBSTONE), &[&bytes])?;
    let aside = make(directory, tombstone.at)?;
    relocate(directory, &aside, CONTENT)?;
    for name in [data_dir::RESERVED_SPACE, data_dir::LEAVING] {
        sync::remove(&directory.join(name))?;
    }
    Ok(aside)
}

/// Completes a quarantine that was interrupted after the identity file had been moved.
pub(super) fn finish(directory: &Path, tombstone: &Tombstone) -> io::Result<()> {
    let left: Vec<_> = CONTENT.into_iter().filter(|name| directory.join(name).exists()).collect();
    if left.is_empty() {
        return Ok(());
    }
    let begun = all(directory)?.pop();
    let begun = begun.filter(|aside| !left.iter().any(|name| aside.join(name).exists()));
    let aside = begun.map_or_else(|| make(directory, tombstone.at), Ok)?;
    relocate(directory, &aside, left)
}

/// Moves quarantined data back. If this is interrupted, [`finish`] moves it to quarantine again.
pub(super) fn take_back(directory: &Path, aside: &Path) -> io::Result<()> {
    relocate(aside, directory, CONTENT.into_iter().rev())?;
    match fs::remove_dir(aside) {
        // The quarantine also contains other files.
        Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(error),
        _ => Ok(()),
    }
}

/// Data that was moved to quarantine because it was damaged.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Quarantine {
    /// The path of the quarantine.
    pub path: PathBuf,
    /// How much disk space it uses, in bytes.
    pub bytes: u64,
}

/// The quarantined data in a data directory, oldest first.
///
/// # Errors
///
/// The error of the file system.
pub fn quarantines(directory: &Path) -> io::Result<Vec<Quarantine>> {
    all(directory)?.into_iter().map(|path| Ok(Quarantine { bytes: size(&path)?, path })).collect()
}

/// The disk space that a file or a directory uses, in bytes.
fn size(path: &Path) -> io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    let mut bytes = metadata.blocks() * 512;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            bytes += size(&entry?.path())?;
        }
    }
    Ok(bytes)
}

/// The paths of the quarantines in a directory, oldest first.
pub(super) fn all(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(age) = name.strip_prefix(QUARANTINE_PREFIX) else { continue };
        let (seconds, attempt) = age.split_once('-').unwrap_or((age, "0"));
        found.push((seconds.parse::<u64>().ok(), attempt.parse::<u32>().ok(), path));
    }
    found.sort();
    Ok(found.into_iter().map(|(_, _, path)| path).collect())
}

/// Moves files from one directory to another, in this order. Missing files are skipped.
fn relocate<'a>(
    from: &Path,
    to: &Path,
    names: impl IntoIterator<Item = &'a str>,
) -> io::Result<()> {
    for name in names {
        match sync::rename(&from.join(name), &to.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    sync::directory(to)?;
    sync::directory(from)
}

/// Deletes the directory's content, which is no longer needed. Only the tombstone, the lock and earlier quarantines
/// remain.
pub(super) fn clear(directory: &Path, tombstone: &Tombstone) -> io::Result<()> {
    sync::replace(&directory.join(data_dir::TOMBSTONE), &[&encode(tombstone)])?;
    sync::remove_all(&directory.join(data_dir::SLED))?;
    let small =
        [data_dir::SNAPSHOT, data_dir::PROMISE, data_dir::IDENTITY, data_dir::RESERVED_SPACE];
    for name in small.into_iter().chain([data_dir::LEAVING]) {
        sync::remove(&directory.join(name))?;
    }
    Ok(())
}

fn make(directory: &Path, at: UnixMillis) -> io::Result<PathBuf> {
    let seconds = at.0 / 1000;
    for attempt in 0..NAMES_MAX {
        let name = match attempt {
            0 => format!("{QUARANTINE_PREFIX}{seconds}"),
            _ => format!("{QUARANTINE_PREFIX}{seconds}-{attempt}"),
        };
        let path = directory.join(name);
        sync::cut()?;
        match fs::create_dir(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(ErrorKind::AlreadyExists.into())
}

/// The tombstone in `directory`, if there is one. An unreadable one still counts, but contains no details.
pub(super) fn tombstone(directory: &Path) -> io::Result<Option<Tombstone>> {
    match fs::read(directory.join(data_dir::TOMBSTONE)) {
        Ok(bytes) => Ok(Some(decode(&bytes).unwrap_or_else(|| Tombstone {
            cluster: None,
            node: None,
            at: UnixMillis(0),
            damage: "the tombstone file is unreadable".to_owned(),
        }))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

const VERSION: u8 = 1;

pub(super) fn encode(tombstone: &Tombstone) -> Vec<u8> {
    sealed::encode(VERSION, tombstone)
}

pub(super) fn decode(bytes: &[u8]) -> Option<Tombstone> {
    sealed::decode(VERSION, bytes)?.ok()
}
