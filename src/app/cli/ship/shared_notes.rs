//! Divides the notes that all worktrees of a clone have shared until version 0.7.0. This happens once for each clone.
//!
//! | | goes to |
//! |---|---|
//! | everything, if only one worktree was shipped, and none that is gone | that worktree |
//! | otherwise, the passed and the previous commit | each worktree whose reflog shows that it has shipped them |
//! | otherwise, the builds | none |
//! | remembered machines, with their build | none, because typing a command leaves no trace in a worktree |
//!
//! Settings without an owner stay as `apolo.shared-*`, and a run that would have used them asks for its arguments. Commits without
//! a sure owner stay under `refs/apolo/shared/`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs::File,
    slice,
};

use super::{
    git::{Git, REFLOG_MESSAGE},
    protocol::Commit,
    worktree::{LOCK_FILE, REFS, Worktree},
};

/// This key says that the notes in the main worktree's places are its own.
const IS_DIVIDED: &str = "apolo.perWorktree";

/// Keeps out a run in another worktree.
const DIVISION_LOCK_FILE: &str = "apolo-ship.division-lock";

/// The settings of version 0.7.0, for each folder of a monorepo. git lists their names in lower case.
const OLD_KEYS: &str = r"^apolo\.(.*\.)?(folder|machine|build|passedbuild|botpath)$";

const OLD_REFS: [&str; 4] =
    ["refs/apolo/passed", "refs/apolo/previous", "refs/apolo/built", "refs/apolo/folders/"];

/// The traces of `apolo ship` in one worktree.
#[derive(Debug)]
struct Traces {
    worktree: Worktree,
    has_lock_file: bool,
    /// The reflog of its `HEAD`, newest first. It may be cut short, or empty.
    moves: Vec<HeadMove>,
}

#[derive(Debug)]
struct HeadMove {
    to: String,
    is_by_ship: bool,
}

/// Leaves the worktree only notes that are its own. Call this before reading any, and before taking the lock of a run.
pub(super) async fn separate(git: &Git) -> Result<(), String> {
    let own = Worktree::of(git).await?;
    let common_dir = git.path(&["--git-common-dir"]).await?;
    let worktrees = Worktree::all(&common_dir);
    if has_shared_notes(git).await? && (worktrees.len() > 1 || has_strangers_notes(git).await?) {
        let path = common_dir.join(DIVISION_LOCK_FILE);
        let cannot_lock = |why| format!("can't lock {}: {why}; try again", path.display());
        let lock = File::create(&path).map_err(|error| cannot_lock(error.to_string()))?;
        lock.try_lock().map_err(|error| cannot_lock(error.to_string()))?;
        if has_shared_notes(git).await? {
            divide(git, worktrees).await?;
        }
    }
    own.forget_namesake(git).await
}

/// Call this before the main worktree notes anything.
pub(super) async fn mark_divided(git: &Git) -> Result<(), String> {
    if git.setting(IS_DIVIDED).await.is_some() {
        return Ok(());
    }
    git.replace_settings(IS_DIVIDED, &["true"]).await
}

/// The values of a setting that may be any worktree's.
pub(super) async fn without_owner(git: &Git, name: &str) -> Vec<String> {
    git.settings(&shared_key(name)).await
}

fn shared_key(name: &str) -> String {
    format!("apolo.shared-{name}")
}

async fn has_shared_notes(git: &Git) -> Result<bool, String> {
    if git.setting(IS_DIVIDED).await.is_some() {
        return Ok(false);
    }
    Ok(!git.matching_settings(OLD_KEYS).await.is_empty() || !git.refs(&OLD_REFS).await?.is_empty())
}

/// Whether the only worktree has the notes of one that has been removed.
async fn has_strangers_notes(git: &Git) -> Result<bool, String> {
    let traces = Traces::of(git, Worktree::of(git).await?).await;
    Ok(traces.lacks_passed_commit(&git.refs(&OLD_REFS).await?))
}

/// Each note is copied before it is removed, so the next run can finish a division that has broken off.
async fn divide(git: &Git, worktrees: Vec<Worktree>) -> Result<(), String> {
    let mut shipped = Vec::new();
    for worktree in worktrees {
        let traces = Traces::of(git, worktree).await;
        if traces.has_lock_file || traces.moves.iter().any(|step| step.is_by_ship) {
            traces.worktree.create_settings()?;
            shipped.push(traces);
        }
    }
    let old = git.refs(&OLD_REFS).await?;
    let sole_owner = match &shipped[..] {
        [only] if !only.lacks_passed_commit(&old) => Some(only),
        _ => None,
    };
    let obsolete = copy_settings(git, &shipped, sole_owner).await?;
    git.set_refs(&divided_refs(&old, &shipped, sole_owner)).await?;
    for key in obsolete {
        git.text(&["config", "--local", "--unset-all", &key]).await?;
    }
    mark_divided(git).await
}

/// Returns the keys that are not the main worktree's.
async fn copy_settings(
    git: &Git,
    shipped: &[Traces],
    sole_owner: Option<&Traces>,
) -> Result<Vec<String>, String> {
    let settings = git.matching_settings(OLD_KEYS).await;
    let has_machines = settings.keys().any(|key| key.ends_with(".machine"));
    let mut ownerless = BTreeMap::<&str, BTreeSet<&String>>::new();
    let mut obsolete = Vec::new();
    for (key, values) in &settings {
        let name = key.rsplit('.').next().unwrap_or_default();
        let owners: &[Traces] = match name {
            // It says which folder's refs have the plain names.
            "folder" => shipped,
            "machine" | "build" if has_machines => &[],
            _ => sole_owner.map_or(&[], slice::from_ref),
        };
        for owner in owners.iter().filter(|owner| !owner.worktree.is_main()) {
            owner.worktree.settings(git).replace_settings(key, values).await?;
        }
        if owners.is_empty() && ["machine", "build", "passedbuild"].contains(&name) {
            ownerless
                .entry(name)
                .or_default()
                .extend(values.iter().filter(|text| !text.is_empty()));
        }
        if !owners.iter().any(|owner| owner.worktree.is_main()) {
            obsolete.push(key.clone());
        }
    }
    for (name, values) in ownerless {
        git.replace_settings(&shared_key(name), &Vec::from_iter(values)).await?;
    }
    Ok(obsolete)
}

/// The new value of each ref. `None` removes it.
fn divided_refs(
    old: &BTreeMap<String, Commit>,
    shipped: &[Traces],
    sole_owner: Option<&Traces>,
) -> BTreeMap<String, Option<Commit>> {
    let mut new = BTreeMap::new();
    for (full_name, commit) in old {
        let name = full_name.trim_start_matches(REFS);
        let mut set = |name| new.insert(name, Some(commit.clone()));
        if let Some(only) = sole_owner {
            set(only.worktree.reference(name));
        } else {
            set(format!("{REFS}shared/{name}"));
            let (folder, kind) = full_name.rsplit_once('/').unwrap_or_default();
            let noted = |kind| old.get(&format!("{folder}/{kind}"));
            // The last build may have been another worktree's, so each builds again.
            if let Some(passed) = noted("passed")
                && kind != "built"
            {
                for owner in shipped.iter().filter(|one| one.has_shipped(passed, noted("previous")))
                {
                    set(owner.worktree.reference(name));
                }
            }
        }
        new.entry(full_name.clone()).or_insert(None);
    }
    new
}

impl Traces {
    async fn of(git: &Git, worktree: Worktree) -> Self {
        let mut words = vec![OsStr::new("--git-dir"), worktree.git_dir.as_os_str()];
        words.extend(["log", "--walk-reflogs", "--format=%H %gs", "HEAD", "--"].map(OsStr::new));
        let reflog = git.bytes(&words, &[]).await.unwrap_or_default();
        let head_move = |line: &str| {
            let (to, message) = line.split_once(' ')?;
            Some(HeadMove { to: to.to_owned(), is_by_ship: message == REFLOG_MESSAGE })
        };
        let moves = String::from_utf8_lossy(&reflog).lines().filter_map(head_move).collect();
        Self { has_lock_file: worktree.git_dir.join(LOCK_FILE).exists(), worktree, moves }
    }

    /// Whether one of the `old` refs names a passed commit that this worktree has never had. An empty reflog shows nothing.
    fn lacks_passed_commit(&self, old: &BTreeMap<String, Commit>) -> bool {
        let has_had = |commit: &Commit| self.moves.iter().any(|step| step.to == commit.id());
        let mut passed = old.iter().filter(|(name, _)| name.ends_with("/passed"));
        !self.moves.is_empty() && passed.any(|(_, commit)| !has_had(commit))
    }

    /// Whether the last run here has ended at `passed`, and a run here has gone there from `previous`.
    ///
    /// The two refs may be of different worktrees, because a run that failed has taken the other's commit as its previous one.
    fn has_shipped(&self, passed: &Commit, previous: Option<&Commit>) -> bool {
        let is_arrival = |step: &HeadMove| step.is_by_ship && step.to == passed.id();
        let has_come_from = |previous: &Commit| {
            self.moves
                .array_windows()
                .any(|[step, before]| is_arrival(step) && before.to == previous.id())
        };
        self.moves.iter().find(|step| step.is_by_ship).is_some_and(is_arrival)
            && previous.is_none_or(|previous| previous == passed || has_come_from(previous))
    }
}
