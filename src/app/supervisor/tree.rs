//! Ends a process of the bot, with the processes that it has started.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{LaunchedProcess, Signal};
use apolo_base::log::warn;

/// How long a process may take to end after its signal, as in Docker.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// How long a last signal may take: SIGTERM after another one, or the first for a detached child. A shell's background
/// jobs ignore SIGINT.
const TERMINATES_WITHIN: Duration = Duration::from_secs(2);

/// How long a killed process may take to release its ports and locks.
const DIES_WITHIN: Duration = Duration::from_secs(1);

/// How often to check whether its child processes have ended too.
const ENDED_EVERY: Duration = Duration::from_millis(50);

/// The processes. Dropping this kills them all.
#[derive(Debug)]
pub(super) struct ProcessTree {
    pub(super) process: Box<dyn LaunchedProcess>,
    /// Replaces each signal that asks them to end.
    stop_signal: Option<Signal>,
    is_signalled: bool,
    is_frozen: bool,
}

impl ProcessTree {
    pub(super) const fn new(
        process: Box<dyn LaunchedProcess>,
        stop_signal: Option<Signal>,
    ) -> Self {
        Self { process, stop_signal, is_signalled: false, is_frozen: false }
    }

    pub(super) fn freeze(&mut self) {
        self.is_frozen = true;
        self.process.signal(Signal::STOP);
    }

    pub(super) fn thaw(&mut self) {
        if std::mem::take(&mut self.is_frozen) {
            self.process.signal(Signal::CONT);
        }
    }

    pub(super) async fn stop(&mut self, signal: Signal) {
        let signal = self.chosen(signal);
        // Many programs take a second signal as the wish to end at once.
        if !std::mem::replace(&mut self.is_signalled, true) || signal == Signal::KILL {
            self.process.signal(signal);
        }
        // A process that is frozen handles no signal.
        if signal != Signal::KILL {
            self.thaw();
        }
        let mut ended = timeout(ENDS_WITHIN, self.all_ended()).await;
        if ended.is_err() {
            let has_detached = self.process.signal_detached(signal);
            if signal != Signal::TERM {
                self.process.signal(Signal::TERM);
            }
            if has_detached || signal != Signal::TERM {
                ended = timeout(TERMINATES_WITHIN, self.all_ended()).await;
            }
        }
        if ended.is_err() {
            let seconds = ENDS_WITHIN.as_secs();
            warn!("the bot is still running {seconds} s after its signal to end, and is killed");
            self.process.signal_detached(Signal::KILL);
            self.process.signal(Signal::KILL);
            let _ = timeout(DIES_WITHIN, self.all_ended()).await;
        }
    }

    /// Kills processes that are paused, or must not clean up. Their detached children get time to end.
    pub(super) async fn kill(&mut self) {
        if self.signal_detached(Signal::TERM) {
            sleep(TERMINATES_WITHIN).await;
        }
        self.stop(Signal::KILL).await;
    }

    /// Asks the detached children to end, for a process that can't. Returns whether there are any.
    pub(super) fn signal_detached(&mut self, signal: Signal) -> bool {
        let signal = self.chosen(signal);
        self.process.signal_detached(signal)
    }

    fn chosen(&self, usual: Signal) -> Signal {
        match self.stop_signal {
            Some(signal) if usual != Signal::KILL => signal,
            _ => usual,
        }
    }

    async fn all_ended(&mut self) {
        let _ = self.process.wait().await;
        // A wrapper, such as `npm start`, ends before the bot that it has started.
        while self.process.has_survivors() {
            sleep(ENDED_EVERY).await;
        }
    }
}

impl Drop for ProcessTree {
    /// Shards that outlive their sharding manager would run beside those of the next one.
    fn drop(&mut self) {
        self.process.signal(Signal::KILL);
    }
}
