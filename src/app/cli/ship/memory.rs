//! Remembers the machines and `--build` in the git configuration of the current folder.

use super::{
    address::MachineAddress,
    machine::git::{self, git},
};
use crate::app::cli::{CommandFailure, output::say};

const MACHINE: &str = "apolo.machine";
const BUILD: &str = "apolo.build";

/// The arguments that stay the same from one run to the next.
#[derive(Debug)]
pub(super) struct Choices {
    pub(super) machines: Vec<MachineAddress>,
    pub(super) build: Option<String>,
}

impl Choices {
    /// Adds what is missing from the last run, and prints that.
    pub(super) async fn or_remembered(&self) -> Result<Self, CommandFailure> {
        let (mut machines, mut build) = (self.machines.clone(), self.build.clone());
        if machines.is_empty() {
            let texts = git::settings(MACHINE).await;
            let wrong = |why| CommandFailure::usage(format!("git's setting {MACHINE}: {why}"));
            machines =
                texts.iter().map(|it| it.parse().map_err(wrong)).collect::<Result<_, _>>()?;
            if !machines.is_empty() {
                say(format_args!("remembered machines: {}", texts.join(" ")))?;
            }
        }
        if build.is_none() {
            build = git::settings(BUILD).await.pop().filter(|it| !it.is_empty());
            build.iter().try_for_each(|it| say(format_args!("remembered build: {it}")))?;
        }
        Ok(Self { machines, build })
    }

    /// Does nothing outside a git folder.
    pub(super) async fn remember(&self) -> Result<(), String> {
        if git(&["rev-parse", "--git-dir"]).await.is_err() {
            return Ok(());
        }
        let machines: Vec<_> = self.machines.iter().map(ToString::to_string).collect();
        for (key, values) in [(MACHINE, &machines[..]), (BUILD, self.build.as_slice())] {
            let stored = git::replace_settings(key, values).await;
            stored.map_err(|why| format!("the arguments are not remembered: {why}"))?;
        }
        Ok(())
    }
}
