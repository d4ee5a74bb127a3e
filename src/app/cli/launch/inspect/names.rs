//! Tells code from data by a file's path. Pure.

use std::path::{Path, PathBuf};

/// Folders with other people's code.
const DEPENDENCIES: &str = "node_modules site-packages __pycache__ vendor";

/// Folders that a project's tools fill. Deeper in the sources, these names may be the bot's own.
const OUTPUT: &str = "dist build out target coverage logs log cache tmp temp";

const CODE: &str = "js mjs cjs jsx ts mts cts tsx py rb go rs java kt cs php lua ex exs sh";
const MANIFESTS: &str = "package.json requirements.txt pyproject.toml";
const GENERATED: &str = "min bundle d";

const DATA: &str = "json jsonl ndjson db db3 sqlite sqlite3 db-wal db3-wal sqlite-wal sqlite3-wal duckdb nedb ldb \
                    mdb csv txt yaml yml xml ini dat pkl pickle";
const SETTINGS: &str = "toml cfg conf properties";
const NO_DATA: &str = "log logs out output error errors debug stdout stderr tmp temp lock pid";

/// How often a file with `config` in its name must change. Its owner edits it too.
const CONFIG_CHANGES: u32 = 3;

/// What a file is to the bot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum FileKind {
    Code,
    /// A file that only its owner writes.
    Settings,
    /// After so many changes, the bot counts as their cause.
    Data(u32),
}

/// Whether a folder has neither code nor data. A project's own folder has a `package.json`, or is the bot's.
pub(super) fn is_skipped(folder: &str, is_in_project: bool) -> bool {
    is_among(folder, DEPENDENCIES) || is_in_project && is_among(folder, OUTPUT)
}

/// `None` for all other files, such as logs, caches and pictures.
pub(super) fn kind_of(path: &Path) -> Option<FileKind> {
    let path = path.to_string_lossy().to_lowercase();
    let name = path.rsplit('/').next()?;
    let (stem, extension) = name.rsplit_once('.')?;
    if is_among(extension, CODE) || is_among(name, MANIFESTS) {
        let is_generated = stem.rsplit('.').next().is_some_and(|it| is_among(it, GENERATED));
        return (!is_generated).then_some(FileKind::Code);
    }
    if is_among(extension, SETTINGS) {
        return Some(FileKind::Settings);
    }
    let mut words = path.split(|it: char| !it.is_alphabetic());
    let is_data =
        is_among(extension, DATA) && !words.any(|it| is_among(it, NO_DATA) || it.contains("cache"));
    is_data.then(|| FileKind::Data(if name.contains("config") { CONFIG_CHANGES } else { 1 }))
}

/// The kind of a file that the bot writes, if it is data. The folders that lead to the bot's own say nothing about it.
pub(super) fn kind_of_written(path: &Path, root: &Path) -> Option<FileKind> {
    let shared = path.iter().zip(root).take_while(|(one, other)| one == other).count();
    let rest: PathBuf = path.iter().skip(shared).collect();
    let is_left_out =
        rest.iter().any(|it| it == ".next" || is_skipped(&it.to_string_lossy(), false));
    kind_of(&rest).filter(|kind| matches!(kind, FileKind::Data(_)) && !is_left_out)
}

/// The name without its extension, if that is one of these.
pub(super) fn stem<'a>(path: &'a Path, extensions: &str) -> Option<&'a str> {
    is_among(path.extension()?.to_str()?, extensions).then_some(path.file_stem()?.to_str()?)
}

pub(super) fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|it| it == word)
}
