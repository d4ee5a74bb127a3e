//! Notes the git commit from which each process of the bot starts. It reads git's files, because a container may lack git.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Mutex,
};

use rustix::process::{Pid, test_kill_process};

use apolo_base::config::Environment;
use apolo_base::model::Unpoisoned as _;

/// The commits of the running processes, by their ids.
#[derive(Debug, Default)]
pub(super) struct StartCommits(Mutex<BTreeMap<u32, String>>);

impl StartCommits {
    pub(super) fn note(&self, process: u32, folder: &Path) {
        let runs = |id: u32| {
            Pid::from_raw(id.cast_signed())
                .is_some_and(|process| test_kill_process(process).is_ok())
        };
        let commit = head(folder, Environment::of_process().raw("HOME").map(Path::new));
        let mut all = self.0.lock().unpoisoned();
        all.retain(|id, _| *id != process && runs(*id));
        all.extend(commit.map(|commit| (process, commit)));
    }

    pub(super) fn of(&self, process: u32) -> Option<String> {
        self.0.lock().unpoisoned().get(&process).cloned()
    }
}

/// The bot may be a part of a larger repository. One in the home above it has the user's settings instead.
fn head(folder: &Path, home: Option<&Path>) -> Option<String> {
    let folder = fs::canonicalize(folder).ok()?;
    let mut places =
        folder.ancestors().take_while(|ancestor| *ancestor == folder || Some(*ancestor) != home);
    let top = places.find(|place| place.join(".git").exists())?;
    let read = |path: PathBuf| fs::read_to_string(path).ok().map(|text| text.trim().to_owned());
    // In a worktree or a submodule, `.git` is a file that names the folder.
    let named =
        read(top.join(".git")).and_then(|text| Some(top.join(text.strip_prefix("gitdir: ")?)));
    let own = named.unwrap_or_else(|| top.join(".git"));
    let shared = own.join(read(own.join("commondir")).unwrap_or_default());
    let head = read(own.join("HEAD"))?;
    let id = match head.strip_prefix("ref: ") {
        None => head,
        Some(branch) => read(shared.join(branch)).or_else(|| {
            let packed = read(shared.join("packed-refs"))?;
            packed
                .lines()
                .find_map(|line| line.strip_suffix(branch)?.strip_suffix(' '))
                .map(str::to_owned)
        })?,
    };
    ([40, 64].contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_is_found_wherever_git_keeps_it() {
        let id = "5f".repeat(20);
        let packed = format!(
            "# sorted\n{} refs/heads/a/refs/heads/main\n{id} refs/heads/main",
            "0".repeat(40)
        );
        let on_branch = ("bot/.git/HEAD", "ref: refs/heads/main\n");
        for (files, is_found) in [
            (&[("bot/.git/HEAD", id.as_str())][..], true),
            (&[on_branch, ("bot/.git/refs/heads/main", &id)], true),
            (&[on_branch, ("bot/.git/packed-refs", &packed)], true),
            (&[("bot/.git", "gitdir: ../all/tree"), ("all/tree/HEAD", &id)], true),
            (&[on_branch], false),
            (&[("bot/.git/HEAD", "nonsense")], false),
            (&[(".git/HEAD", &id)], false),
        ] {
            let home = tempfile::tempdir().unwrap();
            let home = fs::canonicalize(&home).unwrap();
            for (path, text) in files.iter().chain(&[("bot/app/bot.js", "")]) {
                fs::create_dir_all(home.join(path).parent().unwrap()).unwrap();
                fs::write(home.join(path), text).unwrap();
            }

            assert_eq!(
                head(&home.join("bot/app"), Some(&home)),
                is_found.then(|| id.clone()),
                "{files:?}"
            );
        }
    }
}
