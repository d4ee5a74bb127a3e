//! Changes the commit in the bot's folder, and keeps the bot's own files.
//!
//! `HEAD` may be the owner's own pull, so the commits that count are under `refs/apolo/`.

use std::{
    fs::{File, TryLockError},
    path::Path,
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{
    channel::Reporter,
    git::{self, git, resolve},
    program,
};
use crate::app::cli::ship::protocol::{
    BuildSettings, Commit, FolderCode, Release, Revision, SILENCE_MAX,
};

/// The last commit that has passed its trial.
const PASSED: &str = "refs/apolo/passed";

/// The target of `--rollback`.
const PREVIOUS: &str = "refs/apolo/previous";

/// The commit whose build is complete. It is missing during a build.
const BUILT: &str = "refs/apolo/built";

/// The key of the command that has built the commit that passed.
const PASSED_BUILD: &str = "apolo.passedBuild";

/// Installers change these, and git then refuses the next checkout. A pattern would also match the bot's data.
const LOCK_FILES: &str = "package-lock.json npm-shrinkwrap.json yarn.lock pnpm-lock.yaml bun.lock bun.lockb deno.lock \
                          poetry.lock uv.lock Pipfile.lock pdm.lock Cargo.lock go.sum Gemfile.lock composer.lock";

/// If memory runs out, the kernel ends the build instead of the bot or its node.
const POLITE_SHELL: &str =
    r#"{ echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null; exec nice sh -c -- "$0" 2>&1"#;

/// How often to try a lock that is taken.
const LOCK_EVERY: Duration = Duration::from_millis(250);

/// The current folder, which no other `apolo ship` changes meanwhile.
pub(super) struct Folder {
    build: BuildSettings,
    reporter: Reporter,
    /// The commit that the bot runs, if the folder has it.
    running: Option<Commit>,
    /// The kernel releases it when this process ends, so it can't go stale.
    _lock: File,
}

impl Folder {
    pub(super) async fn open(
        build: BuildSettings,
        waits: bool,
        reporter: Reporter,
    ) -> Result<Self, String> {
        let path = Path::new(&git(&["rev-parse", "--git-dir"]).await?).join("apolo-ship.lock");
        let cannot_lock = |error| format!("can't lock {}: {error}", path.display());
        let lock = File::create(&path).map_err(cannot_lock)?;
        // The earlier process has to notice the silence, finish a build, and build again.
        let late = Instant::now() + SILENCE_MAX + 2 * build.limit;
        let mut has_told = false;
        while let Err(error) = lock.try_lock() {
            match error {
                TryLockError::Error(error) => return Err(cannot_lock(error)),
                TryLockError::WouldBlock if !waits || Instant::now() > late => {
                    return Err(
                        "another `apolo ship` works in this folder, or is still going back"
                            .to_owned(),
                    );
                }
                TryLockError::WouldBlock if !std::mem::replace(&mut has_told, true) => {
                    reporter.doing("waiting until the interrupted step has ended").await;
                }
                TryLockError::WouldBlock => sleep(LOCK_EVERY).await,
            }
        }
        let known = ["--not", "--remotes", "--tags", "--glob=refs/apolo/*", "--"];
        let unpushed =
            git(&[&["log", "-1", "--format=%h %s", "HEAD"], &known[..]].concat()).await?;
        if !unpushed.is_empty() {
            return Err(format!(
                "the folder has a commit that is not pushed ({unpushed}): push or remove it"
            ));
        }
        Ok(Self { build, reporter, running: None, _lock: lock })
    }

    /// Before the first run, this counts as the commit that passed.
    pub(super) async fn note_running(&mut self, commit: Option<&Commit>) {
        if let Some(commit) = commit {
            self.running = resolve(commit.id()).await;
        }
    }

    pub(super) async fn code(&self) -> Result<FolderCode, String> {
        let head = resolve("HEAD").await.ok_or("the folder has no commit")?;
        let has_same_build = git::settings(PASSED_BUILD).await == [self.build.command.as_str()];
        Ok(FolderCode {
            passed: resolve(PASSED)
                .await
                .or_else(|| self.running.clone())
                .unwrap_or_else(|| head.clone()),
            head,
            previous: resolve(PREVIOUS).await,
            is_finished: has_same_build && self.has_passed_code().await,
        })
    }

    /// Whether the last commit that passed is checked out and built.
    pub(super) async fn has_passed_code(&self) -> bool {
        let passed = resolve(PASSED).await;
        passed == resolve("HEAD").await && passed == resolve(BUILT).await
    }

    /// Needs no network for a commit that the folder has.
    pub(super) async fn fetch(&self, revision: Revision) -> Result<Commit, String> {
        // At the first run, the folder is taken to be built. After a force push, only this shows that `HEAD` was pushed.
        if resolve(PASSED).await.is_none() {
            git(&["update-ref", BUILT, "HEAD"]).await?;
            git(&["update-ref", PASSED, self.code().await?.passed.id()]).await?;
        }
        if let Revision::Exactly(commit) = &revision
            && let Some(commit) = resolve(commit.id()).await
        {
            return Ok(commit);
        }
        self.reporter.doing("fetching").await;
        // Without a name, git takes the remote of the upstream branch, or origin.
        self.run_git("git fetch", &["fetch", "--quiet", "--force", "--prune", "--tags"]).await?;
        match revision {
            Revision::Upstream => resolve("@{upstream}").await.ok_or_else(|| {
                "the folder has no upstream branch; name a branch with --ref".to_owned()
            }),
            Revision::Exactly(commit) => resolve(commit.id())
                .await
                .ok_or_else(|| format!("its origin does not have {commit}")),
            Revision::Named(name) => {
                for candidate in candidates(&name) {
                    if let Some(commit) = resolve(&candidate).await {
                        return Ok(commit);
                    }
                }
                Err(format!("its origin has no branch, tag or commit {name:?}"))
            }
        }
    }

    pub(super) async fn install(&self, commit: &Commit) -> Result<(), String> {
        self.check_out(commit, "checking out").await?;
        self.build(&self.build.command).await
    }

    pub(super) async fn go_back(&self) -> Result<(), String> {
        self.check_out(&self.code().await?.passed, "going back to").await?;
        let built = self.build(&self.build.command).await;
        // A new command may be the cause of the failure, or need the new code.
        match git::settings(PASSED_BUILD).await.pop() {
            Some(earlier)
                if built.is_err() && earlier != self.build.command && !earlier.is_empty() =>
            {
                self.build(&earlier).await
            }
            _ => built,
        }
    }

    /// Notes that the commit in the folder has passed.
    pub(super) async fn accept(
        &self,
        Release { commit, previous }: &Release,
    ) -> Result<(), String> {
        // A clone that is younger or shallow may lack it.
        match previous {
            Some(it) if resolve(it.id()).await.is_some() => {
                git(&["update-ref", PREVIOUS, it.id()]).await?
            }
            _ => git(&["update-ref", "-d", PREVIOUS]).await?,
        };
        git(&["update-ref", PASSED, commit.id()]).await?;
        git::replace_settings(PASSED_BUILD, std::slice::from_ref(&self.build.command)).await
    }

    /// The folder stays on its branch, and so keeps its upstream. `git reset` would overwrite an ignored file that the
    /// commit adds, and going back would then delete it.
    async fn check_out(&self, commit: &Commit, verb: &str) -> Result<(), String> {
        let subject = git(&["log", "-1", "--format=%s", commit.id(), "--"]).await?;
        self.reporter.doing(format!("{verb} {commit} ({subject})")).await;
        let changed =
            ["diff", "--name-only", "--no-renames", "--diff-filter=MD", "-z", "HEAD", "--"];
        for path in git(&changed).await?.split('\0').filter(|it| is_lock_file(it)) {
            git(&["checkout", "--quiet", "HEAD", "--", &format!(":(top,literal){path}")]).await?;
        }
        let branch = git(&["symbolic-ref", "--quiet", "--short", "HEAD"]).await;
        let place = branch.as_ref().map_or_else(|_| vec!["--detach"], |it| vec!["-B", it]);
        let options = ["checkout", "--quiet", "--no-overwrite-ignore"];
        git(&[&options[..], &place, &[commit.id(), "--"]].concat()).await?;
        git(&["update-ref", "-d", BUILT]).await?;
        let top = git(&["rev-parse", "--show-toplevel"]).await?;
        if Path::new(&top).join(".gitmodules").exists() {
            git(&["submodule", "--quiet", "sync", "--recursive"]).await?;
            let update = ["submodule", "update", "--init", "--recursive"];
            self.run_git("git submodule", &update).await?;
        }
        Ok(())
    }

    async fn build(&self, command: &str) -> Result<(), String> {
        let head = resolve("HEAD").await.ok_or("the folder has no commit")?;
        if !command.is_empty() {
            self.reporter.doing(format!("building: {command}")).await;
            let mut shell = program::command("sh");
            shell.args(["-c", POLITE_SHELL, command]);
            program::run("the build", &mut shell, self.build.limit, &self.reporter).await?;
        }
        git(&["update-ref", BUILT, head.id()]).await.map(drop)
    }

    async fn run_git(&self, what: &str, words: &[&str]) -> Result<(), String> {
        program::run(what, program::command("git").args(words), self.build.limit, &self.reporter)
            .await
    }
}

/// What `--ref` may stand for. A local branch would be out of date.
fn candidates(name: &str) -> Vec<String> {
    let places = ["refs/remotes/origin/", "refs/tags/", "refs/remotes/"];
    let id = name.bytes().all(|it| it.is_ascii_hexdigit()).then(|| name.to_owned());
    places.iter().map(|place| format!("{place}{name}")).chain(id).collect()
}

fn is_lock_file(path: &str) -> bool {
    LOCK_FILES.split(' ').any(|it| path.rsplit('/').next() == Some(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_never_reaches_git_as_an_option() {
        assert!(candidates("--all").iter().all(|it| it.starts_with("refs/")));
        assert_eq!(candidates("0a1b2c3").last().unwrap(), "0a1b2c3");
    }

    #[test]
    fn only_the_exact_names_are_lock_files() {
        assert!(is_lock_file("yarn.lock") && is_lock_file("web/package-lock.json"));
        assert!(
            !["", "blocklist.json", "channels.lock", "my-yarn.lock"].into_iter().any(is_lock_file)
        );
    }
}
