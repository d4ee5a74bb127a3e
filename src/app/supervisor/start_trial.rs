//! Judges the process that `apolo start` has started as a deploy would, for `apolo ship --stop`. A failure ends no process.
//!
//! It also notes the last commit that has passed on this node, to which `apolo ship` goes back. A process that follows a crash
//! does not count, because the owner may have pulled code without building it.

use std::fs;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{
    Supervisor,
    deploy::{DeployError, Reports, pass_trial, prove},
    phase::Outcome,
    precedent::Precedent,
    process::{ProcessEnd, StartedProcess},
    task::Supervision,
};
use apolo_base::data_dir::PASSED_COMMIT;
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::warn;

/// What the status shows of a copy's present process.
#[derive(Clone, Debug, Default)]
pub(super) struct StartVerdict {
    /// The process that `apolo start` has started.
    pub(super) pid: Option<u32>,
    pub(super) is_pending: bool,
    pub(super) failure: Option<String>,
}

/// The trials of a copy's processes outside a deploy.
#[derive(Debug, Default)]
pub(super) struct StartTrial {
    pub(super) verdict: watch::Sender<StartVerdict>,
    /// The copy's first process.
    pub(super) first: Option<u32>,
    /// The last process whose passed trial has been reviewed.
    reviewed: Option<u32>,
    /// Fails the awaited process if it does not log in, or is blocked.
    limits: Option<AbortOnDropHandle<()>>,
}

impl Supervision {
    /// The running process has just been started by `apolo start`.
    pub(super) fn begin_start_trial(&mut self) {
        let Some(process) = &self.running else { return };
        let verdict = self.start_trial.verdict.clone();
        verdict.send_replace(StartVerdict { pid: self.newest, is_pending: true, failure: None });
        let timeout = self.supervisor.node.timeout_of_start();
        let overdue = self.supervisor.until_overdue(process, timeout);
        let limits = async move { conclude(&verdict, Some(&overdue.await)) };
        self.start_trial.limits = Some(AbortOnDropHandle::new(tokio::spawn(limits)));
    }
}

impl StartTrial {
    /// Gives a ready process its trial.
    pub(super) async fn run(&self, process: &mut StartedProcess) -> Result<(), ProcessEnd> {
        let failure = if self.awaits(process) {
            match prove(process).await {
                Outcome::Failed(reason) => {
                    conclude(&self.verdict, Some(&reason));
                    Some(reason)
                }
                _ => None,
            }
        } else {
            pass_trial(process).await.err()
        };
        if let Some(DeployError::EndedOnTrial(end)) = failure { Err(end) } else { Ok(()) }
    }

    /// Looks once at the ready listeners of a process that has passed. Returns whether its code is accepted by that.
    pub(super) async fn review(
        &mut self,
        process: &mut StartedProcess,
        supervisor: &Supervisor,
    ) -> bool {
        let pid = process.tree.process.id();
        if self.reviewed == Some(pid) {
            return false;
        }
        let error = Reports::of(Some(&*process)).read().await.code_error;
        self.reviewed = Some(pid);
        self.limits = None;
        let is_awaited = self.awaits(process);
        let shard = process.claims.start.shard;
        if let Some(error) = &error
            && process.has_unproved_code
            && supervisor.precedents.of(shard) == Some(Precedent::Clean)
        {
            if is_awaited {
                conclude(&self.verdict, Some(&DeployError::BrokenListener(error.clone())));
            }
            return false;
        }
        process.has_unproved_code = false;
        supervisor.precedents.note(shard, Precedent::of(error.is_some()));
        supervisor.good_starts.note(shard, process.ready_after.unwrap_or_default());
        if is_awaited || self.first == Some(pid) {
            supervisor.note_passed_commit(pid);
        }
        if is_awaited {
            conclude(&self.verdict, None);
        }
        true
    }

    fn awaits(&self, process: &StartedProcess) -> bool {
        let verdict = self.verdict.borrow();
        verdict.is_pending && verdict.pid == Some(process.tree.process.id())
    }
}

/// The first verdict counts.
fn conclude(verdict: &watch::Sender<StartVerdict>, failure: Option<&DeployError>) {
    verdict.send_modify(|verdict| {
        if std::mem::take(&mut verdict.is_pending) {
            verdict.failure = failure.map(ToString::to_string);
        }
    });
}

impl Supervisor {
    pub(super) fn note_passed_commit(&self, pid: u32) {
        let Some(commit) = self.launcher.commit(pid) else { return };
        let path = self.node.data_dir.join(PASSED_COMMIT);
        // Nothing waits for the disk. If the note is lost, `apolo ship` asks for the commit that runs.
        drop(spawn_blocking(move || {
            if let Err(error) = fs::write(path, commit) {
                warn!(%error, "could not note in the data directory which commit has passed");
            }
        }));
    }
}
