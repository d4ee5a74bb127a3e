//! Decides what a checkout does with each file. Pure.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use super::{disk::Stamp, tree::Version};

/// Installers change these, and the next checkout would be refused. A pattern would also match the bot's data.
const LOCK_FILES: &str = "package-lock.json npm-shrinkwrap.json yarn.lock pnpm-lock.yaml bun.lock bun.lockb deno.lock \
                          poetry.lock uv.lock Pipfile.lock pdm.lock Cargo.lock go.sum Gemfile.lock composer.lock";

/// A message names no more files.
const NAMED_MAX: usize = 5;

/// A lock file, or a file that differs between `HEAD` and the target. `None` means that it is missing.
#[derive(Clone, Debug, Default)]
pub(super) struct FileFacts {
    pub(super) path: PathBuf,
    pub(super) head: Option<Version>,
    pub(super) target: Option<Version>,
    pub(super) disk: Option<Version>,
    /// The state of the file before `disk` was read.
    pub(super) stamp: Option<Stamp>,
    /// A file in place of one of its folders, or files in a folder that has its name.
    pub(super) obstacles: Vec<PathBuf>,
    /// Whether the target ignores it.
    pub(super) is_ignored: bool,
    /// Whether an earlier checkout has kept it in place of the target's version. The target then brings nothing new.
    pub(super) was_kept: bool,
}

/// Whether the folder knows the target.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Direction {
    /// It has not passed here yet.
    Forward,
    /// It has passed here. No changed file may prevent the way back.
    Back,
}

/// The files that a checkout writes or removes, and those that it leaves although they differ from the target's.
#[derive(Debug, Default)]
pub(super) struct CheckoutPlan {
    pub(super) replaced: Vec<FileFacts>,
    pub(super) kept: Vec<FileFacts>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Action {
    Nothing,
    Replace,
    Keep,
    Refuse,
}

/// The error has the files that the target would overwrite.
pub(super) fn plan(
    files: Vec<FileFacts>,
    direction: Direction,
) -> Result<CheckoutPlan, BTreeSet<PathBuf>> {
    let mut plan = CheckoutPlan::default();
    let mut conflicts = BTreeSet::new();
    for file in files {
        match action(&file, direction) {
            Action::Nothing => {}
            Action::Replace => plan.replaced.push(with_own_mode(file)),
            Action::Keep => plan.kept.push(file),
            Action::Refuse => drop(conflicts.insert(file.path)),
        }
    }
    let removed = plan.replaced.iter().filter(|file| file.target.is_none());
    let removed: BTreeSet<_> = removed.map(|file| file.path.clone()).collect();
    let is_in_the_way = |path: &PathBuf| !removed.contains(path);
    let is_blocked = |file: &mut FileFacts| file.obstacles.iter().any(is_in_the_way);
    for blocked in plan.replaced.extract_if(.., is_blocked) {
        if direction == Direction::Back {
            plan.kept.push(blocked);
        } else {
            conflicts.extend(blocked.obstacles.into_iter().filter(is_in_the_way));
        }
    }
    if conflicts.is_empty() { Ok(plan) } else { Err(conflicts) }
}

/// A `chmod` on this machine is no change of the content. It outlasts the checkout, and the way back.
fn with_own_mode(mut file: FileFacts) -> FileFacts {
    if let (Some(disk), Some(head)) = (&file.disk, &file.head)
        && disk != head
        && disk.has_content_of(head)
    {
        file.target = file.target.map(|target| target.with_mode_of(disk));
        file.head = Some(disk.clone());
    }
    file
}

fn action(file: &FileFacts, direction: Direction) -> Action {
    if file.disk == file.target {
        return Action::Nothing;
    }
    if file.disk.is_none() || is_lock_file(&file.path) {
        return Action::Replace;
    }
    let has_content_of = |version: &Option<Version>| {
        file.disk
            .as_ref()
            .zip(version.as_ref())
            .is_some_and(|(disk, other)| disk.has_content_of(other))
    };
    let is_changed = !has_content_of(&file.head) || file.stamp.is_some_and(|stamp| stamp.has_log);
    if is_changed && has_content_of(&file.target) {
        return Action::Nothing;
    }
    let stays = if file.target.is_none() {
        is_changed || file.is_ignored
    } else {
        is_changed && (file.was_kept || direction == Direction::Back)
    };
    match (stays, is_changed) {
        (true, _) => Action::Keep,
        (false, true) => Action::Refuse,
        (false, false) => Action::Replace,
    }
}

pub(super) fn is_lock_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| LOCK_FILES.split(' ').any(|known| name == known))
}

/// The first of these files, for a message.
pub(super) fn named<'a>(paths: impl ExactSizeIterator<Item = &'a PathBuf>) -> String {
    let more = paths.len().saturating_sub(NAMED_MAX);
    let names: Vec<_> = paths.take(NAMED_MAX).map(|path| path.display().to_string()).collect();
    if more == 0 { names.join(", ") } else { format!("{} and {more} more", names.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_names_are_lock_files() {
        let is_one = |path: &str| is_lock_file(Path::new(path));

        assert!(is_one("yarn.lock") && is_one("web/package-lock.json"));
        assert!(!["", "blocklist.json", "channels.lock", "my-yarn.lock"].into_iter().any(is_one));
    }
}
