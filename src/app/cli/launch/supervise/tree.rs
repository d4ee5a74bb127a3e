//! A process of the bot, with the processes that it starts.
//!
//! They have a session of their own. So a terminal's signals reach only apolo, which decides when the bot ends. A mere
//! process group would be stopped when it reads from the terminal.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::{
    process::{Pid, Signal, getpgrp, kill_process, kill_process_group, test_kill_process_group},
    termios::tcgetpgrp,
};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use super::BotSignals;
use crate::app::cli::tether::GroupTether;
use crate::base::log::warn;

/// How long a process may take to end after its signal, as in Docker.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// How long it may then take after SIGTERM, if its signal was another one. A shell's background jobs ignore SIGINT.
const TERMINATES_WITHIN: Duration = Duration::from_secs(2);

/// How long a killed process may take to release its ports and locks.
const DIES_WITHIN: Duration = Duration::from_secs(1);

/// How often to check whether its child processes have ended too.
const ENDED_EVERY: Duration = Duration::from_millis(50);

/// The processes. Dropping this kills them all, and so does the end of apolo.
#[derive(Debug)]
pub(super) struct ProcessTree {
    child: Child,
    group: Pid,
    is_signalled: bool,
    signals: BotSignals,
    _tether: GroupTether,
}

impl ProcessTree {
    /// Starts a command that begins a session.
    pub(super) fn start(
        mut command: Command,
        reads_input: bool,
        signals: BotSignals,
    ) -> io::Result<Self> {
        // A job in the background must not take what is typed for the shell.
        if !reads_input || tcgetpgrp(io::stdin()).is_ok_and(|front| front != getpgrp()) {
            command.stdin(Stdio::null());
        }
        let child = command.spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let group = group.expect("a process that was not waited for has an id");
        signals.groups().push(group);
        Ok(Self { child, group, is_signalled: false, signals, _tether: GroupTether::of(group) })
    }

    pub(super) const fn id(&self) -> u32 {
        self.group.as_raw_pid().unsigned_abs()
    }

    /// Waits for the end of the first process.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    pub(super) async fn stop(&mut self, signal: Signal) {
        // Many programs take a second signal as the wish to end at once.
        if !std::mem::replace(&mut self.is_signalled, true) {
            self.send(signal);
        }
        let mut ended = timeout(ENDS_WITHIN, self.all_ended()).await;
        if ended.is_err() && signal != Signal::TERM {
            self.send(Signal::TERM);
            ended = timeout(TERMINATES_WITHIN, self.all_ended()).await;
        }
        if ended.is_err() {
            let seconds = ENDS_WITHIN.as_secs();
            warn!("the bot is still running {seconds} s after its signal to end, and is killed");
            self.send(Signal::KILL);
            let _ = timeout(DIES_WITHIN, self.all_ended()).await;
        }
    }

    async fn all_ended(&mut self) {
        let _ = self.child.wait().await;
        // A wrapper, such as `npm start`, ends before the bot that it has started.
        while test_kill_process_group(self.group).is_ok() {
            sleep(ENDED_EVERY).await;
        }
    }

    fn send(&self, signal: Signal) {
        // A very young process has not begun its session yet.
        if kill_process_group(self.group, signal).is_err() && self.child.id().is_some() {
            let _ = kill_process(self.group, signal);
        }
    }
}

impl Drop for ProcessTree {
    /// Shards that outlive their sharding manager would run beside those of the next one.
    fn drop(&mut self) {
        self.signals.groups().retain(|group| *group != self.group);
        self.send(Signal::KILL);
    }
}
