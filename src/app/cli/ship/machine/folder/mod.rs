//! Changes the commit in the bot's folder, builds it, and knows which commits have passed there.
//!
//! `HEAD` may be the owner's own pull, so the commits that count are under `refs/apolo/`.
//!
//! A run calls [`Folder::open`], [`Folder::fetch`] and [`Folder::install`], and then [`Folder::accept`] or [`Folder::go_back`].

#[cfg(test)]
mod histories;
#[cfg(test)]
mod layouts;
mod lock;
mod origin;
#[cfg(test)]
mod tests;

use std::{fs::File, path::PathBuf, time::Duration};

use super::{
    channel::Reporter,
    checkout::{Checkout, CheckoutTarget},
    program,
};
use crate::app::cli::ship::{
    git::Git,
    names::Names,
    protocol::{BuildSettings, Commit, FolderCode, Release, Revision},
    shared_notes,
};
use apolo_base::config::Environment;

/// The ref of the last commit that has passed its trial.
const PASSED: &str = "passed";

/// The ref of the target of `--rollback`.
const PREVIOUS: &str = "previous";

/// The ref of the commit whose build is complete. It is missing during a build.
const BUILT: &str = "built";

/// The key of the command that has built the commit that passed.
const PASSED_BUILD: &str = "passedBuild";

/// The key of the folders in which the bot finds its programs. The node may be down at the next run.
const BOT_PATH: &str = "botPath";

/// If memory runs out, the kernel ends the build instead of the bot or its node.
const POLITE_SHELL: &str =
    r#"{ echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null; exec nice sh -c -- "$0" 2>&1"#;

/// The bot's folder, which no other `apolo ship` changes meanwhile.
pub(super) struct Folder {
    git: Git,
    names: Names,
    checkout: Checkout,
    /// Empty if the bot needs no build.
    command: String,
    limit: Duration,
    reporter: Reporter,
    /// The commit that was deployed last, as far as the node knows, if the folder has it.
    deployed: Option<Commit>,
    /// What comes before the login's `PATH` in a build.
    bot_path: Option<String>,
    _lock: File,
}

impl Folder {
    /// Waits this long for another run to end.
    pub(super) async fn open(
        path: PathBuf,
        build: BuildSettings,
        patience: Duration,
        reporter: Reporter,
    ) -> Result<Self, String> {
        let git = Git::at(path);
        shared_notes::separate(&git).await?;
        let lock = lock::take(&git, patience, &reporter).await?;
        let known = ["--not", "--remotes", "--tags", "--glob=refs/apolo/*", "--"];
        let unpushed =
            git.text(&[&["log", "-1", "--format=%h %s", "HEAD"], &known[..]].concat()).await?;
        if !unpushed.is_empty() {
            return Err(format!(
                "the folder has a commit that is not pushed ({unpushed}): push or remove it"
            ));
        }
        let names = Names::of(&git).await?;
        let command = match build.chosen() {
            Some(command) => command.to_owned(),
            None => last_build(&git, &names).await?,
        };
        Ok(Self {
            checkout: Checkout::of(&git, build.limit, reporter.clone()).await?,
            bot_path: names.setting(BOT_PATH).await,
            git,
            names,
            command,
            limit: build.limit,
            reporter,
            deployed: None,
            _lock: lock,
        })
    }

    /// If the owner has pulled and deployed this commit by hand, it counts as the one that passed. `has_passed` says
    /// whether the node has seen it pass a trial, and not only run.
    pub(super) async fn note_deployed(&mut self, commit: &Commit, has_passed: bool) {
        // An earlier run may have ended in its trial.
        if has_passed || self.checkout.unsettled().as_ref() != Some(commit) {
            self.deployed = self.git.resolve(commit.id()).await;
        }
    }

    pub(super) fn note_bot_path(&mut self, path: String) {
        self.bot_path = Some(path);
    }

    pub(super) async fn head(&self) -> Result<Commit, String> {
        self.git.head().await
    }

    pub(super) async fn code(&self) -> Result<FolderCode, String> {
        let head = self.head().await?;
        let (passed, previous) = self.passed_and_previous(&head).await;
        let build = self.names.setting(PASSED_BUILD).await;
        let is_finished = build.as_ref() == Some(&self.command)
            && !self.names.may_be_shared()
            && passed == head
            && !self.has_deployed_other(&passed)
            && self.has_passed_code().await;
        Ok(FolderCode { head, passed, previous, is_finished, build })
    }

    /// Whether the last commit that passed is checked out and built.
    pub(super) async fn has_passed_code(&self) -> bool {
        let passed = self.noted(PASSED).await;
        self.checkout.unsettled().is_none()
            && passed == self.head().await.ok()
            && passed == self.noted(BUILT).await
    }

    /// Finds the commit, and fails if it can't be checked out.
    pub(super) async fn fetch(&mut self, revision: &Revision) -> Result<Commit, String> {
        self.note_start().await?;
        let commit = origin::fetch(&self.git, revision, self.limit, &self.reporter).await?;
        self.checkout.check(self.target(&commit).await).await?;
        Ok(commit)
    }

    pub(super) async fn install(&self, commit: &Commit) -> Result<(), String> {
        let head = self.head().await?;
        self.announce("checking out", commit).await?;
        self.switch(commit, &head).await?;
        self.build(&self.command).await
    }

    pub(super) async fn go_back(&self) -> Result<(), String> {
        let FolderCode { head, passed, build, .. } = self.code().await?;
        self.announce("going back to", &passed).await?;
        self.checkout.undo().await?;
        // The checkout has broken off, so no build has begun.
        if self.has_passed_code().await {
            return Ok(());
        }
        self.switch(&passed, &head).await?;
        self.checkout.settle()?;
        let built = self.build(&self.command).await;
        // A new command may be the cause of the failure, or need the new code.
        let built = match build {
            Some(earlier) if built.is_err() && earlier != self.command && !earlier.is_empty() => {
                self.build(&earlier).await
            }
            _ => built,
        };
        built.map_err(|why| match self.checkout.kept_files() {
            Some(kept) => format!(
                "{why}; this machine has its own {kept}: if the build has changed such a file, undo that with `git restore`"
            ),
            None => why,
        })
    }

    /// Notes that the commit in the folder has passed.
    pub(super) async fn accept(&mut self, release: &Release) -> Result<(), String> {
        self.deployed = None;
        // A clone that is younger or shallow may lack it.
        let previous = match &release.previous {
            Some(commit) => self.git.resolve(commit.id()).await,
            None => None,
        };
        self.checkout.settle()?;
        self.note(PREVIOUS, previous.as_ref()).await?;
        self.note(PASSED, Some(&release.commit)).await?;
        self.names.replace_settings(BOT_PATH, self.bot_path.as_slice()).await?;
        self.names.replace_settings(PASSED_BUILD, &[&self.command]).await
    }

    async fn passed_and_previous(&self, head: &Commit) -> (Commit, Option<Commit>) {
        let previous = self.noted(PREVIOUS).await;
        let Some(passed) = self.noted(PASSED).await else {
            let passed = self.deployed.as_ref().unwrap_or(head).clone();
            // Under version 0.6.0, this folder may have used the plain names.
            let plain = async |name| self.git.resolve(&self.names.plain().reference(name)).await;
            let has_used_them = plain(PASSED).await.as_ref() == Some(&passed);
            return (passed, if has_used_them { plain(PREVIOUS).await } else { None });
        };
        match &self.deployed {
            // If the folder has the noted commit, the process is merely older.
            Some(deployed) if *deployed == passed || *head == passed => (passed, previous),
            // The owner has gone back by hand, and `--rollback` must not return to the bad commit.
            Some(deployed) if previous.as_ref() == Some(deployed) => (deployed.clone(), previous),
            Some(deployed) => (deployed.clone(), Some(passed)),
            None => (passed, previous),
        }
    }

    /// Whether the owner has built and deployed another commit by hand, and has checked this one out again since.
    fn has_deployed_other(&self, passed: &Commit) -> bool {
        self.deployed.as_ref().is_some_and(|deployed| deployed != passed)
    }

    /// Notes the commit to go back to, so that a later connection finds it too.
    async fn note_start(&mut self) -> Result<(), String> {
        let head = self.head().await?;
        let (passed, previous) = self.passed_and_previous(&head).await;
        if self.names.may_be_shared() || self.has_deployed_other(&passed) {
            self.note(BUILT, None).await?;
        }
        self.names.claim().await?;
        let noted = self.noted(PASSED).await;
        // At the first run, the folder is taken to be built. After a force push, only this shows that `HEAD` was pushed.
        if noted.is_none() {
            self.note(BUILT, Some(&head)).await?;
        }
        if noted.as_ref() != Some(&passed) {
            self.note(PREVIOUS, previous.as_ref()).await?;
            self.note(PASSED, Some(&passed)).await?;
        }
        self.deployed = None;
        Ok(())
    }

    async fn target<'a>(&self, commit: &'a Commit) -> CheckoutTarget<'a> {
        let known = [self.noted(PASSED).await, self.noted(PREVIOUS).await];
        let has_passed = known.iter().flatten().any(|known| known == commit);
        CheckoutTarget { commit, has_passed }
    }

    async fn announce(&self, verb: &str, commit: &Commit) -> Result<(), String> {
        let subject = self.git.text(&["log", "-1", "--format=%s", commit.id(), "--"]).await?;
        self.reporter.doing(format!("{verb} {commit} ({subject})")).await;
        Ok(())
    }

    async fn switch(&self, commit: &Commit, from: &Commit) -> Result<(), String> {
        self.checkout.switch(self.target(commit).await).await?;
        self.note(BUILT, None).await?;
        self.checkout.finish(from).await
    }

    async fn build(&self, command: &str) -> Result<(), String> {
        let head = self.head().await?;
        if !command.is_empty() {
            self.reporter.doing(format!("building: {command}")).await;
            let mut shell = program::command("sh", self.git.folder());
            shell.args(["-c", POLITE_SHELL, command]);
            if let Some(bot_path) = &self.bot_path {
                let mut path = std::ffi::OsString::from(bot_path);
                if let Some(login) = Environment::of_process().raw("PATH") {
                    path.push(":");
                    path.push(login);
                }
                shell.env("PATH", path);
            }
            program::run("the build", &mut shell, self.limit, &self.reporter).await?;
        }
        self.note(BUILT, Some(&head)).await
    }

    async fn noted(&self, name: &str) -> Option<Commit> {
        self.git.resolve(&self.names.reference(name)).await
    }

    async fn note(&self, name: &str, commit: Option<&Commit>) -> Result<(), String> {
        self.git.set_ref(&self.names.reference(name), commit).await
    }
}

/// The command that has last passed in this folder. It is empty if none has.
async fn last_build(git: &Git, names: &Names) -> Result<String, String> {
    if let Some(command) = names.setting(PASSED_BUILD).await {
        return Ok(command);
    }
    match shared_notes::without_owner(git, PASSED_BUILD).await.first() {
        Some(command) => Err(format!(
            "an earlier version has noted the build {command:?} for all worktrees of this clone; name this one's with --build"
        )),
        None => Ok(String::new()),
    }
}
