//! Remembers the machines and `--build` for the current folder and its git worktree.

use super::{address::MachineAddress, git::Git, names::Names, shared_notes, worktree::Worktree};
use crate::app::cli::{CommandFailure, output::say, shell::shell_word};

const MACHINE: &str = "machine";
const BUILD: &str = "build";

/// The arguments that stay the same from one run to the next.
#[derive(Debug)]
pub(super) struct Choices {
    pub(super) machines: Vec<MachineAddress>,
    pub(super) build: Option<String>,
}

impl Choices {
    /// Adds what is missing from the last run, and prints that.
    pub(super) async fn or_remembered(&self, git: &Git) -> Result<Self, CommandFailure> {
        let mut machines = self.machines.clone();
        let mut build = self.build.clone();
        if Worktree::of(git).await.is_err() {
            return Ok(Self { machines, build });
        }
        let unchanged = |why| CommandFailure::failed(format!("nothing was changed: {why}"));
        shared_notes::separate(git).await.map_err(unchanged)?;
        let own = Names::of(git).await.map_err(unchanged)?;
        if build.is_none() {
            build = own.setting(BUILD).await;
        }
        if machines.is_empty() {
            let mut key = own.key(MACHINE);
            let mut texts = own.settings(MACHINE).await;
            // The owner may run the command in any folder of the worktree. A bot that was shipped from here has its own.
            if texts.is_empty() && !own.is_plain() {
                let first = own.plain();
                key = first.key(MACHINE);
                texts = first.settings(MACHINE).await;
                if !texts.is_empty() && build.is_none() {
                    build = first.setting(BUILD).await;
                }
            }
            let wrong = |why| CommandFailure::usage(format!("git's setting {key}: {why}"));
            for text in &texts {
                machines.push(text.parse().map_err(wrong)?);
            }
            if !machines.is_empty() {
                say(format_args!("remembered machines: {}", texts.join(" ")))?;
            }
        }
        if machines.is_empty() && build.is_none() {
            refuse_shared_arguments(git).await?;
        }
        if let Some(command) = &build
            && self.build.is_none()
            && !command.is_empty()
        {
            say(format_args!("remembered build: {command}"))?;
        }
        Ok(Self { machines, build })
    }

    /// Does nothing outside a git folder.
    pub(super) async fn remember(&self, git: &Git) -> Result<(), String> {
        let Ok(mut names) = Names::of(git).await else { return Ok(()) };
        if self.machines.is_empty() && self.build.is_none() {
            return Ok(());
        }
        let machines: Vec<_> = self.machines.iter().map(ToString::to_string).collect();
        let stored = async {
            names.claim().await?;
            names.replace_settings(MACHINE, &machines).await?;
            names.replace_settings(BUILD, self.build.as_slice()).await
        };
        stored.await.map_err(|why| format!("the arguments are not remembered: {why}"))
    }
}

/// Using these arguments may ship another bot, and dropping them may deploy without a build.
async fn refuse_shared_arguments(git: &Git) -> Result<(), CommandFailure> {
    let builds = shared_notes::without_owner(git, BUILD).await;
    let mut words: Vec<_> =
        builds.iter().map(|build| format!("--build {}", shell_word(build))).collect();
    words.extend(shared_notes::without_owner(git, MACHINE).await);
    if words.is_empty() {
        return Ok(());
    }
    let text = format!(
        "nothing was changed: an earlier version has remembered the same arguments for all worktrees of this clone: {}",
        words.join(" ")
    );
    Err(CommandFailure::failed(text).help("Name this worktree's machines and --build once."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::cli::ship::fixtures::sh;

    #[tokio::test]
    async fn each_bot_of_a_monorepo_has_its_own_memory() {
        let root = tempfile::tempdir().unwrap();
        sh(root.path(), "git init -q; mkdir a b docs");
        let git = |folder| Git::at(root.path().join(folder));
        let choices = |machine: Option<&str>, build: Option<&str>| Choices {
            machines: machine.iter().map(|text| text.parse().unwrap()).collect(),
            build: build.map(str::to_owned),
        };
        let recalled = async |folder| {
            let found = choices(None, None).or_remembered(&git(folder)).await.unwrap();
            (found.machines[0].to_string(), found.build)
        };

        choices(Some("node:a"), Some("make a")).remember(&git("a")).await.unwrap();
        choices(Some("node:b"), None).remember(&git("b")).await.unwrap();

        assert_eq!(recalled("a").await, ("node:a".to_owned(), Some("make a".to_owned())));
        assert_eq!(recalled("b").await, ("node:b".to_owned(), None));
        assert_eq!(recalled("docs").await, recalled("a").await);
    }

    /// A clone `real`, with the linked worktree `test`.
    const WORKTREES: &str =
        "git init -q real; cd real; git commit -q --allow-empty -m 1; git worktree add -q ../test";

    async fn recalled(git: &Git) -> Result<Vec<String>, String> {
        let found = Choices { machines: Vec::new(), build: None }.or_remembered(git).await;
        let Choices { machines, build } = found.map_err(|failure| failure.message())?;
        Ok(machines.iter().map(ToString::to_string).chain(build).collect())
    }

    async fn run_with(git: &Git, machine: &str, build: Option<&str>) {
        let given =
            Choices { machines: vec![machine.parse().unwrap()], build: build.map(str::to_owned) };
        given.or_remembered(git).await.unwrap();
        given.remember(git).await.unwrap();
    }

    #[tokio::test]
    async fn each_worktree_has_its_own_memory() {
        let root = tempfile::tempdir().unwrap();
        sh(root.path(), WORKTREES);
        let [real, test] = ["real", "test"].map(|folder| Git::at(root.path().join(folder)));

        run_with(&real, "node:real", Some("make")).await;
        assert!(recalled(&test).await.unwrap().is_empty());
        run_with(&test, "node:test", None).await;

        assert_eq!(recalled(&real).await.unwrap(), ["node:real", "make"]);
        assert_eq!(recalled(&test).await.unwrap(), ["node:test"]);
    }

    #[tokio::test]
    async fn machines_that_version_0_7_has_remembered_for_all_worktrees_are_asked_for_once() {
        let root = tempfile::tempdir().unwrap();
        let old = "git config apolo.folder /; git config apolo.machine node:test; git config apolo.build 'npm ci'";
        sh(root.path(), &format!("git init -q alone; (cd alone; {old}); {WORKTREES}; {old}"));
        let [alone, real, test] =
            ["alone", "real", "test"].map(|folder| Git::at(root.path().join(folder)));

        let refusal = recalled(&real).await.unwrap_err();
        run_with(&real, "node:real", None).await;

        assert!(refusal.contains("--build 'npm ci' node:test"), "{refusal}");
        assert_eq!(recalled(&real).await.unwrap(), ["node:real"]);
        assert_eq!(recalled(&test).await, Err(refusal));
        assert_eq!(recalled(&alone).await.unwrap(), ["node:test", "npm ci"]);
    }
}
