//! The actions outside a deploy: follow the running process, and start the next one after a crash or `apolo start`.

use std::{future::pending, io, sync::Arc};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    BotEnd, BotState, NOT_FOUND, NOT_RUNNABLE, ProcessStart, Supervisor,
    bypass::BypassWatch,
    life::{EndsInARow, ProcessLife},
    phase::{Action, Outcome, Phase, Step},
    process::{ProcessEnd, StartedProcess},
    readiness::ProcessClaims,
    shell_status,
    task::Supervision,
    tree::ProcessTree,
};
use apolo_base::log::{debug, info, warn};

impl Supervision {
    /// Starts the copy's first process, unless `apolo stop` is in effect. Returns the first step.
    pub(super) fn start_first_process(&mut self) -> Step {
        if self.supervisor.node.is_stopped() {
            self.state.send_replace(BotState::Stopped);
            return (Phase::Stopped, Action::Rest);
        }
        match self.start_with_advice() {
            Ok(()) => self.start_trial.first = self.newest,
            Err(error) if self.options.always_restarts => self.count_crash(error.to_string(), None),
            Err(error) => {
                let reason = format!("can't start the bot: {error}");
                self.end = BotEnd::NotRunnable { reason, status: 1 };
                self.state.send_replace(BotState::Ended(self.end.clone()));
                return (Phase::Ended, Action::Exit);
            }
        }
        (Phase::Running, Action::Follow)
    }

    /// Never returns. Only `apolo start` or the end of the copy follows.
    pub(super) async fn rest(&self) -> Outcome {
        info!("the bot is stopped until `apolo start`");
        self.state.send_replace(BotState::Stopped);
        pending().await
    }

    pub(super) fn start_again(&mut self) -> Outcome {
        self.ends = EndsInARow::default();
        self.has_unproved_code = true;
        match self.start_with_advice() {
            Ok(()) => self.begin_start_trial(),
            Err(error) => self.count_crash(error.to_string(), None),
        }
        Outcome::Done
    }

    fn start_with_advice(&mut self) -> io::Result<()> {
        self.advice = Some(AbortOnDropHandle::new(tokio::spawn(advise(self.supervisor.clone()))));
        self.start_running()
    }

    pub(super) async fn restart(&mut self) -> Outcome {
        sleep(self.ends.pause()).await;
        if let Err(error) = self.start_running() {
            self.count_crash(error.to_string(), None);
        }
        Outcome::Done
    }

    /// Waits until the running process ends, or needs the trial of its copy.
    pub(super) async fn follow(&mut self) -> Outcome {
        if let Some(outcome) = self.until_copy_trial().await {
            return outcome;
        }
        let Some(process) = &mut self.running else { return Outcome::Crashed };
        let pid = process.tree.process.id();
        let end = loop {
            if process.has_passed && self.start_trial.review(process, &self.supervisor).await {
                self.has_unproved_code = false;
            }
            let is_ready = process.claims.is_ready();
            let has_passed = process.has_passed;
            process.was_ready |= is_ready;
            if is_ready && !self.was_ready {
                self.was_ready = true;
                self.has_run = true;
                self.supervisor.note_ready();
            }
            if is_ready {
                self.supervisor.node.output.note_ready(pid, has_passed);
            }
            let has_logged_in = process.life.has_logged_in;
            let has_changed = |claims: &ProcessClaims| {
                claims.is_ready() != is_ready
                    || !has_logged_in && !claims.observation().lacks_all_connections
            };
            let state = if is_ready {
                BotState::Ready { pid, has_passed }
            } else {
                BotState::Starting { pid }
            };
            self.state.send_replace(state);
            if is_ready && !has_passed {
                if let Err(end) = self.start_trial.run(process).await {
                    break end;
                }
            } else if let Err(end) = process.until(has_changed).await {
                break end;
            }
        };
        self.follow_end(pid, end).await
    }

    /// Decides whether another process follows the running one, which has ended by itself.
    async fn follow_end(&mut self, pid: u32, end: ProcessEnd) -> Outcome {
        if !end.is_success() {
            self.supervisor.node.output.note_crash(pid);
        }
        self.note_precedent().await;
        let fails_trial = self
            .running
            .as_ref()
            .is_some_and(|process| process.has_unproved_code && !process.has_passed);
        let life = self.running.take().map(|process| process.life);
        let status = match end {
            ProcessEnd::Exited(Ok(status)) if !self.options.always_restarts => {
                Some(shell_status(status))
            }
            _ => None,
        };
        let has_logged_in = life.as_ref().is_some_and(|life| life.has_logged_in);
        match status {
            // Many bots call `exit()` if they can't reach their database.
            Some(0) if !has_logged_in && (self.was_ready || self.supervisor.was_ready()) => {
                self.count_crash(format!("{end}, before its login"), life.as_ref());
            }
            Some(0) if fails_trial => {
                self.count_crash(format!("{end}, in its trial"), life.as_ref())
            }
            Some(0) if !self.supervisor.restarts_after_success() => {
                self.end = BotEnd::Exited;
                return Outcome::Exited;
            }
            Some(status @ (NOT_FOUND | NOT_RUNNABLE)) if !self.has_run => {
                let reason = "the bot's command can't be run".to_owned();
                self.end = BotEnd::NotRunnable { reason, status };
                return Outcome::Exited;
            }
            _ if end.is_success() => self.count_end(end.to_string(), true, life.as_ref()),
            _ => self.count_crash(end.to_string(), life.as_ref()),
        }
        Outcome::Crashed
    }

    fn count_crash(&mut self, status: String, life: Option<&ProcessLife>) {
        self.count_end(status, false, life);
    }

    fn count_end(&mut self, status: String, is_success: bool, life: Option<&ProcessLife>) {
        self.ends.count(life);
        self.has_run = true;
        if is_success {
            info!(%status, wait = ?self.ends.pause(), "the bot has ended, and starts again");
        } else {
            warn!(%status, wait = ?self.ends.pause(), "the bot has crashed, and will be started again");
            metrics::counter!("apolo_bot_crashes_total").increment(1);
        }
        self.state.send_replace(BotState::Crashed { status, in_a_row: self.ends.own });
    }

    pub(super) fn start_running(&mut self) -> io::Result<()> {
        let process = self.start_process()?;
        self.state.send_replace(BotState::Starting { pid: process.tree.process.id() });
        self.running = Some(process);
        Ok(())
    }

    pub(super) fn start_process(&mut self) -> io::Result<StartedProcess> {
        let Supervisor { launcher, node, rules, .. } = &self.supervisor;
        let shard = self.options.shard;
        let claims = ProcessClaims::from_now(node.clone(), shard);
        if self.has_unproved_code && self.running.is_none() {
            claims.start.begin_trial_alone();
        }
        let start = ProcessStart { id: claims.start.id, shard, node };
        let tree = ProcessTree::new(launcher.start(start)?, rules);
        self.newest = Some(tree.process.id());
        debug!(pid = tree.process.id(), "the bot has been started");
        let life = ProcessLife::new(rules.hangs, Instant::now());
        let bypass = BypassWatch {
            launcher: Arc::clone(launcher),
            logins: node.logins.clone(),
            process: tree.process.id(),
        };
        Ok(StartedProcess {
            tree,
            claims,
            life,
            bypass,
            was_ready: false,
            has_passed: false,
            has_exited: false,
            trials: 0,
            bar: None,
            has_unproved_code: self.has_unproved_code,
            started_at: Instant::now(),
            ready_after: None,
            silence: watch::Sender::default(),
        })
    }
}

impl Supervisor {
    /// A script that logs in, acts and exits never passes a trial, so it ends the run.
    fn restarts_after_success(&self) -> bool {
        self.rules.restarts_after_success.unwrap_or_else(|| self.good_starts.has_any())
    }

    fn note_ready(&self) {
        if let Some(command) = self.launcher.command() {
            self.node.note_ready(command);
        }
    }

    /// Whether the command has been ready at an earlier start of the node.
    fn was_ready(&self) -> bool {
        self.launcher.command().is_some_and(|command| self.node.was_ready(&command))
    }
}

/// Warns once if the bot does not connect.
async fn advise(Supervisor { launcher, node, .. }: Supervisor) {
    let cause = launcher.explain_silence().await;
    // A bot in another language may have connected by its own setting.
    if let Some(cause) = cause
        && node.claims().is_empty()
    {
        warn!("{cause}");
    }
}
