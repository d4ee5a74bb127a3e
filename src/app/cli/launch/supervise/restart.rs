//! The task behind one copy of the bot: starts its process again after a crash, and stops it at the end.

use std::{future::pending, io};

use futures_util::future::join_all;
use rustix::process::Signal;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    BotEnd, BotState, CopyOptions, Supervisor,
    deploy::DeployRequests,
    handle::DeployRequest,
    life::{EndsInARow, ProcessLife},
    output::OutputCapture,
    process::{ProcessEnd, StartedProcess},
    readiness::ProcessClaims,
    tree::ProcessTree,
};
use crate::app::cli::launch::{
    exec::{NOT_FOUND, NOT_RUNNABLE},
    shell_status, silence,
};
use crate::app::node::OwnBotLink;
use crate::base::config::{BOT_URL_VARIABLE, Environment};
use crate::base::log::{debug, warn};

/// The processes of one copy. They are fields, so that a stop finds them at any step of a deploy.
#[derive(Debug)]
pub(super) struct Supervision {
    pub(super) supervisor: Supervisor,
    options: CopyOptions,
    pub(super) running: Option<StartedProcess>,
    /// During a deploy, the new process on trial, and then the one that has to end.
    pub(super) other: Option<StartedProcess>,
    pub(super) ends: EndsInARow,
    /// Whether the command has ever run. After that, a missing file may be part of an update.
    pub(super) has_run: bool,
    pub(super) state: watch::Sender<BotState>,
    end: BotEnd,
}

impl Supervision {
    /// Starts the first process, and returns the work of the task.
    pub(super) fn start(
        supervisor: Supervisor,
        options: CopyOptions,
        state: watch::Sender<BotState>,
        requests: mpsc::Receiver<DeployRequest>,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + Send {
        let mut this = Self {
            supervisor,
            options,
            running: None,
            other: None,
            ends: EndsInARow::default(),
            has_run: false,
            state,
            end: BotEnd::Stopped,
        };
        match this.start_running().map(drop) {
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
        let advice = advise(self.supervisor.clone());
        tokio::select! {
            biased;
            () = stop.cancelled() => self.stop().await,
            end = self.keep_running(requests) => self.end = end,
            () = advice => {}
        }
    }

    async fn keep_running(&mut self, requests: mpsc::Receiver<DeployRequest>) -> BotEnd {
        let mut requests = DeployRequests::new(requests);
        loop {
            tokio::select! {
                biased;
                end = self.follow_process() => if let Some(end) = end { return end },
                request = requests.take() => drop(request.send(Box::pin(self.deploy(&mut requests)).await)),
            }
        }
    }

    /// Waits for the end of the running process, or else starts one after a pause. It may be cancelled.
    async fn follow_process(&mut self) -> Option<BotEnd> {
        let Some(process) = &mut self.running else {
            sleep(self.ends.pause()).await;
            if let Err(error) = self.start_running() {
                self.count_crash(error.to_string(), None);
            }
            return None;
        };
        let pid = process.tree.id();
        let end = loop {
            let is_ready = process.claims.is_ready();
            let state = if is_ready { BotState::Ready { pid } } else { BotState::Starting { pid } };
            self.state.send_replace(state);
            if let Err(end) = process.until(|it| it.is_ready() != is_ready).await {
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
        match status {
            Some(0) => return Some(BotEnd::Exited),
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
        warn!(%status, wait = ?self.ends.pause(), "the bot has crashed, and will be started again");
        metrics::counter!("apolo_bot_crashes_total").increment(1);
        self.state.send_replace(BotState::Crashed { status, in_a_row: self.ends.own });
    }

    pub(super) fn start_running(&mut self) -> io::Result<&mut StartedProcess> {
        let process = self.start_process()?;
        self.state.send_replace(BotState::Starting { pid: process.tree.id() });
        Ok(self.running.insert(process))
    }

    pub(super) fn start_process(&self) -> io::Result<StartedProcess> {
        let Supervisor { command, node, signals, .. } = &self.supervisor;
        let claims = ProcessClaims::from_now(node.clone(), self.options.shard);
        let mut process = command.process_with(&["--own-session"]);
        if Environment::of_process().raw(BOT_URL_VARIABLE).is_none() {
            let url = node.as_ref().and_then(OwnBotLink::websocket_url);
            process.envs(url.map(|url| (BOT_URL_VARIABLE, url)));
        }
        process.envs(self.options.variables.iter().cloned());
        let reports = self.supervisor.reports.add().ok();
        process.envs(reports.as_ref().map(|it| ("APOLO_PROCESS_REPORTS", it.path())));
        let reads_input = self.options.shard.is_none_or(|shard| shard.index == 0);
        let capture = node.as_ref().and_then(|node| {
            let unkept =
                |error: &io::Error| warn!(%error, "`apolo logs` will lack this process's output");
            Some((OutputCapture::of(&mut process).inspect_err(unkept).ok()?, &node.output))
        });
        let tree = ProcessTree::start(process, reads_input, signals.clone())?;
        if let Some((capture, output)) = capture {
            capture.start(output, tree.id(), self.options.shard.map(|it| it.index))?;
        }
        debug!(pid = tree.id(), "the bot has been started");
        let life = ProcessLife::new(self.supervisor.hang_rule, Instant::now());
        Ok(StartedProcess { tree, claims, life, reports, bar: None })
    }

    async fn stop(&mut self) {
        let received = self.supervisor.signals.ending();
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

/// Warns once if the bot does not connect. Never returns.
async fn advise(Supervisor { command, node, .. }: Supervisor) {
    let cause = silence::explain(&command).await;
    // A bot in another language may have connected by its own setting.
    if let Some(cause) = cause.filter(|_| node.is_none_or(|it| it.claims().is_empty())) {
        warn!("{cause}");
    }
    pending().await
}
