//! Tests the documentation: links lead somewhere, commands work, and the reference matches the code.

mod commands;
mod links;
mod reference;
mod shell;
mod snippets;

use std::{
    fs,
    path::{Path, PathBuf},
};

/// A page of the documentation.
struct Page {
    /// The path from the repository's root.
    name: String,
    path: PathBuf,
    text: String,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Every page, sorted by name.
fn pages() -> Vec<Page> {
    let folders = ["", "docs", "docs/internals", "deploy", "deploy/kubernetes"];
    let files = folders.into_iter().flat_map(|folder| {
        let entries = fs::read_dir(root().join(folder)).expect("a folder of the repository");
        entries.map(|entry| entry.expect("an entry").path())
    });
    let mut pages: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .map(|path| {
            let name = path.strip_prefix(root()).expect("it is below the root");
            let text = fs::read_to_string(&path).expect("a page is UTF-8");
            Page { name: name.display().to_string(), text, path }
        })
        .collect();
    pages.sort_by(|one, other| one.name.cmp(&other.name));
    assert!(pages.len() > 15, "the pages are not where this test looks for them");
    pages
}
