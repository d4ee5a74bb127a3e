//! Reads the pages of the documentation, and the commands on them.

pub mod shell;

use std::{
    fs,
    path::{Path, PathBuf},
};

/// A page of the documentation.
pub struct Page {
    /// The path from the repository's root.
    pub name: String,
    pub path: PathBuf,
    pub text: String,
}

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this is tests/harness")
}

/// Every page, sorted by name.
pub fn pages() -> Vec<Page> {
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

/// The part of a command that apolo itself parses, also if the command runs it in a container.
pub fn of_apolo(command: &shell::Command) -> Option<shell::Command> {
    let words = &command.words;
    let definition = apolo::cli::definition();
    let starts = |at: usize| {
        let is_apolo = words[at] == "apolo" || words[at] == "--" && words[0] == "cargo";
        let next = words.get(at + 1);
        is_apolo && next.is_some_and(|next| definition.find_subcommand(next).is_some())
    };
    let at = (0..words.len()).find(|at| starts(*at))?;
    let words = ["apolo".to_owned()].into_iter().chain(words[at + 1..].iter().cloned()).collect();
    Some(shell::Command { words, into: command.into.clone() })
}
