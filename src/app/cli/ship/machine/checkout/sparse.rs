//! Keeps a sparse clone sparse, and lets a partial clone download only the files that it gets, as `git pull` does.

use std::{collections::BTreeSet, path::PathBuf, process::Stdio};

use super::{
    Checkout,
    disk::{self, Place},
    rules::CheckoutPlan,
    tree::{self, TemporaryIndex, Tree},
};
use crate::app::cli::ship::machine::program;

/// A partial clone has one of these settings.
const PARTIAL_KEYS: &str = r"^(remote\..*\.promisor|extensions\.partialclone)$";

impl Checkout {
    /// Those of the tree's paths that are outside the sparse checkout, and not on the disk. Only the index gets them.
    pub(super) async fn left_out(
        &self,
        tree: &Tree,
        paths: &BTreeSet<&PathBuf>,
    ) -> Result<BTreeSet<PathBuf>, String> {
        let is_sparse = self.git.text(&["config", "--bool", "core.sparseCheckout"]).await;
        if !is_sparse.is_ok_and(|value| value == "true") {
            return Ok(BTreeSet::new());
        }
        let mut absent = Tree::new();
        for (path, version) in tree.iter().filter(|(path, _)| paths.contains(path)) {
            let is_present = match disk::place(self.git.folder(), path)? {
                Place::File(_) => true,
                Place::Folder => version.is_submodule(),
                Place::Empty | Place::Behind(_) => false,
            };
            if !is_present {
                absent.insert(path.clone(), version.clone());
            }
        }
        tree::outside_patterns(&self.git, &self.notes.git_dir, absent).await
    }

    /// Gives the clone's index the versions of `new`. It touches no file.
    ///
    /// `git sparse-checkout reapply` is no help here: it deletes the ignored files outside the cone, which may be the bot's data.
    pub(super) async fn update_index(&self, old: &Tree, new: &Tree) -> Result<(), String> {
        let left_out = self.left_out(new, &tree::differing(old, new)).await?;
        tree::update_index(&self.git, old, new, &left_out).await
    }

    /// Gets the files that a partial clone lacks, in one request. Writing them would take a request for each.
    pub(super) async fn download(&self, plan: &CheckoutPlan) -> Result<(), String> {
        if plan.replaced.is_empty() || self.git.matching_settings(PARTIAL_KEYS).await.is_empty() {
            return Ok(());
        }
        let files =
            plan.replaced.iter().filter_map(|file| Some((&*file.path, file.target.as_ref()?)));
        let index = TemporaryIndex::with(&self.git, files).await?;
        // git writes a tree only once it has all of its files.
        let mut command = index.git.command(&["write-tree"]);
        command.stdout(Stdio::null());
        program::run("the download of the files", &mut command, self.limit, &self.reporter).await
    }
}
