//! Brings another commit's files into a clone, and keeps the bot's own.
//!
//! `git checkout` can't do this. It refuses to leave a file that the bot has changed, deletes one that is no longer tracked,
//! only warns if it can't remove one, and leaves a mixture if it breaks off.
//!
//! Promises:
//!
//! - No file that differs from `HEAD` is removed or overwritten, apart from lock files.
//! - A checkout that would have to do so is refused before any change.
//! - Until [`Checkout::settle`], any process can undo the last checkout, even if that has broken off.
//!
//! `rules.rs` decides about each file, with the facts from `tree.rs` and `disk.rs`. `write.rs` puts it in place.
//! `undo.rs` follows the notes of `journal.rs`, and `fate.rs` says what has become of each file.
//! `sparse.rs` leaves out the files that the clone does not want, and `submodules.rs` updates the submodules.

mod disk;
mod fate;
mod journal;
mod rules;
mod sparse;
mod submodules;
mod tree;
mod undo;
mod write;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{channel::Reporter, program};
use crate::app::cli::ship::{git::Git, protocol::Commit};
use journal::{CheckoutNotes, FileChange, Journal};
use rules::{CheckoutPlan, Direction, FileFacts, is_lock_file, named};
use tree::Tree;
use write::NewFile;

/// The files of a clone.
pub(super) struct Checkout {
    /// At the top of the clone.
    git: Git,
    bot_folder: PathBuf,
    notes: CheckoutNotes,
    /// The time limit of a filter, such as that of LFS, or of a hook.
    limit: Duration,
    reporter: Reporter,
}

/// What to check out.
#[derive(Clone, Copy)]
pub(super) struct CheckoutTarget<'a> {
    pub(super) commit: &'a Commit,
    /// Whether it has passed in this folder.
    pub(super) has_passed: bool,
}

/// A checkout that may begin.
struct PreparedCheckout {
    head: Commit,
    old: Tree,
    new: Tree,
    plan: CheckoutPlan,
}

impl Checkout {
    pub(super) async fn of(git: &Git, limit: Duration, reporter: Reporter) -> Result<Self, String> {
        let real = |path: &Path| {
            fs::canonicalize(path)
                .map_err(|error| format!("can't find {}: {error}", path.display()))
        };
        Ok(Self {
            git: Git::at(real(&git.path(&["--show-toplevel"]).await?)?),
            bot_folder: real(git.folder())?,
            notes: CheckoutNotes { git_dir: real(&git.path(&["--git-dir"]).await?)? },
            limit,
            reporter,
        })
    }

    /// The commit of a checkout that was neither settled nor undone.
    pub(super) fn unsettled(&self) -> Option<Commit> {
        self.notes.journal().map(|journal| journal.to)
    }

    /// Ends the chance to undo the last checkout.
    pub(super) fn settle(&self) -> Result<(), String> {
        self.notes.end()
    }

    /// Says whether [`Self::switch`] would refuse. It only mends a checkout that has broken off.
    pub(super) async fn check(&self, target: CheckoutTarget<'_>) -> Result<(), String> {
        if self.unsettled() != Some(self.git.head().await?) {
            self.undo().await?;
        }
        self.prepare(target).await.map(drop)
    }

    /// The clone stays on its branch, and so keeps its upstream. After an error, [`Self::undo`] brings the old files back.
    pub(super) async fn switch(&self, target: CheckoutTarget<'_>) -> Result<(), String> {
        self.undo().await?;
        let PreparedCheckout { head, old, new, plan } = self.prepare(target).await?;
        self.note_addresses().await?;
        let change = |file: &FileFacts| FileChange {
            path: file.path.clone().into(),
            before: file.head.clone(),
            after: file.target.clone(),
        };
        let kept: Vec<_> = plan.kept.iter().map(change).collect();
        let replaced = plan.replaced.iter().map(change).collect();
        let top = self.git.folder();
        let written: Vec<_> = plan
            .replaced
            .iter()
            .filter_map(|file| {
                Some(NewFile {
                    path: &file.path,
                    version: file.target.as_ref()?,
                    replaces: file.stamp,
                })
            })
            .collect();
        let new_folders: BTreeSet<_> =
            written.iter().flat_map(|file| disk::missing_folders(top, file.path)).collect();
        let new_folders = new_folders.into_iter().map(Into::into).collect();
        let journal = Journal { from: head, to: target.commit.clone(), replaced, new_folders };
        self.notes.begin(&journal)?;
        self.notes.note_kept(&kept, &journal.replaced)?;
        self.show_kept(&kept).await;

        let removed = || plan.replaced.iter().filter(|file| file.target.is_none());
        for file in removed() {
            if disk::stamp(top, &file.path)? == file.stamp {
                disk::remove(top, &file.path)?;
            }
        }
        let changed = self.write(&written).await?;
        if !changed.is_empty() {
            let mut kept = journal.replaced;
            kept.retain(|change| changed.iter().any(|path| *path == change.path));
            self.notes.note_kept(&kept, &[])?;
            return Err(format!("{} has changed during the checkout", named(changed.iter())));
        }
        let may_go = |folder: &Path| !self.bot_folder.starts_with(top.join(folder));
        removed().for_each(|file| disk::remove_empty_folders(top, &file.path, may_go));
        self.update_index(&old, &new).await?;
        self.git.set_ref("HEAD", Some(target.commit)).await
    }

    /// Does what git does after a checkout from this commit, and updates the submodules.
    pub(super) async fn finish(&self, from: &Commit) -> Result<(), String> {
        let hook = self.git.path(&["--git-path", "hooks/post-checkout"]).await?;
        if fs::metadata(&hook).is_ok_and(|found| disk::is_executable(&found)) {
            let head = self.git.head().await?;
            // Like git, the shell also runs a script that names no interpreter.
            let mut shell = program::command("sh", self.git.folder());
            shell.args(["-c", r#""$0" "$@""#]).arg(hook).args([from.id(), head.id(), "1"]);
            program::run("git's hook post-checkout", &mut shell, self.limit, &self.reporter)
                .await?;
        }
        self.update_submodules().await
    }

    async fn prepare(&self, target: CheckoutTarget<'_>) -> Result<PreparedCheckout, String> {
        let head = self.git.head().await?;
        let old = tree::of_commit(&self.git, &head).await?;
        let new = tree::of_commit(&self.git, target.commit).await?;
        let direction = if target.has_passed { Direction::Back } else { Direction::Forward };
        let files = self.facts(&old, &new).await?;
        let plan =
            rules::plan(files, direction).map_err(|paths| refusal(target.commit, &paths, &old))?;
        let top = self.git.folder();
        plan.replaced.iter().try_for_each(|file| disk::check_access(top, &file.path))?;
        self.download(&plan).await?;
        Ok(PreparedCheckout { head, old, new, plan })
    }

    async fn facts(&self, old: &Tree, new: &Tree) -> Result<Vec<FileFacts>, String> {
        let top = self.git.folder();
        let file_in = |tree: &Tree, path: &Path| {
            tree.get(path).filter(|version| !version.is_submodule()).cloned()
        };
        let mut paths: BTreeSet<_> = tree::differing(old, new);
        paths.extend(old.keys().filter(|path| is_lock_file(path)));
        paths.retain(|path| file_in(old, path).is_some() || file_in(new, path).is_some());
        let left_out = self.left_out(new, &paths).await?;
        paths.retain(|path| !left_out.contains(*path));
        let mut present = Vec::new();
        let mut stamps = BTreeMap::new();
        for path in &paths {
            if let Some(stamp) = disk::stamp(top, path)? {
                stamps.insert(*path, stamp);
                present.push(path.as_path());
            }
        }
        let mut on_disk = tree::on_disk(&self.git, &present, old).await?;
        present.retain(|path| !new.contains_key(*path));
        let ignored = tree::ignored(&self.git, &self.notes.git_dir, &present, new).await?;
        let kept = self.notes.kept();
        let facts = |path: &PathBuf| {
            let target = file_in(new, path);
            let has_missed = |change: &FileChange| {
                change.path == path.as_os_str()
                    && [&change.before, &change.after].contains(&&target)
            };
            Ok(FileFacts {
                path: path.clone(),
                head: file_in(old, path),
                disk: on_disk.remove(path),
                stamp: stamps.get(path).copied(),
                obstacles: if target.is_some() { disk::obstacles(top, path)? } else { Vec::new() },
                is_ignored: ignored.contains(path),
                was_kept: kept.iter().any(has_missed),
                target,
            })
        };
        paths.into_iter().map(facts).collect()
    }

    /// The files that are not as git has them, because a checkout has kept them. `None` if there are none.
    pub(super) fn kept_files(&self) -> Option<String> {
        let paths: Vec<_> = self.notes.kept().into_iter().map(|kept| kept.path.into()).collect();
        (!paths.is_empty()).then(|| named(paths.iter()))
    }

    async fn show_kept(&self, kept: &[FileChange]) {
        let paths: Vec<_> = kept.iter().map(|change| PathBuf::from(&change.path)).collect();
        if !paths.is_empty() {
            self.reporter.doing(format!("keeping this machine's {}", named(paths.iter()))).await;
        }
    }
}

/// Says why a commit can't be checked out over these files, and what to do.
fn refusal(commit: &Commit, paths: &BTreeSet<PathBuf>, head: &Tree) -> String {
    let is_submodule = |folder: &&Path| head.get(*folder).is_some_and(tree::Version::is_submodule);
    if let Some(folder) = paths.iter().find_map(|path| path.ancestors().find(is_submodule)) {
        let folder = folder.display();
        return format!(
            "{commit} has plain files in place of the submodule {folder}: run `git submodule deinit {folder}` first, which empties it"
        );
    }
    format!(
        "{commit} would overwrite what was changed or created here: {}. If the bot writes such a file, push a commit that removes it from git (`git rm --cached`) and ignores it; it then stays. If it is an edit of yours, commit and push it, or undo it. If the build has changed it, undo that with `git restore`",
        named(paths.iter())
    )
}
