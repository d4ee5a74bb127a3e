//! Tests that the pages' links, file names and figures are right.

use std::{collections::BTreeSet, fs};

use harness::manual::{Page, pages, root};

/// A page's lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    text.lines().filter(move |line| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

/// The anchors that GitHub makes from a page's headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let kept = |c: &char| c.is_alphanumeric() || "-_ ".contains(*c);
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        words.chars().filter(kept).collect::<String>().replace(' ', "-")
    };
    headings.map(anchor).collect()
}

/// The targets of a page's links.
fn targets(text: &str) -> Vec<String> {
    let without_code = |line: &str| line.split('`').step_by(2).collect::<String>();
    let text: String = prose(text).flat_map(|line| [without_code(line), "\n".to_owned()]).collect();
    let ends = text.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    ends.map(|(target, _)| target.to_owned()).collect()
}

fn is_dead(page: &Page, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = page.path.with_file_name(file);
    let path = if file.is_empty() { &page.path } else { &path };
    let text = || fs::read_to_string(path).unwrap_or_default();
    !path.exists() || !anchor.is_empty() && !anchors(&text()).contains(anchor)
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let mut dead = Vec::new();
    for page in pages() {
        let inside = targets(&page.text).into_iter().filter(|target| !target.contains("://"));
        let lost = inside.filter(|target| is_dead(&page, target));
        dead.extend(lost.map(|target| format!("{}: {target}", page.name)));
    }

    assert!(dead.is_empty(), "{dead:#?}");
}

#[test]
fn the_architecture_names_files_that_exist() {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("the page");
    let code = text.split('`').skip(1).step_by(2);
    let files = code.filter(|word| word.contains('/') && !word.contains(char::is_whitespace));
    let crates = fs::read_dir(root().join("src")).expect("the sources");
    let crates: Vec<_> = crates.map(|folder| folder.expect("a folder").path()).collect();
    let exists = |file: &&str| {
        let mut places = crates.iter().map(|folder| folder.join(file));
        places.any(|path| path.exists() || path.with_extension("rs").exists())
            || root().join(file).exists()
    };

    let lost: Vec<_> = files.filter(|file| !exists(file)).collect();

    assert!(lost.is_empty(), "{lost:?}");
}

#[test]
fn the_readme_has_the_figures_of_the_other_pages() {
    let read = |page: &str| fs::read_to_string(root().join(page)).expect("the page");
    let pages = read("docs/benchmarks.md") + &read("docs/internals/fault-tests.md");
    let readme = read("README.md");
    let section = |heading| {
        readme
            .split(heading)
            .nth(1)
            .and_then(|rest| rest.split("\n## ").next())
            .expect("the section")
    };
    let sections = ["## What your users feel", "## Figures"].map(section);
    let results = sections.into_iter().flat_map(str::split_whitespace);
    let results = results.map(|word| word.trim_matches(['(', ')', '*']));
    let figures = results.filter(|word| word.bytes().any(|byte| byte.is_ascii_digit()));

    let lost: Vec<_> = figures.filter(|figure| !pages.contains(figure)).collect();

    assert!(lost.is_empty(), "{lost:?}");
}

#[test]
fn anchors_are_those_of_github() {
    let text = "# What /ready says\n```sh\n# no heading\n```\n## \"Format …\" is `new`\n";

    let expected = ["what-ready-says", "format--is-new"].map(str::to_owned);
    assert_eq!(anchors(text), BTreeSet::from(expected));
}
