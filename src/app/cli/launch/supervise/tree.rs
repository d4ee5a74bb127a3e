//! A process of the bot, with the processes that it starts.
//!
//! They have a session of their own. So a terminal's signals reach only apolo, which decides when the bot ends. A mere
//! process group would be stopped when it reads from the terminal.

use std::{
    io,
    process::{ExitStatus, Stdio},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::process::{Child, Command};

use super::{
    TerminalUse, is_in_background,
    output::PassedOutput,
    recipients::{Recipients, groups_of_bot},
    reports::ProcessReports,
    signals::bot_groups,
};
use crate::app::cli::tether::GroupTether;
use crate::app::supervisor::{LaunchedProcess, ReportReader, StopSignal};
use apolo_base::system::processes::{ProcessEntry, family};

/// The processes. The end of apolo kills them all.
#[derive(Debug)]
pub(super) struct ProcessGroup {
    child: Child,
    group: Pid,
    /// Set once they have been asked to end.
    recipients: Option<Recipients>,
    /// The descendants in other groups that have been asked to end.
    detached: Vec<ProcessEntry>,
    /// `None` if their folder could not be created. The bot works without it.
    reports: Option<Arc<ProcessReports>>,
    terminal: Option<TerminalUse>,
    pub(super) output: PassedOutput,
    _tether: GroupTether,
}

impl ProcessGroup {
    /// Starts a command that begins a session.
    pub(super) fn start(
        mut command: Command,
        reads_input: bool,
        terminal: Option<TerminalUse>,
        reports: Option<Arc<ProcessReports>>,
    ) -> io::Result<Self> {
        // A job in the background must not take what is typed for the shell.
        if !reads_input || is_in_background(io::stdin()) {
            command.stdin(Stdio::null());
        }
        let child = command.spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let group = group.expect("a process that was not waited for has an id");
        bot_groups().push(group);
        Ok(Self {
            child,
            group,
            recipients: None,
            detached: Vec::new(),
            reports,
            terminal,
            output: PassedOutput::default(),
            _tether: GroupTether::of_session(group),
        })
    }
}

impl LaunchedProcess for ProcessGroup {
    fn id(&self) -> u32 {
        self.group.as_raw_pid().unsigned_abs()
    }

    fn wait(&mut self) -> BoxFuture<'_, io::Result<ExitStatus>> {
        Box::pin(async {
            let status = self.child.wait().await;
            // So the line about its end follows its last lines.
            self.output.catch_up().await;
            status
        })
    }

    fn has_survivors(&self) -> bool {
        test_kill_process_group(self.group).is_ok() || self.detached.iter().any(ProcessEntry::runs)
    }

    fn reports(&self) -> Option<ReportReader> {
        let reports = self.reports.clone()?;
        Some(Arc::new(move || reports.read()))
    }

    fn signal_detached(&mut self, signal: Signal) -> bool {
        let mut found = family(self.id());
        found.retain(|process| {
            process.group != self.id() && !self.detached.iter().any(|old| old.is_same(process))
        });
        found.iter().for_each(|process| process.signal(signal));
        let has_any = !found.is_empty();
        self.detached.extend(found);
        has_any
    }

    fn signal_bot(&mut self, signal: StopSignal) {
        if self.recipients.is_none()
            && self.child.id().is_some()
            && bot_groups().last() != Some(&self.group)
        {
            self.terminal.iter_mut().for_each(TerminalUse::keep_present_modes);
        }
        let session = self.id();
        let Some(reports) = &self.reports else { return };
        let recipients = self.recipients.get_or_insert_with(|| Recipients::find(session, reports));
        recipients.signal(signal, reports);
    }

    fn send_other_signal(&mut self) -> bool {
        let (Some(recipients), Some(reports)) = (&mut self.recipients, &self.reports) else {
            return false;
        };
        recipients.send_other_signal(reports)
    }

    fn bot_ended(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let (Some(recipients), Some(reports)) = (&mut self.recipients, &self.reports) {
                recipients.ended(reports).await;
            }
        })
    }

    fn signal(&mut self, signal: Signal) {
        if signal == Signal::KILL {
            self.detached.iter().for_each(|process| process.signal(signal));
        }
        // A task runner can't pass these on to the groups that it has made.
        if matches!(signal, Signal::KILL | Signal::STOP | Signal::CONT)
            && let Some(reports) = &self.reports
        {
            let groups = groups_of_bot(&family(self.id()), reports).into_iter();
            for group in groups.filter_map(|group| Pid::from_raw(group.cast_signed())) {
                let _ = kill_process_group(group, signal);
            }
        }
        // A very young process has not begun its session yet.
        if kill_process_group(self.group, signal).is_err() && self.child.id().is_some() {
            let _ = kill_process(self.group, signal);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        bot_groups().retain(|group| *group != self.group);
    }
}
