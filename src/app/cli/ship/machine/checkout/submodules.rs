//! Updates the submodules, and keeps the addresses that this clone has for them, such as a mirror or a host with a deploy key.
//!
//! An address changes only if the committed one does. The clone's own is noted then, and returns with the old committed one.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    Checkout,
    disk::{self, Place},
    tree,
};
use crate::app::cli::ship::{git::Git, machine::program};

/// The keys with which a submodule that is checked out fetches.
const REMOTE_KEYS: &str = r"^remote\..*\.url$";

/// Otherwise git would fetch the next level too, from addresses that the commit may change.
const ONE_LEVEL: [&str; 4] =
    ["-c", "submodule.recurse=false", "-c", "fetch.recurseSubmodules=false"];

/// The notes about each submodule, by [`Submodule::key`].
pub(super) type AddressNotes = BTreeMap<String, AddressNote>;

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct AddressNote {
    /// The committed address for which the clone is set up.
    committed: String,
    /// What the clone has last used in place of each committed address.
    used: BTreeMap<String, Addresses>,
}

/// The values of git's keys: `submodule.NAME.url` of the parent, and the submodule's own `remote.NAME.url`.
type Addresses = BTreeMap<String, Vec<String>>;

/// The clone, or a submodule that is checked out.
struct Parent {
    git: Git,
    key: String,
    committed: String,
}

/// A submodule in its parent's `HEAD`.
struct Submodule {
    name: String,
    /// From the top of its parent.
    path: PathBuf,
    /// The names of its parents, and its own.
    key: String,
    /// The address in `.gitmodules`. A relative one follows that of the parent, because it changes with it.
    committed: String,
    /// Whether it has `update = none`.
    is_skipped: bool,
}

impl Checkout {
    /// Notes the addresses for the commit in the folder. Call this before `HEAD` moves.
    pub(super) async fn note_addresses(&self) -> Result<(), String> {
        let mut parents = vec![Parent::top(&self.git)];
        while let Some(parent) = parents.pop() {
            // A broken `.gitmodules` must not prevent the checkout that replaces it.
            let submodules = parent.submodules().await.unwrap_or_default();
            self.follow_addresses(&parent, &submodules).await?;
            parents.extend(submodules.iter().filter_map(|submodule| parent.enter(submodule)));
        }
        Ok(())
    }

    /// Goes level by level, because only a submodule's new commit has the addresses of the submodules in it.
    pub(super) async fn update_submodules(&self) -> Result<(), String> {
        let mut parents = vec![Parent::top(&self.git)];
        while let Some(parent) = parents.pop() {
            let submodules = parent.submodules().await?;
            if submodules.is_empty() {
                continue;
            }
            self.follow_addresses(&parent, &submodules).await?;
            self.update_level(&parent, &submodules).await?;
            // A new submodule has its addresses only now.
            self.follow_addresses(&parent, &submodules).await?;
            let updated = submodules.iter().filter(|submodule| !submodule.is_skipped);
            parents.extend(updated.filter_map(|submodule| parent.enter(submodule)));
        }
        Ok(())
    }

    async fn update_level(&self, parent: &Parent, submodules: &[Submodule]) -> Result<(), String> {
        let mut update = parent.git.command(&ONE_LEVEL);
        update.args(["submodule", "update", "--init", "--"]);
        // git would also clone the submodules outside a sparse checkout.
        if parent.key.is_empty() {
            let head = tree::of_commit(&self.git, &self.git.head().await?).await?;
            let paths: BTreeSet<_> = submodules.iter().map(|submodule| &submodule.path).collect();
            let left_out = self.left_out(&head, &paths).await?;
            update.args(left_out.iter().map(|path| pathspec("literal,exclude", path)));
        }
        program::run("git submodule", &mut update, self.limit, &self.reporter).await
    }

    /// Sets up each submodule for its committed address, if that has changed, and notes its addresses.
    async fn follow_addresses(
        &self,
        parent: &Parent,
        submodules: &[Submodule],
    ) -> Result<(), String> {
        let mut notes = self.notes.addresses();
        for submodule in submodules {
            let before = notes.get(&submodule.key).cloned();
            let mut present = parent.addresses(submodule).await;
            if let Some(note) = &before
                && note.is_outdated(&submodule.committed, &present)
            {
                parent.set_up(submodule, note.used.get(&submodule.committed)).await?;
                present = parent.addresses(submodule).await;
            }
            let note = notes.entry(submodule.key.clone()).or_default();
            note.committed.clone_from(&submodule.committed);
            note.used.insert(submodule.committed.clone(), present);
            if before.as_ref() != Some(&*note) {
                self.notes.note_addresses(&notes)?;
            }
        }
        Ok(())
    }
}

impl AddressNote {
    /// Whether the clone is set up for another committed address. An owner who has pulled by hand may have chosen one since.
    fn is_outdated(&self, committed: &str, present: &Addresses) -> bool {
        let mut noted = self.used.get(&self.committed).into_iter().flatten();
        self.committed != committed
            && noted.all(|(key, values)| present.get(key).is_none_or(|now| now == values))
    }
}

impl Parent {
    fn top(git: &Git) -> Self {
        Self { git: git.clone(), key: String::new(), committed: String::new() }
    }

    /// `None` unless the submodule is checked out.
    fn enter(&self, submodule: &Submodule) -> Option<Self> {
        let folder = self.git.folder().join(&submodule.path);
        let is_folder =
            matches!(disk::place(self.git.folder(), &submodule.path), Ok(Place::Folder));
        (is_folder && folder.join(".git").exists()).then(|| Self {
            git: Git::at(folder),
            key: submodule.key.clone(),
            committed: submodule.committed.clone(),
        })
    }

    async fn submodules(&self) -> Result<Vec<Submodule>, String> {
        if !self.git.folder().join(".gitmodules").exists() {
            return Ok(Vec::new());
        }
        let head = tree::of_commit(&self.git, &self.git.head().await?).await?;
        let Some(list) = head.get(Path::new(".gitmodules")) else { return Ok(Vec::new()) };
        let listed = self.git.settings_in_blob(&list.id).await?;
        let own = self.git.matching_settings(r"^submodule\..*\.update$").await;
        let submodule = |key: &String| {
            let name = key.strip_prefix("submodule.")?.strip_suffix(".path")?;
            let path = PathBuf::from(listed.get(key)?.last()?);
            let address = listed.get(&format!("submodule.{name}.url")).and_then(|all| all.last());
            let address = address.map_or("", String::as_str);
            let is_relative = address.starts_with("./") || address.starts_with("../");
            let base = if is_relative { self.committed.as_str() } else { "" };
            let update_key = format!("submodule.{name}.update");
            let update = own.get(&update_key).or_else(|| listed.get(&update_key));
            head.get(&path)?.is_submodule().then(|| Submodule {
                name: name.to_owned(),
                path,
                key: format!("{}{name}\n", self.key),
                committed: format!("{base}{address}\n"),
                is_skipped: update
                    .and_then(|modes| modes.last())
                    .is_some_and(|mode| mode == "none"),
            })
        };
        Ok(listed.keys().filter_map(submodule).collect())
    }

    async fn addresses(&self, submodule: &Submodule) -> Addresses {
        let mut addresses = match self.enter(submodule) {
            Some(inner) => inner.git.matching_settings(REMOTE_KEYS).await,
            None => Addresses::new(),
        };
        let key = format!("submodule.{}.url", submodule.name);
        let registered = self.git.settings(&key).await;
        if !registered.is_empty() {
            addresses.insert(key, registered);
        }
        addresses
    }

    /// Gives the submodule its committed address, or those that the clone has used in its place before.
    async fn set_up(&self, submodule: &Submodule, used: Option<&Addresses>) -> Result<(), String> {
        let mut words = ["submodule", "--quiet", "sync", "--"].map(OsString::from).to_vec();
        words.push(pathspec("literal", &submodule.path));
        self.git.bytes(&words, &[]).await?;
        for (key, values) in used.into_iter().flatten() {
            if key.starts_with("submodule.") {
                self.git.replace_settings(key, values).await?;
            } else if let Some(inner) = self.enter(submodule) {
                inner.git.replace_settings(key, values).await?;
            }
        }
        Ok(())
    }
}

fn pathspec(magic: &str, path: &Path) -> OsString {
    let mut pathspec = OsString::from(format!(":({magic})"));
    pathspec.push(path);
    pathspec
}
