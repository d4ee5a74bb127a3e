//! Says where a git worktree keeps its notes. A real bot and a test bot may run from two worktrees of one clone.
//!
//! The main worktree has `refs/apolo/` and the clone's configuration. A linked one has `refs/apolo/worktrees/NAME/`, and a file
//! in its own git folder.
//!
//! git's own places would not do. `git gc` drops the commits that only another worktree's `refs/worktree/` names, and
//! `git config --worktree` changes the clone's format and is copied to each new worktree.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use super::{git::Git, names::encoded};

/// The beginning of all refs of `apolo ship`.
pub(super) const REFS: &str = "refs/apolo/";

/// The lock of a run, in the worktree's git folder. The file is never removed.
pub(super) const LOCK_FILE: &str = "apolo-ship.lock";

/// The settings of a linked worktree. It exists before any of its refs, and `git worktree remove` deletes it.
const SETTINGS_FILE: &str = "apolo-ship.config";

#[derive(Clone, Debug)]
pub(super) struct Worktree {
    pub(super) git_dir: PathBuf,
    /// git's name for a linked worktree, which stays the same if it is moved. `None` for the main one.
    name: Option<String>,
}

impl Worktree {
    /// Fails outside a clone.
    pub(super) async fn of(git: &Git) -> Result<Self, String> {
        Ok(Self::at(git.path(&["--absolute-git-dir"]).await?))
    }

    /// The main worktree, and then the linked ones.
    pub(super) fn all(common_dir: &Path) -> Vec<Self> {
        let folders = fs::read_dir(common_dir.join("worktrees")).into_iter().flatten().flatten();
        let linked = folders.map(|entry| Self::at(entry.path())).filter(|found| !found.is_main());
        [Self::at(common_dir.to_owned())].into_iter().chain(linked).collect()
    }

    fn at(git_dir: PathBuf) -> Self {
        let is_linked = git_dir.join("commondir").exists();
        let name = git_dir.file_name().unwrap_or_default().to_string_lossy();
        Self { name: is_linked.then(|| encoded(&name)), git_dir }
    }

    pub(super) fn is_main(&self) -> bool {
        self.name.is_none()
    }

    pub(super) fn reference(&self, name: &str) -> String {
        match &self.name {
            None => format!("{REFS}{name}"),
            Some(worktree) => format!("{REFS}worktrees/{worktree}/{name}"),
        }
    }

    /// git with this worktree's settings.
    pub(super) fn settings(&self, git: &Git) -> Git {
        if self.is_main() { git.clone() } else { git.with_settings_file(self.settings_file()) }
    }

    /// Makes the refs under this worktree's name its own.
    pub(super) fn create_settings(&self) -> Result<(), String> {
        if self.is_main() {
            return Ok(());
        }
        let path = self.settings_file();
        let created = fs::File::options().append(true).create(true).open(&path);
        created.map(drop).map_err(|error| format!("can't write {}: {error}", path.display()))
    }

    /// git gives the name of a removed worktree to the next one, which must not get its commits.
    pub(super) async fn forget_namesake(&self, git: &Git) -> Result<(), String> {
        if self.is_main() {
            return Ok(());
        }
        let refs = git.refs(&[&self.reference("")]).await?;
        if self.settings_file().exists() {
            return Ok(());
        }
        let removals: BTreeMap<_, _> = refs.into_keys().map(|name| (name, None)).collect();
        git.set_refs(&removals).await
    }

    fn settings_file(&self) -> PathBuf {
        self.git_dir.join(SETTINGS_FILE)
    }
}
