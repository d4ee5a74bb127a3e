//! Finds out what has become of the files of the last checkout.
//!
//! The bot may be down meanwhile, so git runs twice, however many files there are. It writes nothing, because the disk may
//! be full.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs::Metadata,
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

use tokio::time::timeout;

use super::{
    Checkout,
    disk::{self, Place},
    journal::FileChange,
    rules::is_lock_file,
    tree::Version,
};

/// What has become of a file of the journal.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fate {
    AsBefore,
    Missing,
    /// The checkout has written it, or a part of it.
    Written,
    /// The bot or its owner has changed it since.
    Changed,
}

/// A file of the journal that is on the disk.
struct FoundFile<'a> {
    /// Its place in the journal.
    nth: usize,
    change: &'a FileChange,
    metadata: Metadata,
}

impl Checkout {
    /// The fate of each file. Only a checkout that is not complete can have left a part of one.
    pub(super) async fn fates(
        &self,
        changes: &[FileChange],
        is_complete: bool,
    ) -> Result<Vec<Fate>, String> {
        let top = self.git.folder();
        let mut fates = vec![Fate::Missing; changes.len()];
        let mut found = Vec::new();
        for (nth, change) in changes.iter().enumerate() {
            if let Place::File(metadata) = disk::place(top, change.path.as_ref())? {
                found.push(FoundFile { nth, change, metadata });
            }
        }
        // 1. Most files have the id of one of their versions.
        let ids = self.ids(&found).await;
        let mut unclear = Vec::new();
        for file in found {
            match file.fate(|version| ids.get(&file.nth) == Some(&version.id)) {
                Some(fate) => fates[file.nth] = fate,
                None => unclear.push(file),
            }
        }
        // 2. The others are compared with the bytes that git stores.
        let blobs = self.blobs(&unclear).await?;
        for file in unclear {
            let path = Path::new(&file.change.path);
            let content = disk::content(top, path, &file.metadata)?;
            let is_a_part = file.versions().any(|version| {
                blobs.get(&version.id).is_some_and(|whole| whole.starts_with(&content))
            });
            let is_written = is_a_part && !is_complete || is_lock_file(path);
            let known = file.fate(|version| blobs.get(&version.id) == Some(&content));
            fates[file.nth] =
                known.unwrap_or(if is_written { Fate::Written } else { Fate::Changed });
        }
        Ok(fates)
    }

    /// The ids that git would give these files, by their place. Links have none, nor have the files after a failed filter.
    async fn ids(&self, files: &[FoundFile<'_>]) -> BTreeMap<usize, String> {
        let plain = || files.iter().filter(|file| file.metadata.is_file());
        let paths: String = plain().map(|file| quoted_line(file.change.path.as_bytes())).collect();
        let hash = self.git.output(&["hash-object", "--stdin-paths"], paths.as_bytes());
        let Ok(Ok(output)) = timeout(self.limit, hash).await else { return BTreeMap::new() };
        let ids = String::from_utf8_lossy(&output.stdout);
        plain().map(|file| file.nth).zip(ids.lines().map(str::to_owned)).collect()
    }

    /// The stored bytes of both versions of these files, by their id.
    async fn blobs(&self, files: &[FoundFile<'_>]) -> Result<BTreeMap<String, Vec<u8>>, String> {
        let versions = files.iter().flat_map(FoundFile::versions);
        let ids: BTreeSet<_> = versions.map(|version| format!("{}\n", version.id)).collect();
        let ids: String = ids.into_iter().collect();
        let output = self
            .git
            .bytes(&["cat-file", "--batch=%(objectname) %(objectsize)"], ids.as_bytes())
            .await?;
        Ok(parse_blobs(&output))
    }
}

impl FoundFile<'_> {
    fn versions(&self) -> impl Iterator<Item = &Version> {
        self.change.before.iter().chain(&self.change.after)
    }

    /// `None` unless it is one of its versions. The two may differ only in the mode.
    fn fate(&self, has_content_of: impl Fn(&Version) -> bool) -> Option<Fate> {
        let has_mode_of = |version: &Version| {
            version.is_link() == self.metadata.is_symlink()
                && version.is_executable() == disk::is_executable(&self.metadata)
        };
        if self.change.before.as_ref().is_some_and(|old| has_content_of(old) && has_mode_of(old)) {
            return Some(Fate::AsBefore);
        }
        self.change.after.as_ref().is_some_and(has_content_of).then_some(Fate::Written)
    }
}

/// A path as git reads it from a line, whatever bytes it has.
fn quoted_line(path: &[u8]) -> String {
    let mut line = "\"".to_owned();
    for byte in path {
        let _ = write!(line, "\\{byte:03o}");
    }
    line + "\"\n"
}

/// Reads lines with an id and a size, each followed by so many bytes and a line end. A missing object has no size.
fn parse_blobs(mut output: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut blobs = BTreeMap::new();
    while let Some(end) = output.iter().position(|byte| *byte == b'\n') {
        let line = String::from_utf8_lossy(&output[..end]);
        output = &output[end + 1..];
        if let Some((id, size)) = line.split_once(' ')
            && let Ok(size) = size.parse::<usize>()
            && let Some((blob, rest)) = output.split_at_checked(size)
        {
            blobs.insert(id.to_owned(), blob.to_vec());
            output = rest.strip_prefix(b"\n").unwrap_or(rest);
        }
    }
    blobs
}
