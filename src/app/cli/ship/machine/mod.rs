//! Carries out the steps on one machine, in the bot's folder.
//!
//! A step that has begun is finished, even if the connection breaks or a signal arrives. Only the wait for a trial ends then. If
//! a commit is still on trial, the machine goes back by itself.
//!
//! `channel.rs` has the connection, `folder` the commits and builds, `checkout` the files, and `node.rs` the requests to the node.
//! `processes.rs` knows which of the bot's processes may lack the folder's code.

mod bot_path;
mod channel;
mod checkout;
mod folder;
mod node;
mod processes;
pub(super) mod program;

use std::{env, time::Duration};

use serde_json::{Value, json};

use super::{
    cluster::Cluster,
    protocol::{
        Assignment, BotStop, Commit, NextProcess, Opened, Release, Report, Revision, SILENCE_MAX,
        Step,
    },
};
use crate::app::cli::CommandFailure;
use channel::{Channel, Reporter};
use folder::Folder;
use node::OwnNode;
use processes::OwnProcesses;

/// The work on an open folder.
struct Session {
    folder: Folder,
    node: OwnNode,
    reporter: Reporter,
    trial: Option<Trial>,
    processes: OwnProcesses,
}

/// A commit that the folder has, although it has not passed.
struct Trial {
    stop: BotStop,
    /// The cluster before the folder was changed.
    before: Option<Cluster>,
    deploy: TrialDeploy,
}

/// How far a deploy of the whole bot has come with a commit.
enum TrialDeploy {
    NotBegun,
    Failed,
    /// With the cluster at its end.
    Passed(Cluster),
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
        let path = env::current_dir().map_err(|error| format!("can't find {folder}: {error}"))?;
        // The earlier process has to notice the silence, finish a build, build again, and start the old code.
        let patience = if is_repeated { SILENCE_MAX + 3 * build.limit } else { Duration::ZERO };
        let node = OwnNode::new(&build, reporter.clone()).map_err(|failure| failure.message())?;
        let mut folder = Folder::open(path.clone(), build, patience, reporter.clone()).await?;
        let cluster = node.look().await;
        if let Ok(cluster) = &cluster {
            let noted = node.passed_commit();
            // After a broken connection, the bot may run the commit that is on trial.
            if !is_repeated
                && let Some(commit) = cluster.passed_commit(&folder.head().await?, noted.as_ref())
            {
                folder.note_deployed(commit, noted.as_ref() == Some(commit)).await;
            }
        }
        if let Some(bot_path) = node.bot_path(&path).await {
            folder.note_bot_path(bot_path);
        }
        let code = folder.code().await?;
        let opened = Opened { code, usual_name: node.usual_name(), cluster, tells_build: true };
        let processes = OwnProcesses::default();
        Ok((Self { folder, node, reporter: reporter.clone(), trial: None, processes }, opened))
    }

    async fn follow(mut self, channel: &mut Channel) {
        while let Some(step) = channel.next().await {
            if step == Step::Close {
                return;
            }
            let starts_bot = matches!(
                step,
                Step::Deploy | Step::DeployUrgently | Step::Start | Step::ReplaceNext { .. }
            );
            let answer = Box::pin(self.take(step)).await;
            if starts_bot {
                self.withhold_pass().await;
            }
            channel.reporter.send(answer.map_or_else(Report::Failed, Report::Done)).await;
        }
        // The next run finds what is left to do.
        let _ = Box::pin(self.abandon()).await;
    }

    async fn take(&mut self, step: Step) -> Result<Value, String> {
        match step {
            Step::Open { .. } | Step::Close => return Err("the folder is open already".to_owned()),
            Step::Look => return Ok(json!(self.node.look().await?)),
            Step::AwaitMoves(nodes) => return Ok(json!(self.node.await_moves(&nodes).await?)),
            Step::Fetch(revision) => return Ok(json!(self.folder.fetch(&revision).await?)),
            Step::Update(release) => return Ok(json!(self.update(&release).await?)),
            Step::Try(commit, stop) => self.try_commit(&commit, stop).await?,
            Step::Deploy => self.deploy(false).await?,
            Step::DeployUrgently => self.deploy(true).await?,
            Step::ReplaceNext { is_urgent } => {
                let reporter = self.reporter.clone();
                let next = while_connected(&reporter, self.replace_next(is_urgent)).await?;
                return Ok(json!(next));
            }
            Step::KeepProcesses => self.node.keep_processes().await?,
            Step::Start => while_connected(&self.reporter, self.node.start()).await?,
            Step::GoBack(stop) => {
                self.trial.get_or_insert(Trial {
                    stop,
                    before: None,
                    deploy: TrialDeploy::NotBegun,
                });
                self.go_back(stop).await?;
            }
            Step::Drain(node) => self.node.drain(&node).await?,
            Step::Undrain { except } => self.node.undrain(&except).await?,
        }
        Ok(Value::Null)
    }

    async fn try_commit(&mut self, commit: &Commit, stop: BotStop) -> Result<(), String> {
        let before = Some(self.node.look().await?);
        self.trial = Some(Trial { stop, before, deploy: TrialDeploy::NotBegun });
        if stop != BotStop::No {
            self.node.stop(stop).await?;
        }
        self.processes.note_build();
        self.folder.install(commit).await
    }

    async fn deploy(&mut self, is_urgent: bool) -> Result<(), String> {
        let deployed = while_connected(&self.reporter, self.node.deploy(is_urgent)).await;
        if let Some(trial) = &mut self.trial {
            let earlier = trial.before.iter().flat_map(Cluster::running_here);
            earlier.for_each(|copy| self.processes.note_tried(copy.bot_shard));
            trial.deploy = TrialDeploy::Failed;
            deployed?;
            trial.deploy = TrialDeploy::Passed(self.node.look().await?);
            return Ok(());
        }
        deployed
    }

    async fn replace_next(&mut self, is_urgent: bool) -> Result<NextProcess, String> {
        let head = self.folder.head().await?;
        let now = self.node.look().await?;
        let Some(bot_shard) = self.processes.next(&now, &head) else {
            return Ok(NextProcess::NoneLeft);
        };
        self.processes.note_tried(bot_shard);
        let next = self.node.replace(bot_shard, is_urgent).await?;
        if next == NextProcess::Replaced(bot_shard) {
            self.processes.note_replaced(bot_shard);
        }
        Ok(next)
    }

    /// The node notes a commit as passed once one process has survived its trial. But a check or another process may still
    /// fail, and a later run must not go back to that commit if this one is killed.
    async fn withhold_pass(&self) {
        if self.trial.is_some()
            && let Ok(code) = self.folder.code().await
        {
            self.node.replace_passed_commit(&code.passed);
        }
    }

    /// Returns whether it has built the commit.
    async fn update(&mut self, release: &Release) -> Result<bool, String> {
        let commit = &release.commit;
        let code = self.folder.code().await?;
        let is_built = self.trial.take().is_some() || code.is_finished && code.passed == *commit;
        if !is_built {
            self.folder.fetch(&Revision::Exactly(commit.clone())).await?;
            self.processes.note_build();
            if let Err(why) = self.folder.install(commit).await {
                return Err(match self.go_back(BotStop::No).await {
                    Ok(()) => why,
                    Err(second) => format!("{why}; going back has failed too: {second}"),
                });
            }
        }
        self.node.replace_passed_commit(commit);
        self.folder.accept(release).await?;
        Ok(!is_built)
    }

    async fn go_back(&mut self, stop: BotStop) -> Result<(), String> {
        self.node.end_trial();
        let has_passed_code = self.folder.has_passed_code().await;
        // A failed process would start again and again on half-built code, and a hung one would be in the way later.
        let stops_itself =
            !has_passed_code && stop == BotStop::No && self.has_only_failed_processes().await;
        if stops_itself || stop == BotStop::ByTheOwner || stop != BotStop::No && !has_passed_code {
            // The folder has to go back even if the node is gone.
            let _ = self.node.stop(stop).await;
        }
        let before = self.trial.as_ref().and_then(|trial| trial.before.as_ref());
        if !has_passed_code || before.is_some() {
            self.processes.note_way_back(before);
        }
        if has_passed_code {
            return Ok(());
        }
        let back = self.folder.go_back().await;
        if let Ok(code) = self.folder.code().await {
            self.node.replace_passed_commit(&code.passed);
        }
        if stops_itself {
            back.and(self.node.resume().await)?;
            let now = self.node.look().await?;
            // If the stop has failed, the same process still runs.
            if before.is_some_and(|before| before.switches != now.switches) {
                now.running_here().for_each(|copy| self.processes.note_replaced(copy.bot_shard));
            }
            return Ok(());
        }
        back
    }

    /// Whether a deploy has ended the old processes, and the new ones have failed in it or since.
    async fn has_only_failed_processes(&self) -> bool {
        let Some(Trial { before: Some(before), deploy, .. }) = &self.trial else { return false };
        let proved = match deploy {
            TrialDeploy::NotBegun => return false,
            TrialDeploy::Failed => None,
            TrialDeploy::Passed(proved) => Some(proved),
        };
        let Ok(now) = self.node.look().await else { return false };
        !now.is_stopped
            && now.has_lost_processes_of(before)
            && proved.is_none_or(|proved| Cluster::first_ended(now.running(), proved).is_some())
    }

    async fn abandon(&mut self) -> Result<(), String> {
        let Some(stop) = self.trial.as_ref().map(|trial| trial.stop) else { return Ok(()) };
        let back = self.go_back(stop).await;
        match stop {
            BotStop::ByTheOwner => back,
            BotStop::ForTheBuild => self.node.resume().await,
            BotStop::No => {
                back?;
                let now = self.node.look().await?;
                let before = self.trial.take().and_then(|trial| trial.before);
                let has_deployed =
                    before.as_ref().is_some_and(|before| before.deploy != now.deploy);
                // The other machines may still be going back, and each replaces its own processes.
                if now.can_keep || now.process_count() > 1 && !has_deployed {
                    self.replace_all(now.process_count()).await?;
                    let is_blamed = now.can_keep && self.node.look().await?.has_failure();
                    return if is_blamed { self.node.keep_processes().await } else { Ok(()) };
                }
                let was_tried = before.is_none_or(|before| now.has_started_since(&before));
                if was_tried { self.node.deploy(true).await } else { Ok(()) }
            }
        }
    }

    /// Each of the bot's processes may need one more attempt after a move.
    async fn replace_all(&mut self, process_count: usize) -> Result<(), String> {
        for _ in 0..2 * process_count {
            if self.replace_next(true).await? == NextProcess::NoneLeft {
                break;
            }
        }
        Ok(())
    }
}

/// Without a connection, the commit can't pass any more, and its process may never get ready.
async fn while_connected<T>(
    reporter: &Reporter,
    trial: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    tokio::select! {
        result = Box::pin(trial) => result,
        () = reporter.until_broken() => Err("the connection has ended".to_owned()),
    }
}
