//! Watches one process of the bot, and ends it if it hangs.

use std::{fmt, io, process::ExitStatus, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    Signal,
    bypass::BypassWatch,
    life::{LOOK_EVERY, ProcessLife},
    readiness::ProcessClaims,
    shell_status,
    tree::ProcessTree,
};
use crate::app::node::{ClaimBar, StoppedEvents};
use apolo_base::log::warn;

/// How long a process that another one has displaced may finish its handlers. Its timers run meanwhile, so this is short.
pub(super) const FINISHES_FOR: Duration = Duration::from_secs(2);

/// The status that a shell reports after SIGKILL.
const KILLED: u8 = 137;

/// A process of the bot.
#[derive(Debug)]
pub(super) struct StartedProcess {
    pub(super) tree: ProcessTree,
    pub(super) claims: ProcessClaims,
    pub(super) life: ProcessLife,
    pub(super) bypass: BypassWatch,
    /// Whether it has been ready as the copy's running process.
    pub(super) was_ready: bool,
    pub(super) has_passed: bool,
    /// Whether it has ended without being asked to.
    pub(super) has_exited: bool,
    /// How often its trial has begun.
    pub(super) trials: usize,
    /// Set once the process is told to end.
    pub(super) bar: Option<Arc<ClaimBar>>,
    /// Whether its code is being deployed or started, or has failed in that.
    pub(super) has_unproved_code: bool,
    pub(super) started_at: Instant,
    /// How long it has taken to get ready.
    pub(super) ready_after: Option<Duration>,
    /// For how long it has answered nothing.
    pub(super) silence: watch::Sender<Duration>,
}

/// How a process has ended without being asked to.
#[derive(Debug)]
pub(crate) enum ProcessEnd {
    Exited(io::Result<ExitStatus>),
    Hung,
}

impl StartedProcess {
    /// Waits until the condition holds, or the process has ended. It may be cancelled.
    pub(super) async fn until(
        &mut self,
        holds: impl Fn(&ProcessClaims) -> bool,
    ) -> Result<(), ProcessEnd> {
        while !self.life.is_hung() {
            let status = tokio::select! {
                biased;
                status = self.tree.process.wait() => Some(status),
                () = self.claims.until(&holds) => {
                    self.life.note_connection(self.claims.observation(), Instant::now());
                    return Ok(());
                }
                () = sleep(LOOK_EVERY) => None,
            };
            if matches!(status, Some(Ok(status)) if shell_status(status) == KILLED) {
                self.claims.note_kill();
            }
            let silent_for = self.life.observe(self.claims.observation(), Instant::now());
            self.silence.send_replace(self.life.silent_for());
            if let Some(status) = status {
                self.has_exited = true;
                return Err(ProcessEnd::Exited(status));
            }
            if let Some(silent_for) = silent_for {
                let outcome = if self.life.is_hung() {
                    "so it is ended"
                } else {
                    "or a debugger has stopped it; with --hang-timeout, apolo restarts it"
                };
                let is_connected = !self.claims.observation().lacks_connection;
                warn!(?silent_for, is_connected, "the bot hangs, {outcome}");
            }
        }
        self.end(Signal::TERM).await;
        Err(ProcessEnd::Hung)
    }

    /// Whether it has ever identified at the node.
    pub(super) fn has_connected(&self) -> bool {
        self.life.has_logged_in || self.claims.watch_login()()
    }

    /// Waits until it has connected to Discord's gateway instead of the node's.
    pub(super) fn until_bypass(&self) -> impl Future<Output = ()> + use<> {
        Box::pin(self.bypass.clone().until_found(self.claims.watch_login()))
    }

    /// Gives it no further claim.
    pub(super) fn bar_claims(&mut self) {
        self.bar = Some(self.claims.bar());
    }

    /// If another process has displaced this one, waits until it has finished the events that it was lent. They count as
    /// handled already. It gets no more.
    pub(super) async fn finish_lent_events(&mut self) -> Option<StoppedEvents> {
        let stopped = self.claims.stop_lent_events();
        self.bar_claims();
        if stopped.is_some() {
            sleep(FINISHES_FOR).await;
        }
        stopped
    }

    /// Ends a process that has no events to finish, or can't finish them.
    pub(super) async fn end(&mut self, signal: Signal) {
        self.bar_claims();
        // One of its jobs may be the cause of a crash or a hang.
        if !self.has_exited && !self.life.is_hung() {
            self.claims.expect_end(self.started_at, self.tree.stop_timeout);
        }
        // A blocked process can't end its own children.
        let silent_since = self.claims.observation().unanswered_since;
        if self.life.is_hung() || silent_since.is_some_and(|since| since.elapsed() >= FINISHES_FOR)
        {
            self.tree.signal_detached(signal);
        }
        if self.life.is_hung() && silent_since.is_some() {
            self.tree.ignore_handlers(signal);
        }
        let is_late = self.tree.stop(signal).await;
        // More time would not have helped a hung process, and code that has failed its trial says nothing about the bot.
        if !self.life.is_hung() && !self.has_unproved_code {
            self.claims.show_late_end(is_late);
        }
    }
}

impl ProcessEnd {
    pub(super) fn is_success(&self) -> bool {
        matches!(self, Self::Exited(Ok(status)) if status.success())
    }

    /// What to add if this end has failed a deploy.
    pub(super) const fn advice(&self) -> &'static str {
        match self {
            Self::Exited(_) => "",
            Self::Hung => "; if it only blocks for a while, allow more time with --hang-timeout",
        }
    }
}

impl fmt::Display for ProcessEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(Ok(status)) => write!(f, "{status}"),
            Self::Exited(Err(error)) => write!(f, "{error}"),
            Self::Hung => f.write_str("it hung"),
        }
    }
}
