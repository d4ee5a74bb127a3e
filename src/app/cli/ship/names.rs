//! Names the refs and settings of a bot's folder. Several bots may share the clone of a monorepo.
//!
//! In each worktree, the first folder that notes anything gets the plain names, such as `refs/apolo/passed` and `apolo.build`.

use std::fmt::Write as _;

use super::{git::Git, shared_notes, worktree::Worktree};

/// The key of the folder that has the plain names.
const FIRST_FOLDER: &str = "apolo.folder";

#[derive(Clone, Debug)]
pub(super) struct Names {
    worktree: Worktree,
    /// git with the worktree's settings.
    git: Git,
    /// The folder's path in the clone, which begins and ends with a slash.
    folder: String,
    first: Option<String>,
}

impl Names {
    /// Fails outside a clone.
    pub(super) async fn of(git: &Git) -> Result<Self, String> {
        let folder = format!("/{}", git.text(&["rev-parse", "--show-prefix"]).await?);
        let worktree = Worktree::of(git).await?;
        let git = worktree.settings(git);
        Ok(Self { first: git.setting(FIRST_FOLDER).await, worktree, git, folder })
    }

    /// The names of the first folder.
    pub(super) fn plain(&self) -> Self {
        Self { folder: "/".to_owned(), first: None, ..self.clone() }
    }

    /// Takes the plain names, unless a folder has them.
    pub(super) async fn claim(&mut self) -> Result<(), String> {
        if self.worktree.is_main() {
            shared_notes::mark_divided(&self.git).await?;
        }
        if self.first.is_none() {
            self.git.replace_settings(FIRST_FOLDER, &[&self.folder]).await?;
            self.first = Some(self.folder.clone());
        }
        Ok(())
    }

    /// Whether the notes may be those of another bot, because version 0.6.0 had only the plain names.
    pub(super) fn may_be_shared(&self) -> bool {
        self.first.is_none() && self.folder != "/"
    }

    pub(super) fn is_plain(&self) -> bool {
        self.first.as_ref().is_none_or(|first| *first == self.folder)
    }

    pub(super) fn reference(&self, name: &str) -> String {
        if self.is_plain() {
            return self.worktree.reference(name);
        }
        self.worktree.reference(&format!("folders/{}/{name}", encoded(&self.folder)))
    }

    pub(super) async fn settings(&self, name: &str) -> Vec<String> {
        self.git.settings(&self.key(name)).await
    }

    pub(super) async fn setting(&self, name: &str) -> Option<String> {
        self.git.setting(&self.key(name)).await
    }

    /// Without new values, the old ones stay.
    pub(super) async fn replace_settings(
        &self,
        name: &str,
        values: &[impl AsRef<str> + Sync],
    ) -> Result<(), String> {
        self.git.replace_settings(&self.key(name), values).await
    }

    pub(super) fn key(&self, name: &str) -> String {
        if self.is_plain() {
            return format!("apolo.{name}");
        }
        format!("apolo.{}.{name}", encoded(&self.folder))
    }
}

/// A ref can't have every character of a path.
pub(super) fn encoded(folder: &str) -> String {
    let mut text = String::new();
    for byte in folder.bytes() {
        match byte {
            b'/' => text.push('_'),
            b'a'..=b'z' | b'0'..=b'9' | b'-' => text.push(byte.into()),
            _ => drop(write!(text, "%{byte:02x}")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_later_folder_has_names_of_its_own() {
        let root = tempfile::tempdir().unwrap();
        let names = |folder: &str| Names {
            worktree: Worktree::all(root.path()).remove(0),
            git: Git::at(root.path()),
            folder: folder.into(),
            first: Some("/a/".to_owned()),
        };

        assert_eq!(names("/a/").reference("passed"), "refs/apolo/passed");
        assert_eq!(names("/").reference("passed"), "refs/apolo/folders/_/passed");
        assert_eq!(names("/b/c_d.lock/").key("build"), "apolo._b_c%5fd%2elock_.build");
    }
}
