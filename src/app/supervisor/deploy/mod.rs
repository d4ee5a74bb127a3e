//! The actions that replace the process of a copy with a new one. `phase` has their order.
//!
//! This file begins and concludes a deploy. `trial.rs` lets a new process load its guilds and prove itself. `beside.rs`
//! watches the two processes while both run, and `conflict.rs` says when they must not. `ending.rs` ends them.

mod beside;
mod conflict;
mod ending;
mod trial;

pub(super) use conflict::{REPORTS_EVERY, Reports};
pub(super) use trial::{TRIAL, pass_trial, prove};

use std::{io, mem};

use tokio::time::Instant;

use super::{
    Supervisor,
    handle::DeployRequest,
    life::EndsInARow,
    phase::{Outcome, Trial, Verdict},
    process::{ProcessEnd, StartedProcess},
    task::Supervision,
};
use crate::app::node::RepeatedCrashes;
use apolo_base::config::DeployOrder;
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::{error, info, warn};
use apolo_consensus::state::copies::{DeployNote, StopFirstCause};
use beside::Overlap;
use conflict::{Conflict, new_code_error};

/// Linux picks the ports from this one on for a process that asks for any.
const RANDOM_PORTS_FROM: u16 = 32_768;

/// Why a deploy has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeployError {
    #[error("can't start the new process: {0}")]
    NotStarted(io::Error),
    #[error("the new process has ended ({0}){advice}", advice = .0.advice())]
    Ended(ProcessEnd),
    #[error("the new process did not get ready in time")]
    Late,
    #[error("the new process has ended soon after its start ({0}){advice}", advice = .0.advice())]
    EndedOnTrial(ProcessEnd),
    #[error("the new process has disconnected soon after it got ready")]
    Disconnected,
    #[error("the new process has disconnected before it got ready")]
    NeverReady,
    #[error(
        "the new process talks to Discord itself, and not to the node; start it so that it loads apolo's scripts (no `python -I` or `env -i`), or give its library the node's address: see docs/other-libraries.md"
    )]
    Bypasses,
    #[error(
        "a ready listener of the new process has failed with {0}, or other work of its start has"
    )]
    BrokenListener(String),
    #[error("{0}; it has found a port in use, so it may need `--deploy stop-first`")]
    BesideOld(Box<Self>),
    #[error("it is not replaced, because {0}")]
    KeepsCrashing(RepeatedCrashes),
    #[error("a newer deploy has replaced it")]
    Replaced,
    #[error("the bot was stopped")]
    Stopped,
}

/// What the actions of one deploy tell each other.
#[derive(Debug, Default)]
pub(super) struct Deploy {
    /// Takes the result. If this is dropped, the caller learns that the bot was stopped.
    pub(super) request: Option<DeployRequest>,
    /// Whether a newer deploy waits for the end of this one.
    pub(super) is_replaced: bool,
    /// The reports of the old process.
    old: Reports,
    /// The ports on which it listened.
    ports: Vec<u16>,
    /// Whether the last ready process on this machine had no broken code.
    expects_clean_start: bool,
    /// Set once a new process has started beside it, unless only for a brief run.
    overlap: Option<Overlap>,
    /// Why the two can't run side by side.
    conflict: Option<Conflict>,
    failure: Option<DeployError>,
}

impl Deploy {
    pub(super) fn is_urgent(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.is_urgent)
    }
}

impl Supervision {
    /// Begins a deploy, and chooses the trial of its new process.
    pub(super) async fn plan(&mut self) -> Outcome {
        if self.deploy.is_urgent() {
            info!("deploying a new process of the bot, urgently");
        } else {
            info!("deploying a new process of the bot");
        }
        self.has_run = true;
        if let Some(node) = &self.supervisor.node {
            node.connections.note_deploy(self.options.shard, Instant::now());
        }
        self.supervisor.note_kill(false);
        self.allow_takeovers().await;
        self.note_precedent().await;
        self.deploy.expects_clean_start = self.expects_clean_start();
        self.deploy.old = Reports::of(self.running.as_ref());
        let Some(old) = &self.running else { return Outcome::Needs(Trial::Alone) };
        self.deploy.ports = self.supervisor.listening_ports(Some(old.tree.process.id())).await;

        if let Some(cause) = self.cause_to_stop_first(old).await {
            self.note(DeployNote::StopsFirst(cause));
            return Outcome::Needs(Trial::Alone);
        }
        let bound = self.deploy.old.read().await.bound;
        match self.taken_port {
            Some(port) if self.avoids_conflicts() && bound.contains(&port) => {
                self.deploy.conflict = Some(Conflict::Port(port));
                Outcome::Needs(Trial::Brief)
            }
            _ => Outcome::Needs(Trial::Beside),
        }
    }

    /// Why the new process must not run beside the old one, not even briefly.
    async fn cause_to_stop_first(&self, old: &StartedProcess) -> Option<StopFirstCause> {
        if self.supervisor.rules.order == DeployOrder::StopFirst {
            return Some(StopFirstCause::Setting);
        }
        if old.life.is_hung() {
            return Some(StopFirstCause::Hang);
        }
        // Only the gateway can give each event to one of two processes.
        if !old.has_connected() {
            warn!(
                "the old process has never connected to the node's gateway, so it is stopped first; if it talks to Discord itself, give its library the node's address: see docs/other-libraries.md"
            );
            return Some(StopFirstCause::Unconnected);
        }
        if !self.avoids_conflicts() {
            return None;
        }
        let data = &self.supervisor.data;
        data.look().await;
        let file = data.held_file()?;
        warn!("the old process holds {file} in memory, so the deploy is stop-first");
        Some(StopFirstCause::File(data.shown_path(&file)))
    }

    pub(super) fn avoids_conflicts(&self) -> bool {
        false
    }

    /// Tells the deploy's caller something, if it listens.
    fn note(&self, note: DeployNote) {
        if let Some(notes) = self.deploy.request.as_ref().and_then(|request| request.notes.as_ref())
        {
            // The log has it too.
            let _ = notes.try_send(note);
        }
    }

    fn note_loss(&self, file: &str) {
        self.note(DeployNote::MayLoseChanges(self.supervisor.data.shown_path(file)));
    }

    fn note_conflict(&self, conflict: &Conflict) {
        self.note(DeployNote::StopsFirst(match conflict {
            Conflict::Port(port) => StopFirstCause::Port(*port),
            Conflict::File(file) => StopFirstCause::File(self.supervisor.data.shown_path(file)),
        }));
    }

    pub(super) async fn start_new(&mut self, trial: Trial) -> Outcome {
        let started = match trial {
            Trial::Beside => self.start_beside().await,
            Trial::Brief => self.start_briefly().await,
            Trial::Alone | Trial::Copy(_) => self.start_alone(),
        };
        match started {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::Failed(DeployError::NotStarted(error)),
        }
    }

    /// The old process has ended. A new one that has waited for that goes on.
    fn start_alone(&mut self) -> io::Result<()> {
        let Some(mut new) = self.other.take() else { return self.start_running() };
        new.bar = None;
        new.tree.process.release_ports();
        self.running = Some(new);
        Ok(())
    }

    /// Says what a trial has shown, and reports a failure at once.
    pub(super) async fn judge(&mut self, trial: Trial, result: Result<(), DeployError>) -> Verdict {
        let failure = match (trial, result) {
            (Trial::Beside, result) => return self.judge_overlap(result).await,
            (Trial::Copy(trial), result) => return self.judge_copy(trial, result),
            (Trial::Brief | Trial::Alone, Ok(())) => return Verdict::Passed,
            // A process that waits at a port may be in the middle of a save, which only the port lets it finish.
            (Trial::Brief, Err(_)) if self.is_new_halted().await => return Verdict::Passed,
            (Trial::Brief, Err(reason)) => old_goes_on(reason),
            (Trial::Alone, Err(reason)) => none_goes_on(reason),
        };
        self.deploy.failure = Some(failure);
        Verdict::Failed { works: false }
    }

    async fn is_new_halted(&self) -> bool {
        Reports::of(self.other.as_ref()).read().await.halted_at.is_some()
    }

    /// Tells the log, the status and the caller how the deploy has ended.
    pub(super) async fn conclude(&mut self) -> Outcome {
        let Deploy { request, old, mut ports, expects_clean_start, mut failure, .. } =
            mem::take(&mut self.deploy);
        let new = Reports::of(self.running.as_ref());
        if failure.is_none()
            && expects_clean_start
            && let Some(error) = new_code_error(&old.read().await, &new.read().await)
        {
            failure = Some(none_goes_on(DeployError::BrokenListener(error)));
        }
        if failure.is_none() {
            self.ends = EndsInARow::default();
            info!("the deploy is done");
            if let Some(pid) = self.newest {
                self.supervisor.note_passed_commit(pid);
            }
        }
        let open = self.supervisor.listening_ports(None).await;
        ports.retain(|port| failure.is_none() && *port < RANDOM_PORTS_FROM && !open.contains(port));
        if let Some(port) = ports.first() {
            warn!(
                port,
                "nothing listens on a port of the old process any more; the bot may need `--deploy stop-first`"
            );
        }
        self.supervisor.code.send_modify(|code| {
            code.failed_process = if failure.is_some() { self.newest } else { None };
            code.lost_port = ports.first().copied();
        });
        if let Some(request) = request {
            // The caller may have given up.
            let _ = request.result.send(failure.map_or(Ok(()), Err));
        }
        Outcome::Done
    }

    pub(super) async fn allow_takeovers(&self) {
        if let Some(node) = &self.supervisor.node {
            node.allow_takeovers().await;
        }
    }
}

impl Supervisor {
    async fn listening_ports(&self, process: Option<u32>) -> Vec<u16> {
        let launcher = self.launcher.clone();
        spawn_blocking(move || launcher.listening_ports(process)).await.unwrap_or_default()
    }

    /// Ends the warning about a lost port once something listens there. A child may only have been slow to start.
    pub(super) async fn check_lost_port(&self) {
        let Some(port) = self.code.borrow().lost_port else { return };
        if self.listening_ports(None).await.contains(&port) {
            self.code.send_modify(|it| it.lost_port = None);
        }
    }
}

fn old_goes_on(reason: DeployError) -> DeployError {
    failed("the old process goes on", reason)
}

fn none_goes_on(reason: DeployError) -> DeployError {
    failed("the old process has ended", reason)
}

pub(super) fn failed(outcome: &str, reason: DeployError) -> DeployError {
    error!("the deploy has failed, and {outcome}: {reason}");
    metrics::counter!("apolo_bot_deploy_failures_total").increment(1);
    reason
}
