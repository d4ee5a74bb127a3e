//! Reads and writes lists of files through git. A temporary index does the slow work, so the clone's own is locked only briefly.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::app::cli::ship::{git::Git, protocol::Commit};

/// Writing a sparse index downloads each file that is not marked as left out yet.
const FULL_INDEX: [&str; 2] = ["-c", "index.sparse=false"];

/// Files by their path from the top of the clone.
pub(super) type Tree = BTreeMap<PathBuf, Version>;

/// The content of a file, as git names it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Version {
    mode: String,
    pub(super) id: String,
}

/// An index with some files. Dropping it deletes it.
pub(super) struct TemporaryIndex {
    pub(super) git: Git,
    folder: TempDir,
}

impl Version {
    pub(super) fn is_submodule(&self) -> bool {
        self.mode == "160000"
    }

    pub(super) fn is_executable(&self) -> bool {
        self.mode == "100755"
    }

    pub(super) fn is_link(&self) -> bool {
        self.mode == "120000"
    }

    /// Whether at most the permission to execute differs.
    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        self.id == other.id && self.is_link() == other.is_link()
    }

    /// The same content with the other file's permission to execute.
    pub(super) fn with_mode_of(&self, other: &Self) -> Self {
        let mode = if self.is_link() || other.is_link() { &self.mode } else { &other.mode };
        Self { mode: mode.clone(), id: self.id.clone() }
    }
}

impl TemporaryIndex {
    pub(super) async fn with<'a>(
        git: &Git,
        files: impl Iterator<Item = (&'a Path, &'a Version)>,
    ) -> Result<Self, String> {
        let lines: Vec<_> = files.flat_map(|(path, version)| index_line(path, version)).collect();
        let folder = temporary_folder()?;
        let git = git.with_index(folder.path().join("index"));
        git.bytes(&["update-index", "-z", "--index-info"], &lines).await?;
        Ok(Self { git, folder })
    }
}

pub(super) async fn of_commit(git: &Git, commit: &Commit) -> Result<Tree, String> {
    Ok(parse(&git.bytes(&["ls-tree", "-r", "-z", commit.id()], &[]).await?, 2))
}

/// What these files have now. `git diff` would miss those that the owner has marked as unchanged.
pub(super) async fn on_disk(git: &Git, paths: &[&Path], head: &Tree) -> Result<Tree, String> {
    if paths.is_empty() {
        return Ok(Tree::new());
    }
    // git reads line ends and modes with regard to the known version.
    let known = paths.iter().filter_map(|path| Some((*path, head.get(*path)?)));
    let index = TemporaryIndex::with(git, known).await?;
    let update = ["update-index", "--add", "--remove", "--info-only", "-z", "--stdin"];
    index.git.bytes(&update, &joined(paths)).await?;
    Ok(parse(&index.git.bytes(&["ls-files", "--stage", "-z"], &[]).await?, 1))
}

/// Those of the paths that git would ignore with the `.gitignore` files of this tree.
pub(super) async fn ignored(
    git: &Git,
    git_dir: &Path,
    paths: &[&Path],
    tree: &Tree,
) -> Result<BTreeSet<PathBuf>, String> {
    if paths.is_empty() {
        return Ok(BTreeSet::new());
    }
    // A partial clone would have to download the lists of other folders.
    let folders: BTreeSet<_> = paths.iter().flat_map(|path| path.ancestors().skip(1)).collect();
    let lists = folders.iter().filter_map(|folder| tree.get_key_value(&folder.join(".gitignore")));
    let index = TemporaryIndex::with(git, lists.map(|(path, list)| (&**path, list))).await?;
    let mut prefix = OsString::from("--prefix=");
    prefix.push(index.folder.path().join(""));
    index.git.bytes(&[OsStr::new("checkout-index"), "--all".as_ref(), &prefix], &[]).await?;
    let mut words = vec![OsStr::new("--git-dir"), git_dir.as_os_str()];
    words.extend(["--work-tree=.", "check-ignore", "--no-index", "-z", "--stdin"].map(OsStr::new));
    // A name that begins with a colon would be read as a pattern.
    let paths: Vec<_> = paths.iter().map(|path| Path::new(".").join(path)).collect();
    let output = Git::at(index.folder.path()).output(&words, &joined(&paths)).await?;
    // Status 1 means that none is ignored.
    if !matches!(output.status.code(), Some(0 | 1)) {
        return Err(format!("git check-ignore: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let found = output.stdout.split(|byte| *byte == 0).filter_map(|path| path.strip_prefix(b"./"));
    Ok(found.map(|path| OsStr::from_bytes(path).into()).collect())
}

/// Those of the files that the patterns of a sparse checkout leave out.
///
/// `git sparse-checkout check-rules` needs git 2.41. So git applies the patterns to a temporary index, in an empty folder.
pub(super) async fn outside_patterns(
    git: &Git,
    git_dir: &Path,
    mut files: Tree,
) -> Result<BTreeSet<PathBuf>, String> {
    if files.is_empty() {
        return Ok(BTreeSet::new());
    }
    // With the real ids, git would download the files.
    let empty = git.text(&["hash-object", "-w", "--stdin"]).await?;
    files.values_mut().for_each(|version| version.id.clone_from(&empty));
    let index = TemporaryIndex::with(git, files.iter().map(|(path, file)| (&**path, file))).await?;
    let folder = temporary_folder()?;
    let mut words = vec![OsStr::new("--git-dir"), git_dir.as_os_str()];
    words.extend(FULL_INDEX.map(OsStr::new));
    let apply =
        ["-c", "core.sparseCheckout=true", "--work-tree", ".", "sparse-checkout", "reapply"];
    words.extend(apply.map(OsStr::new));
    Git::at(folder.path()).with_index(index.folder.path().join("index")).bytes(&words, &[]).await?;
    let listed = index.git.bytes(&["ls-files", "-t", "-z"], &[]).await?;
    let found = listed.split(|byte| *byte == 0).filter_map(|line| line.strip_prefix(b"S "));
    Ok(found.map(|path| OsStr::from_bytes(path).into()).collect())
}

/// Gives the clone's index the versions of `new`, where the two trees differ. It touches no file.
///
/// The files in `left_out` are marked as outside the sparse checkout, or git would take them as deleted.
pub(super) async fn update_index(
    git: &Git,
    old: &Tree,
    new: &Tree,
    left_out: &BTreeSet<PathBuf>,
) -> Result<(), String> {
    let staged = parse(&git.bytes(&["ls-files", "--stage", "-z"], &[]).await?, 1);
    let mut removals = Vec::new();
    let mut additions = Vec::new();
    for path in differing(old, new) {
        match (staged.get(path), new.get(path)) {
            (Some(Version { id, .. }), None) => {
                removals.extend(index_line(path, &Version { mode: "0".into(), id: id.clone() }));
            }
            (present, Some(wanted)) if present != Some(wanted) => {
                additions.extend(index_line(path, wanted));
            }
            _ => {}
        }
    }
    let lines = [removals, additions].concat();
    let update = async |words: &[&str], input: &[u8]| {
        git.bytes(&[&FULL_INDEX[..], &["update-index", "-z"], words].concat(), input).await
    };
    if !lines.is_empty() {
        update(&["--index-info"], &lines).await?;
    }
    if !left_out.is_empty() {
        update(&["--skip-worktree", "--stdin"], &joined(&Vec::from_iter(left_out))).await?;
    }
    // This only notes the files' times. It fails if one has changed.
    let _ = git.text(&["update-index", "-q", "--refresh"]).await;
    Ok(())
}

pub(super) fn differing<'a>(old: &'a Tree, new: &'a Tree) -> BTreeSet<&'a PathBuf> {
    old.keys().chain(new.keys()).filter(|path| old.get(*path) != new.get(*path)).collect()
}

fn temporary_folder() -> Result<TempDir, String> {
    TempDir::with_prefix("apolo-ship-")
        .map_err(|error| format!("can't create a temporary folder: {error}"))
}

/// Reads lines that have the mode first, the id in this place, and the path after a tab.
fn parse(lines: &[u8], id_at: usize) -> Tree {
    let file = |line: &[u8]| {
        let (fields, path) = line.split_at(line.iter().position(|byte| *byte == b'\t')?);
        let fields: Vec<_> = str::from_utf8(fields).ok()?.split(' ').collect();
        let version = Version { mode: fields[0].to_owned(), id: (*fields.get(id_at)?).to_owned() };
        Some((OsStr::from_bytes(&path[1..]).into(), version))
    };
    lines.split(|byte| *byte == 0).filter_map(file).collect()
}

fn index_line(path: &Path, Version { mode, id }: &Version) -> Vec<u8> {
    [format!("{mode} {id}\t").as_bytes(), path.as_os_str().as_bytes(), b"\0"].concat()
}

fn joined(paths: &[impl AsRef<Path>]) -> Vec<u8> {
    paths.iter().flat_map(|path| [path.as_ref().as_os_str().as_bytes(), b"\0"].concat()).collect()
}
