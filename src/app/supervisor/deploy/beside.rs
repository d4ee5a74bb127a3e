//! The actions of a deploy whose new process runs beside the old one.

use std::{
    future::pending, io, mem, os::unix::process::ExitStatusExt as _, process::ExitStatus,
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::{
    Deploy, DeployError,
    conflict::{Conflict, REPORTS_EVERY, Reports, new_code_error},
    old_goes_on,
    trial::reach,
};
use crate::app::node::KILLED_IN_DEPLOY;
use crate::app::supervisor::{
    ProcessReport, Signal, Supervisor,
    phase::{Outcome, Sequel, Verdict},
    process::{FINISHES_FOR, ProcessEnd, StartedProcess},
    readiness::ProcessClaims,
    stop_delay::wait_out,
    task::Supervision,
};
use apolo_base::log::warn;
use apolo_base::model::{SessionId, whole_millis};
use apolo_consensus::state::copies::DeployNote;

/// How long a failed deploy waits for the old process to identify again. Without the scripts, the next deploy would take
/// that IDENTIFY for its new process.
const RETURNS_WITHIN: Duration = Duration::from_secs(30);

/// What a deploy knows about the time in which both processes run.
#[derive(Debug)]
pub(super) struct Overlap {
    /// The reports of the new process.
    new: Reports,
    /// Those of the old one, from before the new one started.
    before: ProcessReport,
    /// Set under `--deploy auto`.
    avoids_conflicts: bool,
    /// The sessions that the new process had when it was ended.
    pub(super) taken: Vec<SessionId>,
    has_passed: bool,
    /// Whether the old process was meant to go on posting, under `--stop-delay`.
    has_had_delay: bool,
    has_warned_of_kill: bool,
}

impl Supervision {
    pub(super) async fn start_beside(&mut self) -> io::Result<()> {
        let before = self.deploy.old.read().await;
        let mut reserved = if self.avoids_conflicts() { before.bound.clone() } else { Vec::new() };
        // A port that is in use could crash the new process in the middle of a save. One that the old process has closed
        // again is free, but not every system shows its ports.
        if !reserved.is_empty() && !self.supervisor.listening_ports(None).await.is_empty() {
            reserved.retain(|port| self.deploy.ports.contains(port));
        }
        let new = self.start_process(&reserved)?;
        self.deploy.overlap = Some(Overlap {
            new: Reports::of(Some(&new)),
            before,
            avoids_conflicts: self.avoids_conflicts(),
            taken: Vec::new(),
            has_passed: false,
            has_had_delay: false,
            has_warned_of_kill: false,
        });
        self.other = Some(new);
        Ok(())
    }

    /// Starts a new process that gets no events, and halts at the ports of the old one.
    pub(super) async fn start_briefly(&mut self) -> io::Result<()> {
        let reserved = self.deploy.old.read().await.bound;
        let mut new = self.start_process(&reserved)?;
        new.bar = new.claims.bar();
        self.other = Some(new);
        Ok(())
    }

    /// Lets the new code run until it logs in, or needs a port of the old process. So code that can't start stops nothing.
    pub(super) async fn run_briefly(&mut self) -> Outcome {
        let Some(new) = &mut self.other else { return Outcome::Failed(DeployError::NeverReady) };
        let old = &self.deploy.old;
        let reports = Reports::of(Some(&*new));
        let has_logged_in = new.claims.watch_login();
        let is_over = async {
            while !has_logged_in()
                && reports.read().await.halted_at.is_none()
                && old.read().await.held_files.is_empty()
            {
                sleep(REPORTS_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            Err(reason) = reach(new, |_| false) => Outcome::Failed(reason),
            () = is_over => Outcome::Done,
        }
    }

    /// Does a part of the new process's trial, unless the scripts report an obstacle first.
    pub(super) async fn watch_overlap(
        &mut self,
        part: impl AsyncFnOnce(&mut StartedProcess) -> Outcome,
    ) -> Outcome {
        let (Some(new), Some(overlap)) = (&mut self.other, &mut self.deploy.overlap) else {
            return Outcome::Failed(DeployError::NeverReady);
        };
        let Overlap { new: reports, avoids_conflicts, has_warned_of_kill, .. } = overlap;
        let old = &self.deploy.old;
        let expects_clean_start = self.deploy.expects_clean_start;
        let obstacle = async {
            while obstacles(old, reports, *avoids_conflicts, expects_clean_start).await
                == (None, None)
            {
                sleep(REPORTS_EVERY).await;
            }
        };
        tokio::select! {
            outcome = part(new) => outcome,
            () = obstacle => Outcome::Interrupted,
            never = notice_kill(self.running.as_mut(), &self.supervisor, has_warned_of_kill) => never,
        }
    }

    pub(super) async fn judge_overlap(&mut self, result: Result<(), DeployError>) -> Verdict {
        let (Some(new), Some(overlap)) = (&self.other, &mut self.deploy.overlap) else {
            self.deploy.failure = result.err().map(old_goes_on);
            return Verdict::Failed { works: false };
        };
        let old = &self.deploy.old;
        let (conflict, code_error) =
            obstacles(old, &overlap.new, overlap.avoids_conflicts, self.deploy.expects_clean_start)
                .await;
        let result = code_error.map_or(result, |error| Err(DeployError::BrokenListener(error)));
        self.deploy.conflict = conflict;
        // A process that waits at a port handles no signal, and must get the port if it is in the middle of a save.
        let report = overlap.new.read().await;
        if report.halted_at.is_some() && self.deploy.conflict.is_some() {
            return Verdict::Stale;
        }
        let has_all_ports = report.refused.is_empty();
        let reason = match (result, &self.deploy.conflict) {
            (Ok(()), Some(Conflict::File(file))) => {
                // The new process has had events for a long time, and may not have saved their changes yet.
                if overlap.has_had_delay {
                    self.note_loss(file);
                }
                return Verdict::Stale;
            }
            (Ok(()), Some(Conflict::Port(_))) => return Verdict::PortConflict,
            // A port can explain a failure.
            (Err(_), Some(Conflict::Port(_))) if !self.deploy.is_replaced => {
                return Verdict::PortConflict;
            }
            (Err(_), Some(Conflict::File(_))) if !has_all_ports && !self.deploy.is_replaced => {
                return Verdict::Stale;
            }
            (Ok(()), None) if new.has_passed => {
                overlap.has_passed = true;
                return Verdict::Passed;
            }
            (Ok(()), None) => return Verdict::Spare,
            (Err(reason), _) => reason,
        };
        let works = matches!(reason, DeployError::Replaced | DeployError::BrokenListener(_));
        explain_failure(&reason, new.life.has_logged_in, has_all_ports);
        if new.life.has_logged_in {
            warn_of_posts(&overlap.before, &old.read().await);
        }
        if let Some(file) = report.held_files.first() {
            warn!(
                file,
                "the failed process has saved a file that the old one may have read before, so changes may be lost"
            );
            self.note_loss(file);
        }
        self.deploy.failure = Some(old_goes_on(if self.deploy.is_replaced || has_all_ports {
            reason
        } else {
            DeployError::BesideOld(Box::new(reason))
        }));
        if matches!(self.deploy.conflict, Some(Conflict::File(_))) {
            Verdict::FailedStale
        } else {
            Verdict::Failed { works }
        }
    }

    /// The new process has passed. Waits until the old one is due for its signal.
    pub(in crate::app::supervisor) async fn await_commands_beside(
        &mut self,
        delay: Duration,
    ) -> Outcome {
        self.note(DeployNote::AwaitsCommands { delay_ms: whole_millis(delay) });
        let Deploy { request, old: old_reports, overlap, expects_clean_start, .. } =
            &mut self.deploy;
        let (Some(old), Some(new), Some(overlap)) = (&mut self.running, &mut self.other, overlap)
        else {
            return Outcome::Done;
        };
        overlap.has_had_delay = true;
        let obstacle = async {
            loop {
                let (conflict, code_error) = obstacles(
                    old_reports,
                    &overlap.new,
                    overlap.avoids_conflicts,
                    *expects_clean_start,
                )
                .await;
                // The old process can still take over again.
                if conflict.is_some() || code_error.is_some() {
                    return Outcome::Interrupted;
                }
                let holds_file = !overlap.new.read().await.held_files.is_empty();
                if holds_file && overlap.avoids_conflicts {
                    return Outcome::Done;
                }
                sleep(REPORTS_EVERY).await;
            }
        };
        // A newer deploy has begun, perhaps with another copy.
        let abandoned = async {
            match request {
                Some(request) => request.result.closed().await,
                None => pending().await,
            }
        };
        tokio::select! {
            outcome = obstacle => return outcome,
            // A crash is left to the usual restart. After a hang, users have waited long enough for the old process.
            end = new.until(|_| false) => {
                if let Err(hang @ ProcessEnd::Hung) = end {
                    return Outcome::Failed(DeployError::EndedOnTrial(hang));
                }
            }
            () = abandoned => {}
            end = wait_out(old, delay) => {
                if let Err(ProcessEnd::Exited(Ok(status))) = end
                    && was_killed(status)
                    && !overlap.has_warned_of_kill
                {
                    self.supervisor.warn_of_kill();
                }
            }
        }
        Outcome::Done
    }

    /// The new process has ended. Waits until the old one has its bot shards back.
    pub(in crate::app::supervisor) async fn fall_back(&mut self, sequel: Sequel) -> Outcome {
        if let (Some(old), Some(overlap)) = (&mut self.running, self.deploy.overlap.take()) {
            let is_back = |claims: &ProcessClaims| {
                claims.is_ready() && !claims.sessions().iter().any(|id| overlap.taken.contains(id))
            };
            if !overlap.taken.is_empty() {
                drop(timeout(RETURNS_WITHIN, old.until(is_back)).await);
            }
            if sequel == Sequel::StopFirst {
                // The events that it was lent count as handled already. It gets new ones meanwhile.
                sleep(FINISHES_FOR).await;
            }
        } else if let Some(file) = self.deploy.old.read().await.held_files.into_iter().next() {
            self.deploy.conflict = Some(Conflict::File(file));
        }
        if sequel == Sequel::StopFirst
            && let Some(conflict) = self.deploy.conflict.take()
        {
            warn!("the old process {conflict}, so the deploy is repeated as stop-first");
            self.note_conflict(&conflict);
            if let Conflict::Port(port) = conflict {
                self.taken_port = Some(port);
                self.supervisor.findings.send_modify(|findings| findings.taken_port = Some(port));
            }
            self.allow_takeovers().await;
        }
        Outcome::Done
    }

    /// The old process has ended. Looks at what has happened until then.
    pub(in crate::app::supervisor) async fn review(&mut self) -> Outcome {
        let Some(overlap) = self.deploy.overlap.take() else { return Outcome::Done };
        let old = &self.deploy.old;
        if overlap.has_passed && !overlap.has_had_delay {
            warn_of_posts(&overlap.before, &old.read().await);
        }
        match obstacles(
            old,
            &overlap.new,
            overlap.avoids_conflicts,
            self.deploy.expects_clean_start,
        )
        .await
        .0
        {
            // The new process may have needed the port only while the old one was ending.
            Some(port @ Conflict::Port(_)) => {
                self.deploy.conflict = Some(port);
                return Outcome::Judged(Verdict::PortConflict);
            }
            Some(Conflict::File(file)) => {
                warn!(
                    file,
                    "the old process has saved a file after the new one has started, so changes may be lost; use `--deploy stop-first`"
                );
                self.note_loss(&file);
            }
            None => {}
        }
        Outcome::Done
    }
}

/// A conflict between the two processes, and an error that shows broken code in the new one.
async fn obstacles(
    old: &Reports,
    new: &Reports,
    avoids_conflicts: bool,
    expects_clean_start: bool,
) -> (Option<Conflict>, Option<String>) {
    let old = old.read().await;
    let new = new.read().await;
    let conflict = if avoids_conflicts { Conflict::between(&old, &new) } else { None };
    (conflict, if expects_clean_start { new_code_error(&old, &new) } else { None })
}

/// Notices that the kernel kills the old process, because the machine has no memory for two. apolo itself sends it no
/// signal during the trial.
async fn notice_kill(
    old: Option<&mut StartedProcess>,
    supervisor: &Supervisor,
    has_warned: &mut bool,
) -> ! {
    if let Some(old) = old
        && let Ok(status) = old.tree.process.wait().await
        && was_killed(status)
        && !mem::replace(has_warned, true)
    {
        supervisor.warn_of_kill();
    }
    pending().await
}

/// A shell or npm reports the signal of its child in its own exit status.
fn was_killed(status: ExitStatus) -> bool {
    let kill = Signal::KILL.as_raw();
    status.signal() == Some(kill) || status.code() == Some(128 + kill)
}

impl Supervisor {
    fn warn_of_kill(&self) {
        warn!("{KILLED_IN_DEPLOY}");
        self.note_kill(true);
    }

    /// Sets whether the status warns of a kill in the last deploy.
    pub(super) fn note_kill(&self, was_killed: bool) {
        if let Some(node) = &self.node {
            node.signs.show_kill_in_deploy(was_killed);
        }
    }
}

/// Names what differs from a plain restart, if a process has failed beside the old one.
fn explain_failure(reason: &DeployError, has_logged_in: bool, has_all_ports: bool) {
    if has_logged_in {
        warn!(
            "the old process does not start again: it gets the changes of guilds that it has missed, so a welcome may come twice, and the failed one's changes at Discord, such as slash commands, stay"
        );
    } else if has_all_ports && matches!(reason, DeployError::Ended(_)) {
        warn!(
            "the new process has ended before its login; if the bot refuses to run twice, use `--deploy stop-first`"
        );
    }
}

/// Compares the old process's reports from before and after it ran beside the new one.
fn warn_of_posts(before: &ProcessReport, after: &ProcessReport) {
    if after.posted_at != before.posted_at {
        warn!(
            "the old process has posted by itself while the new one ran, so a timer's post may come twice, or a goodbye after the greeting; `--deploy stop-first` prevents that"
        );
    }
}
