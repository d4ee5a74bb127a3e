//! Ends a process of the bot, with the processes that it has started.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{BotRules, LaunchedProcess, Signal, StopSignal};
use apolo_base::log::warn;

/// How long a signal may take once the bot has used up its time: the first for the rest of its group or for a detached
/// child, or SIGTERM after another one. A shell's background jobs ignore SIGINT.
const TERMINATES_WITHIN: Duration = Duration::from_secs(2);

/// How long the bot may take at its second signal. pm2 allows 1.6 s for its SIGINT.
const OTHER_SIGNAL_ENDS_WITHIN: Duration = Duration::from_secs(3);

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
    pub(super) stop_timeout: Duration,
    /// Set once the bot has been asked to end.
    ends_by: Option<Instant>,
    /// Set once it has got its second signal.
    other_signal_ends_by: Option<Instant>,
    is_group_signalled: bool,
    is_frozen: bool,
}

impl ProcessTree {
    pub(super) const fn new(process: Box<dyn LaunchedProcess>, rules: &BotRules) -> Self {
        Self {
            process,
            stop_signal: rules.stop_signal,
            stop_timeout: rules.stop_timeout,
            ends_by: None,
            other_signal_ends_by: None,
            is_group_signalled: false,
            is_frozen: false,
        }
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

    /// Asks them to end, and waits for that. Returns whether any has outlasted `--stop-timeout`. Cancel safe.
    pub(super) async fn stop(&mut self, usual: Signal) -> bool {
        // 1. Signal the bot. Many programs take a second signal as the wish to end at once.
        if self.ends_by.is_none() {
            let signal = self.stop_signal.map_or(StopSignal::Usual(usual), StopSignal::Fixed);
            self.process.signal_bot(signal);
        }
        let mut ends_by = *self.ends_by.get_or_insert_with(|| Instant::now() + self.stop_timeout);
        // A frozen process handles no signal.
        self.thaw();
        let signal = self.stop_signal.unwrap_or(usual);
        let is_bot_late = timeout_at(ends_by, self.process.bot_ended()).await.is_err();
        if is_bot_late {
            self.try_other_signal().await;
            // Only their parent leads to them.
            self.process.signal_detached(signal);
            self.process.signal_bot(StopSignal::Fixed(Signal::KILL));
        }

        // 2. Signal the rest of the group. Without the scripts, that includes the bot.
        if !std::mem::replace(&mut self.is_group_signalled, true) {
            self.process.signal(signal);
        }
        ends_by = ends_by.max(Instant::now() + TERMINATES_WITHIN.min(self.stop_timeout));
        let is_rest_late = timeout_at(ends_by, self.all_ended()).await.is_err();

        // 3. End those that have not followed.
        if is_bot_late || is_rest_late {
            warn!(
                stop_timeout = ?self.stop_timeout,
                "the bot has not ended in time after its signal, and is ended by force; if it needs longer to save, raise --stop-timeout"
            );
            metrics::counter!("apolo_bot_stop_timeouts_total").increment(1);
        }
        if is_rest_late {
            let has_detached = self.process.signal_detached(signal);
            if signal != Signal::TERM {
                self.process.signal(Signal::TERM);
            }
            if has_detached || signal != Signal::TERM {
                let _ = timeout(TERMINATES_WITHIN, self.all_ended()).await;
            }
            self.kill_all().await;
        }
        is_bot_late || is_rest_late
    }

    /// Kills processes that are paused, or must not clean up. Their detached children get time to end.
    pub(super) async fn kill(&mut self) {
        if self.signal_detached(Signal::TERM) {
            sleep(TERMINATES_WITHIN).await;
        }
        self.kill_all().await;
    }

    /// Asks the detached children to end, for a process that can't. Returns whether there are any.
    pub(super) fn signal_detached(&mut self, usual: Signal) -> bool {
        self.process.signal_detached(self.stop_signal.unwrap_or(usual))
    }

    /// For a process that is blocked for good. Python would wait for its event loop to handle SIGINT.
    pub(super) fn ignore_handlers(&mut self, usual: Signal) {
        self.stop_signal.get_or_insert(usual);
    }

    /// Gives the bot's handlers of the other signal a turn, since those may be the ones that save. Cancel safe.
    async fn try_other_signal(&mut self) {
        if self.stop_signal.is_none()
            && self.other_signal_ends_by.is_none()
            && self.process.send_other_signal()
        {
            warn!(
                "the bot has not ended at its signal, so it gets the other of SIGTERM and SIGINT; if it saves only at that one, set --stop-signal"
            );
            self.other_signal_ends_by = Some(Instant::now() + OTHER_SIGNAL_ENDS_WITHIN);
        }
        if let Some(deadline) = self.other_signal_ends_by {
            let _ = timeout_at(deadline, self.process.bot_ended()).await;
        }
    }

    async fn kill_all(&mut self) {
        self.process.signal_detached(Signal::KILL);
        self.process.signal(Signal::KILL);
        let _ = timeout(DIES_WITHIN, self.all_ended()).await;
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
