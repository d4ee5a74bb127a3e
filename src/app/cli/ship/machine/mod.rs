//! Carries out the steps on one machine, in the bot's folder.
//!
//! A step that has begun is finished, even if the connection breaks or a signal arrives. If a commit is then still on
//! trial, the machine goes back by itself.
//!
//! `channel.rs` has the connection, `folder.rs` the rules for git, and `node.rs` the requests to the node.

mod channel;
mod folder;
pub(super) mod git;
mod node;
pub(super) mod program;

use std::env;

use serde_json::{Value, json};

use super::{
    cluster::Cluster,
    protocol::{Assignment, BotStop, Commit, Opened, Release, Report, Revision, Step},
};
use crate::app::cli::CommandFailure;
use channel::{Channel, Reporter};
use folder::Folder;
use node::OwnNode;

/// The work on an open folder.
struct Session {
    folder: Folder,
    node: OwnNode,
    trial: Option<Trial>,
}

/// A commit that the folder has, although it has not passed.
struct Trial {
    stop: BotStop,
    /// The cluster before the folder was changed.
    before: Option<Cluster>,
}

pub(super) async fn serve() -> Result<(), CommandFailure> {
    // Without a terminal, git's ssh can't prompt, and Ctrl-C does not reach the build. sshd has done this already.
    let _ = rustix::process::setsid();
    let mut channel = Channel::open().map_err(|error| CommandFailure::failed(error.to_string()))?;
    if let Some(assignment) = channel.next().await
        && let Some(Step::Open { is_repeated }) = channel.next().await
    {
        match Session::open(assignment, is_repeated, &channel.reporter).await {
            Ok((session, opened)) => {
                channel.reporter.send(Report::Done(json!(opened))).await;
                session.follow(&mut channel).await;
            }
            Err(why) => channel.reporter.send(Report::Failed(why)).await,
        }
    }
    channel.close().await;
    Ok(())
}

impl Session {
    async fn open(
        Assignment { folder, build }: Assignment,
        is_repeated: bool,
        reporter: &Reporter,
    ) -> Result<(Self, Opened), String> {
        env::set_current_dir(&folder).map_err(|error| format!("can't enter {folder}: {error}"))?;
        let mut folder = Folder::open(build, is_repeated, reporter.clone()).await?;
        let node = OwnNode::new(reporter.clone()).map_err(|it| it.message())?;
        let cluster = node.look().await;
        let running = cluster.iter().flat_map(Cluster::running).find_map(|it| it.commit.as_ref());
        folder.note_running(running).await;
        let opened = Opened { code: folder.code().await?, usual_name: node.usual_name(), cluster };
        Ok((Self { folder, node, trial: None }, opened))
    }

    async fn follow(mut self, channel: &mut Channel) {
        while let Some(step) = channel.next().await {
            if step == Step::Close {
                return;
            }
            let answer = Box::pin(self.take(step)).await;
            channel.reporter.send(answer.map_or_else(Report::Failed, Report::Done)).await;
        }
        if let Some(trial) = self.trial.take() {
            // The next run finds what is left to do.
            let _ = Box::pin(self.abandon(trial)).await;
        }
    }

    async fn take(&mut self, step: Step) -> Result<Value, String> {
        match step {
            Step::Open { .. } | Step::Close => return Err("the folder is open already".to_owned()),
            Step::Look => return Ok(json!(self.node.look().await?)),
            Step::AwaitMoves(nodes) => return Ok(json!(self.node.await_moves(&nodes).await?)),
            Step::Fetch(revision) => return Ok(json!(self.folder.fetch(revision).await?)),
            Step::Update(release) => return Ok(json!(self.update(&release).await?)),
            Step::Try(commit, stop) => self.try_commit(&commit, stop).await?,
            Step::Deploy => self.node.deploy().await?,
            Step::Start => self.node.start().await?,
            Step::GoBack(stop) => {
                self.trial.get_or_insert(Trial { stop, before: None });
                self.go_back(stop).await?;
            }
            Step::Drain(node) => self.node.drain(&node).await?,
            Step::Undrain { except } => self.node.undrain(&except).await?,
        }
        Ok(Value::Null)
    }

    async fn try_commit(&mut self, commit: &Commit, stop: BotStop) -> Result<(), String> {
        self.trial = Some(Trial { stop, before: Some(self.node.look().await?) });
        if stop != BotStop::No {
            self.node.stop().await?;
        }
        self.folder.install(commit).await
    }

    /// Returns whether it has built the commit.
    async fn update(&mut self, release: &Release) -> Result<bool, String> {
        let commit = &release.commit;
        let code = self.folder.code().await?;
        let is_built = self.trial.take().is_some() || code.is_finished && code.passed == *commit;
        if !is_built {
            self.folder.fetch(Revision::Exactly(commit.clone())).await?;
            if let Err(why) = self.folder.install(commit).await {
                return Err(match self.go_back(BotStop::No).await {
                    Ok(()) => why,
                    Err(second) => format!("{why}; going back has failed too: {second}"),
                });
            }
        }
        self.folder.accept(release).await?;
        Ok(!is_built)
    }

    async fn go_back(&self, stop: BotStop) -> Result<(), String> {
        if self.folder.has_passed_code().await {
            return Ok(());
        }
        if stop != BotStop::No {
            // The folder has to go back even if the node is gone.
            let _ = self.node.stop().await;
        }
        self.folder.go_back().await
    }

    async fn abandon(&self, Trial { stop, before }: Trial) -> Result<(), String> {
        let back = self.go_back(stop).await;
        match stop {
            BotStop::ByTheOwner => back,
            BotStop::ForTheBuild => self.node.start().await,
            BotStop::No => {
                back?;
                let now = self.node.look().await?;
                let was_tried = before.is_none_or(|it| now.has_started_since(&it));
                if was_tried { self.node.deploy().await } else { Ok(()) }
            }
        }
    }
}
