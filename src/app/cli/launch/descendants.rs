//! Finds the bot's processes in `/proc`.

use std::{fs, path::PathBuf};

/// The descendants of this process, without those that run apolo.
pub(super) fn processes() -> Vec<i32> {
    let own = std::process::id().cast_signed();
    let (mut found, mut parents) = (Vec::new(), vec![own]);
    while let Some(pid) = parents.pop() {
        for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            parents.extend(children.split_whitespace().filter_map(|it| it.parse::<i32>().ok()));
        }
        if program(pid) != program(own) {
            found.push(pid);
        }
    }
    found
}

pub(super) fn program(pid: i32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/exe")).ok()
}
