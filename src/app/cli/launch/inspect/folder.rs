//! Scans the bot's folder for the version of its code. A scan blocks.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs::{self, Metadata},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
};

use super::names;
use apolo_base::log::warn;
use apolo_consensus::state::copies::CodeVersion;

/// The most entries that a scan looks at. A bot has far fewer without its dependencies.
pub(super) const ENTRIES_MAX: usize = 20_000;

/// The most entries of one folder. A fuller one holds data, such as a file for each user.
pub(super) const FOLDER_ENTRIES_MAX: usize = 1_000;

/// A larger file is no source code.
const CODE_FILE_BYTES_MAX: u64 = 1 << 20;

/// The most code that a scan reads. It reads only files that have changed.
pub(super) const CODE_BYTES_MAX: u64 = 64 << 20;

/// The longest path of code that gets into the replicated state.
const PATH_CHARS_MAX: usize = 200;

/// The folder in which the bot runs, as the last scan has seen it.
#[derive(Debug)]
pub(super) struct BotFolder {
    root: PathBuf,
    /// The node's own directory, which often lies within.
    data_dir: PathBuf,
    files: BTreeMap<PathBuf, SeenFile>,
    /// Whether the scan has seen all code. `None` before the first one.
    is_complete: Option<bool>,
    has_warned: bool,
}

#[derive(Clone, Copy, Debug)]
struct SeenFile {
    bytes: u64,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
    /// When the file or its attributes last changed on this machine. No tool can set this.
    touched: (i64, i64),
    checksum: u32,
}

impl BotFolder {
    pub(super) fn new(root: PathBuf, data_dir: PathBuf) -> Self {
        Self { root, data_dir, files: BTreeMap::new(), is_complete: None, has_warned: false }
    }

    /// Finds the files, and reads those that have changed.
    pub(super) fn scan(&mut self) {
        let old = std::mem::take(&mut self.files);
        let is_complete = self.list()
            && self.code_files().map(|(_, file)| file.bytes).sum::<u64>() <= CODE_BYTES_MAX;
        let was_complete = self.is_complete.replace(is_complete) == Some(true);
        if !is_complete {
            return;
        }
        for (path, file) in &mut self.files {
            file.checksum = match old.get(path) {
                Some(old)
                    if was_complete && old.touched == file.touched && old.bytes == file.bytes =>
                {
                    old.checksum
                }
                _ => checksum(&self.root.join(path)),
            };
        }
    }

    /// Call this after each scan in a cluster. Says once that the scans can't see all code.
    pub(super) fn warn_if_too_large(&mut self) {
        let is_too_large = self.is_complete == Some(false);
        if is_too_large && !self.has_warned {
            warn!(
                "the bot's folder is too large, so its code is not compared with that on other machines"
            );
        }
        self.has_warned = is_too_large;
    }

    pub(super) fn code(&self) -> Option<CodeVersion> {
        self.is_complete.filter(|is_complete| *is_complete)?;
        let mut all = crc32fast::Hasher::new();
        let mut files = 0;
        for (path, file) in self.code_files() {
            all.update(path.as_os_str().as_bytes());
            all.update(&file.checksum.to_le_bytes());
            files += 1;
        }
        let newest = self.code_files().max_by_key(|file| file.1.modified).map(|file| shown(file.0));
        Some(CodeVersion { checksum: all.finalize(), files, newest })
    }

    /// The built files that lie among the sources.
    pub(super) fn compiled_files(&self) -> Vec<PathBuf> {
        self.all_code(true).map(|(path, _)| path.clone()).collect()
    }

    fn code_files(&self) -> impl Iterator<Item = (&PathBuf, &SeenFile)> {
        self.all_code(false)
    }

    /// JavaScript with the name of a TypeScript file is build output, wherever the compiler has put it.
    fn all_code(&self, is_built: bool) -> impl Iterator<Item = (&PathBuf, &SeenFile)> {
        let typed: BTreeSet<_> =
            self.files.keys().filter_map(|path| names::stem(path, "ts mts cts tsx")).collect();
        self.files.iter().filter(move |file| {
            names::stem(file.0, "js mjs cjs jsx").is_some_and(|stem| typed.contains(stem))
                == is_built
        })
    }

    /// Notes the code, those near the top first, and follows no link. Returns whether it has seen all code.
    fn list(&mut self) -> bool {
        // Under a supervisor that sets no folder, this would be the whole machine.
        if fs::canonicalize(&self.root).is_ok_and(|root| root.parent().is_none()) {
            return false;
        }
        let identity = |metadata: &Metadata| (metadata.dev(), metadata.ino());
        let data_dir = fs::metadata(&self.data_dir).ok().as_ref().map(identity);
        let mut folders = VecDeque::from([PathBuf::new()]);
        let mut seen = 0;
        while let Some(folder) = folders.pop_front() {
            let entries = fs::read_dir(self.root.join(&folder)).into_iter().flatten().flatten();
            let entries: Vec<_> = entries.take(FOLDER_ENTRIES_MAX).collect();
            let has = |name: &str| entries.iter().any(|entry| entry.file_name() == name);
            let is_top = seen == 0;
            let is_full = entries.len() == FOLDER_ENTRIES_MAX;
            let is_project = is_top || has("package.json");
            seen += entries.len();
            for entry in if is_top || !has("pyvenv.cfg") { &entries[..] } else { &[] } {
                let name = entry.file_name().to_string_lossy().into_owned();
                let Ok(found) = entry.metadata() else { continue };
                if name.starts_with('.') || is_full {
                    continue;
                }
                let path = folder.join(&name);
                if found.is_file() && found.len() <= CODE_FILE_BYTES_MAX && names::is_code(&name) {
                    self.files.insert(path, SeenFile::new(&found));
                } else if found.is_dir()
                    && !names::is_skipped(&name, is_project)
                    && Some(identity(&found)) != data_dir
                {
                    folders.push_back(path);
                }
            }
            if seen > ENTRIES_MAX || is_top && is_full {
                return false;
            }
        }
        true
    }
}

impl SeenFile {
    fn new(found: &Metadata) -> Self {
        Self {
            bytes: found.len(),
            modified: (found.mtime(), found.mtime_nsec()),
            touched: (found.ctime(), found.ctime_nsec()),
            checksum: 0,
        }
    }
}

/// Git may check the same text out with CRLF on one machine.
pub(super) fn checksum(path: &Path) -> u32 {
    let mut text = fs::read(path).unwrap_or_default();
    text.retain(|byte| *byte != b'\r');
    crc32fast::hash(&text)
}

fn shown(path: &Path) -> String {
    path.to_string_lossy().chars().take(PATH_CHARS_MAX).collect()
}
