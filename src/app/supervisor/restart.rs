//! The task behind one copy of the bot: starts its process again after a crash, and stops it at the end.

use std::{future::pending, io, sync::Arc};

use futures_util::future::join_all;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    BotEnd, BotState, CopyOptions, CopyTrial, NOT_FOUND, NOT_RUNNABLE, ProcessStart, Signal,
    Supervisor,
    bypass::BypassWatch,
    deploy::{DeployError, DeployRequests, pass_trial},
    handle::DeployRequest,
    life::{EndsInARow, ProcessLife},
    process::{ProcessEnd, StartedProcess},
    readiness::ProcessClaims,
    shell_status,
    tree::ProcessTree,
};
use crate::app::node::{OwnBotLink, has_exited_with};
use apolo_base::log::{debug, info, warn};

/// The processes of one copy. They are fields, so that a stop finds them at any step of a deploy.
#[derive(Debug)]
pub(super) struct Supervision {
    pub(super) supervisor: Supervisor,
    pub(super) options: CopyOptions,
    pub(super) running: Option<StartedProcess>,
    /// During a deploy, the new process on trial, and then the one that has to end.
    pub(super) other: Option<StartedProcess>,
    /// The id of the last process that was started.
    pub(super) newest: Option<u32>,
    /// The last port that a deploy's new process could not share with the old one.
    pub(super) taken_port: Option<u16>,
    pub(super) ends: EndsInARow,
    /// Whether the command has ever run. After that, a missing file may be part of an update.
    pub(super) has_run: bool,
    /// Whether the command has been ready since the node has started.
    was_ready: bool,
    pub(super) state: watch::Sender<BotState>,
    pauses: watch::Receiver<bool>,
    end: BotEnd,
}

impl Supervision {
    /// Starts the first process, and returns the work of the task.
    pub(super) fn start(
        supervisor: Supervisor,
        options: CopyOptions,
        state: watch::Sender<BotState>,
        requests: mpsc::Receiver<DeployRequest>,
        pauses: watch::Receiver<bool>,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + Send {
        let mut this = Self {
            supervisor,
            options,
            running: None,
            other: None,
            taken_port: None,
            newest: None,
            ends: EndsInARow::default(),
            has_run: false,
            was_ready: false,
            state,
            pauses,
            end: BotEnd::Stopped,
        };
        match this.start_unless_stopped() {
            Ok(()) => {}
            Err(error) if this.options.always_restarts => this.count_crash(error.to_string(), None),
            Err(error) => {
                let reason = format!("can't start the bot: {error}");
                this.end = BotEnd::NotRunnable { reason, status: 1 };
                this.state.send_replace(BotState::Ended(this.end.clone()));
                stop.cancel();
            }
        }
        async move { this.run(requests, &stop).await }
    }

    async fn run(&mut self, requests: mpsc::Receiver<DeployRequest>, stop: &CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => self.stop().await,
            end = self.follow_operator(DeployRequests::new(requests)) => self.end = end,
        }
    }

    /// Keeps the bot running, except between `apolo stop` and `apolo start`.
    async fn follow_operator(&mut self, mut requests: DeployRequests) -> BotEnd {
        let supervisor = self.supervisor.clone();
        let until_stopped = async |is_stopped| match &supervisor.node {
            Some(node) => node.until_stopped(is_stopped).await,
            None => pending().await,
        };
        loop {
            tokio::select! {
                biased;
                () = until_stopped(true) => {}
                end = self.keep_running(&mut requests) => return end,
                () = advise(supervisor.clone()) => {}
            }
            self.stop().await;
            (self.running, self.other, self.ends) = (None, None, EndsInARow::default());
            info!("the bot is stopped until `apolo start`");
            self.state.send_replace(BotState::Stopped);
            until_stopped(false).await;
            if let Err(error) = self.start_unless_stopped() {
                self.count_crash(error.to_string(), None);
            }
        }
    }

    fn start_unless_stopped(&mut self) -> io::Result<()> {
        if self.supervisor.node.as_ref().is_some_and(OwnBotLink::is_stopped) {
            self.state.send_replace(BotState::Stopped);
            return Ok(());
        }
        self.start_running().map(drop)
    }

    async fn keep_running(&mut self, requests: &mut DeployRequests) -> BotEnd {
        let mut pauses = self.pauses.clone();
        if self.options.trial == Some(CopyTrial::Release)
            && let Err(reason) = Box::pin(self.try_release(requests)).await
        {
            return BotEnd::FailedTrial(reason.to_string());
        }
        loop {
            tokio::select! {
                biased;
                Ok(()) = pauses.changed() => self.pause().await,
                end = self.follow_process() => if let Some(end) = end { return end },
                request = requests.take() => drop(request.send(Box::pin(self.deploy(requests)).await)),
            }
        }
    }

    async fn pause(&mut self) {
        if *self.pauses.borrow() {
            self.running.iter_mut().for_each(|it| it.tree.process.signal(Signal::STOP));
            drop(self.pauses.wait_for(|is_paused| !is_paused).await);
            self.running.iter_mut().for_each(|it| it.tree.process.signal(Signal::CONT));
        }
    }

    /// Waits for the end of the running process, or else starts one after a pause. It may be cancelled.
    async fn follow_process(&mut self) -> Option<BotEnd> {
        if self.options.trial == Some(CopyTrial::Move)
            && let Err(reason) = Box::pin(self.try_move()).await
        {
            return Some(BotEnd::FailedTrial(reason.to_string()));
        }
        let Some(process) = &mut self.running else {
            sleep(self.ends.pause()).await;
            if let Err(error) = self.start_running() {
                self.count_crash(error.to_string(), None);
            }
            return None;
        };
        let pid = process.tree.process.id();
        let end = loop {
            let (is_ready, has_passed) = (process.claims.is_ready(), process.has_passed);
            if is_ready && !self.was_ready {
                (self.was_ready, self.has_run) = (true, true);
                self.supervisor.note_ready();
            }
            if let Some(node) = self.supervisor.node.as_ref().filter(|_| is_ready) {
                node.output.note_ready(pid, has_passed);
            }
            let has_logged_in = process.life.has_logged_in;
            let has_changed = |it: &ProcessClaims| {
                it.is_ready() != is_ready || !has_logged_in && !it.signs().lacks_all_connections
            };
            let state = if is_ready {
                BotState::Ready { pid, has_passed }
            } else {
                BotState::Starting { pid }
            };
            self.state.send_replace(state);
            if is_ready && !has_passed {
                if let Err(DeployError::EndedOnTrial(end)) = pass_trial(process).await {
                    break end;
                }
            } else if let Err(end) = process.until(has_changed).await {
                break end;
            }
        };
        let life = self.running.take().map(|it| it.life);
        let status = match end {
            ProcessEnd::Exited(Ok(status)) if !self.options.always_restarts => {
                Some(shell_status(status))
            }
            _ => None,
        };
        let has_logged_in = life.as_ref().is_some_and(|it| it.has_logged_in);
        match status {
            // Many bots call `exit()` if they can't reach their database.
            Some(0) if !has_logged_in && (self.was_ready || self.supervisor.was_ready()) => {
                self.count_crash(format!("{end}, before its login"), life.as_ref());
            }
            Some(0) if !self.supervisor.rules.restarts_after_success => {
                return Some(BotEnd::Exited);
            }
            Some(status @ (NOT_FOUND | NOT_RUNNABLE)) if !self.has_run => {
                let reason = "the bot's command can't be run".to_owned();
                return Some(BotEnd::NotRunnable { reason, status });
            }
            _ => self.count_crash(end.to_string(), life.as_ref()),
        }
        None
    }

    fn count_crash(&mut self, status: String, life: Option<&ProcessLife>) {
        self.ends.count(life);
        self.has_run = true;
        if has_exited_with(&status, 0) {
            info!(%status, wait = ?self.ends.pause(), "the bot has ended, and starts again");
        } else {
            warn!(%status, wait = ?self.ends.pause(), "the bot has crashed, and will be started again");
        }
        metrics::counter!("apolo_bot_crashes_total").increment(1);
        self.state.send_replace(BotState::Crashed { status, in_a_row: self.ends.own });
    }

    pub(super) fn start_running(&mut self) -> io::Result<&mut StartedProcess> {
        let process = self.start_process(&[])?;
        self.state.send_replace(BotState::Starting { pid: process.tree.process.id() });
        Ok(self.running.insert(process))
    }

    pub(super) fn start_process(&mut self, reserved: &[u16]) -> io::Result<StartedProcess> {
        let (Supervisor { launcher, node, rules, .. }, shard) =
            (&self.supervisor, self.options.shard);
        let claims = ProcessClaims::from_now(node.clone(), shard);
        let beside = self.running.as_ref().map(|it| it.tree.process.id());
        let start =
            ProcessStart { id: claims.start.id, shard, beside, reserved, node: node.as_ref() };
        let tree = ProcessTree::new(launcher.start(start)?, rules.stop_signal);
        self.newest = Some(tree.process.id());
        debug!(pid = tree.process.id(), "the bot has been started");
        let life = ProcessLife::new(rules.hangs, Instant::now());
        let bypass = BypassWatch {
            launcher: Arc::clone(launcher),
            logins: node.as_ref().map(|it| it.logins.clone()),
            process: tree.process.id(),
        };
        Ok(StartedProcess { tree, claims, life, bypass, has_passed: false, bar: None })
    }

    async fn stop(&mut self) {
        if *self.pauses.borrow() {
            // It can finish no events.
            if let Some(paused) = &mut self.running {
                paused.bar = paused.claims.bar();
                paused.tree.kill().await;
            }
            return;
        }
        let received = self.supervisor.signals.ending.get().copied();
        if let Some(node) = self.supervisor.node.as_ref().filter(|_| received.is_some()) {
            node.prepare_stop().await;
        }
        self.stop_all(received.unwrap_or(Signal::TERM)).await;
    }

    /// Stops the running process and, during a deploy, the other one. Either may have displaced the other.
    pub(super) async fn stop_all(&mut self, signal: Signal) {
        let is_deploying = self.other.is_some();
        let stop = async |process: &mut StartedProcess| {
            let _held = if is_deploying { process.finish_lent_events().await } else { None };
            process.stop(signal).await;
        };
        join_all(self.running.iter_mut().chain(&mut self.other).map(stop)).await;
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        (self.running, self.other) = (None, None);
        self.state.send_replace(BotState::Ended(self.end.clone()));
    }
}

impl Supervisor {
    fn note_ready(&self) {
        if let Some((node, command)) = self.node.as_ref().zip(self.launcher.command()) {
            node.note_ready(command);
        }
    }

    /// Whether the command has been ready at an earlier start of the node.
    fn was_ready(&self) -> bool {
        let known = self.node.as_ref().zip(self.launcher.command());
        known.is_some_and(|(node, command)| node.was_ready(&command))
    }
}

/// Warns once if the bot does not connect. Never returns.
async fn advise(Supervisor { launcher, node, .. }: Supervisor) {
    let cause = launcher.explain_silence().await;
    // A bot in another language may have connected by its own setting.
    if let Some(cause) = cause.filter(|_| node.is_none_or(|it| it.claims().is_empty())) {
        warn!("{cause}");
    }
    pending().await
}
