//! Recognises code by a file's path. Pure.

use std::path::Path;

/// Folders with other people's code.
const DEPENDENCIES: &str = "node_modules site-packages __pycache__ vendor";

/// Folders that a project's tools fill. Deeper in the sources, these names may be the bot's own.
const OUTPUT: &str = "dist build out target coverage logs log cache tmp temp";

const CODE: &str = "js mjs cjs jsx ts mts cts tsx py rb go rs java kt cs php lua ex exs sh";
const MANIFESTS: &str = "package.json requirements.txt pyproject.toml";
const GENERATED: &str = "min bundle d";

/// Whether a folder has none of the bot's sources. A project's own folder has a `package.json`, or is the bot's.
pub(super) fn is_skipped(folder: &str, is_in_project: bool) -> bool {
    is_among(folder, DEPENDENCIES) || is_in_project && is_among(folder, OUTPUT)
}

/// Whether a file is a source, or a manifest of packages.
pub(super) fn is_code(name: &str) -> bool {
    let name = name.to_lowercase();
    let Some((stem, extension)) = name.rsplit_once('.') else { return false };
    let is_generated = stem.rsplit('.').next().is_some_and(|last| is_among(last, GENERATED));
    (is_among(extension, CODE) || is_among(&name, MANIFESTS)) && !is_generated
}

/// The name without its extension, if that is one of these.
pub(super) fn stem<'a>(path: &'a Path, extensions: &str) -> Option<&'a str> {
    is_among(path.extension()?.to_str()?, extensions).then_some(path.file_stem()?.to_str()?)
}

pub(super) fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|other| other == word)
}
