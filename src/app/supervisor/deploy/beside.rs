//! The actions of a deploy whose new process runs beside the old one.

use std::{
    future::pending, io, mem, os::unix::process::ExitStatusExt as _, process::ExitStatus,
    time::Duration,
};

use tokio::time::timeout;

use super::{Deploy, DeployError, Reports, old_goes_on};
use crate::app::node::KILLED_IN_DEPLOY;
use crate::app::supervisor::{
    ProcessReport, Signal, Supervisor,
    phase::{Outcome, Verdict},
    process::{ProcessEnd, StartedProcess},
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
    /// The sessions that the new process had when it was ended.
    pub(super) taken: Vec<SessionId>,
    /// Whether the old process was meant to go on posting, under `--stop-delay`.
    has_had_delay: bool,
    has_warned_of_kill: bool,
}

impl Supervision {
    pub(super) async fn start_beside(&mut self) -> io::Result<()> {
        let before = self.deploy.old.reports.read().await;
        let new = self.start_process()?;
        self.deploy.overlap = Some(Overlap {
            new: Reports::of(Some(&new)),
            before,
            taken: Vec::new(),
            has_had_delay: false,
            has_warned_of_kill: false,
        });
        self.other = Some(new);
        Ok(())
    }

    /// Does a part of the new process's trial, unless the scripts report an obstacle first.
    pub(super) async fn watch_overlap(
        &mut self,
        part: impl AsyncFnOnce(&mut StartedProcess) -> Outcome,
    ) -> Outcome {
        let (Some(new), Some(overlap)) = (&mut self.other, &mut self.deploy.overlap) else {
            return Outcome::Failed(DeployError::NeverReady);
        };
        let Overlap { new: reports, has_warned_of_kill, .. } = overlap;
        tokio::select! {
            outcome = part(new) => outcome,
            () = self.deploy.old.until_obstacle(reports) => Outcome::Interrupted,
            never = notice_kill(self.running.as_mut(), &self.supervisor, has_warned_of_kill) => never,
        }
    }

    pub(super) async fn judge_overlap(&mut self, result: Result<(), DeployError>) -> Verdict {
        let (Some(new), Some(overlap)) = (&self.other, &self.deploy.overlap) else {
            self.deploy.failure = result.err().map(old_goes_on);
            return Verdict::Failed { works: false };
        };
        let old = &self.deploy.old;
        // An obstacle explains an exit better than its status does.
        let reason = match old.obstacle(&overlap.new).await.map_or(result, Err) {
            Ok(()) if new.has_passed => return Verdict::Passed,
            Ok(()) => return Verdict::Spare,
            Err(reason) => reason,
        };
        let works = matches!(
            reason,
            DeployError::Replaced | DeployError::BrokenListener(_) | DeployError::TakenPort(_)
        );
        explain_failure(&reason, new.life.has_logged_in);
        if new.life.has_logged_in {
            warn_of_posts(&overlap.before, &old.reports.read().await);
        }
        self.deploy.failure = Some(old_goes_on(reason));
        Verdict::Failed { works }
    }

    /// The new process has passed. Waits until the old one is due for its signal.
    pub(in crate::app::supervisor) async fn await_commands_beside(
        &mut self,
        delay: Duration,
    ) -> Outcome {
        self.note(DeployNote::AwaitsCommands { delay_ms: whole_millis(delay) });
        let Deploy { request, old: predecessor, overlap, .. } = &mut self.deploy;
        let (Some(old), Some(new), Some(overlap)) = (&mut self.running, &mut self.other, overlap)
        else {
            return Outcome::Done;
        };
        overlap.has_had_delay = true;
        // A newer deploy has begun, perhaps with another copy.
        let abandoned = async {
            match request {
                Some(request) => request.result.closed().await,
                None => pending().await,
            }
        };
        tokio::select! {
            // The old process can still take over again.
            () = predecessor.until_obstacle(&overlap.new) => return Outcome::Interrupted,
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
    pub(in crate::app::supervisor) async fn fall_back(&mut self) -> Outcome {
        if let (Some(old), Some(overlap)) = (&mut self.running, self.deploy.overlap.take()) {
            let is_back = |claims: &ProcessClaims| {
                claims.is_ready() && !claims.sessions().iter().any(|id| overlap.taken.contains(id))
            };
            if !overlap.taken.is_empty() {
                drop(timeout(RETURNS_WITHIN, old.until(is_back)).await);
            }
        }
        Outcome::Done
    }

    /// The old process has been replaced, and has ended. Looks at what it has done until then.
    pub(super) async fn review_overlap(&mut self) {
        if let Some(overlap) = self.deploy.overlap.take()
            && !overlap.has_had_delay
        {
            warn_of_posts(&overlap.before, &self.deploy.old.reports.read().await);
        }
    }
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
        self.node.signs.show_kill_in_deploy(true);
    }
}

/// Names what differs from a plain restart, if a process has failed beside the old one.
fn explain_failure(reason: &DeployError, has_logged_in: bool) {
    if has_logged_in {
        warn!(
            "the old process does not start again: it gets the changes of guilds that it has missed, so a welcome may come twice, and the failed one's changes at Discord, such as slash commands, stay"
        );
    } else if matches!(reason, DeployError::Ended(_)) {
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
