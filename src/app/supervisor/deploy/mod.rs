//! The actions that replace the process of a copy with a new one. `phase` has their order.
//!
//! This file begins and concludes a deploy. `trial.rs` lets a new process load its guilds and prove itself. `limits.rs`
//! ends that soon while the bot is down. `beside.rs` watches the two processes while both run, and `obstacle.rs` reads
//! their reports. `ending.rs` ends them.

mod beside;
mod ending;
mod limits;
mod obstacle;
mod trial;

pub(super) use obstacle::Reports;
pub(super) use trial::{TRIAL, pass_trial, prove};

use std::{io, mem, time::Duration};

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
use apolo_base::hooks::{PlantedFault, is_planted, spawn_blocking};
use apolo_base::log::{error, info, warn};
use apolo_consensus::state::copies::{DeployNote, StopFirstCause};
use beside::Overlap;
use obstacle::Predecessor;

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
    #[error(
        "the new process has not logged in within {} s; if its start has more to do, such as a migration, allow more time with --timeout",
        .0.as_secs()
    )]
    NoLogin(Duration),
    #[error(
        "the new process has answered nothing for {} s; if it only blocks for a while, allow more time with --hang-timeout",
        .0.as_secs()
    )]
    Blocked(Duration),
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
    #[error(
        "the new process needs port {0}, which the old one has: use `--deploy stop-first`, or share the port with SO_REUSEPORT"
    )]
    TakenPort(u16),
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
    old: Predecessor,
    /// The ports on which the old process listened.
    ports: Vec<u16>,
    /// Set once a new process has started beside it.
    overlap: Option<Overlap>,
    failure: Option<DeployError>,
}

impl Deploy {
    pub(super) fn is_urgent(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.options.is_urgent)
    }

    /// The value of `--timeout`.
    fn timeout(&self) -> Option<Duration> {
        self.request.as_ref()?.options.timeout_ms.map(Duration::from_millis)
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
        self.supervisor.launcher.note_deploy();
        let node = &self.supervisor.node;
        node.connections.note_deploy(self.options.shard, Instant::now());
        node.signs.show_kill_in_deploy(false);
        node.allow_takeovers().await;
        self.note_precedent().await;
        let reports = Reports::of(self.running.as_ref());
        self.deploy.old = Predecessor { reports, precedent: self.precedent_of_deploy() };
        self.has_unproved_code = true;
        let Some(old) = &self.running else { return Outcome::Needs(Trial::Alone) };
        self.deploy.ports = self.supervisor.listening_ports(Some(old.tree.process.id())).await;

        if let Some(cause) = self.cause_to_stop_first(old) {
            self.note(DeployNote::StopsFirst(cause));
            return Outcome::Needs(Trial::Alone);
        }
        Outcome::Needs(Trial::Beside)
    }

    /// Why the new process must not run beside the old one.
    fn cause_to_stop_first(&self, old: &StartedProcess) -> Option<StopFirstCause> {
        if self.supervisor.rules.order == DeployOrder::StopFirst
            && !is_planted(PlantedFault::OverlappingHolders)
        {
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
        None
    }

    /// Tells the deploy's caller something, if it listens.
    fn note(&self, note: DeployNote) {
        if let Some(notes) = self.deploy.request.as_ref().and_then(|request| request.notes.as_ref())
        {
            // The log has it too.
            let _ = notes.try_send(note);
        }
    }

    pub(super) async fn start_new(&mut self, trial: Trial) -> Outcome {
        let started = match trial {
            Trial::Beside => self.start_beside().await,
            Trial::Alone | Trial::Copy(_) => self.start_alone(),
        };
        match started {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::Failed(DeployError::NotStarted(error)),
        }
    }

    /// The old process has ended. A new one that has waited for that goes on.
    fn start_alone(&mut self) -> io::Result<()> {
        let Some(new) = self.other.take() else { return self.start_running() };
        self.running = Some(new);
        Ok(())
    }

    /// Says what a trial has shown, and reports a failure at once.
    pub(super) async fn judge(&mut self, trial: Trial, result: Result<(), DeployError>) -> Verdict {
        let failure = match (trial, result) {
            (Trial::Beside, result) => return self.judge_overlap(result).await,
            (Trial::Copy(trial), result) => return self.judge_copy(trial, result),
            (Trial::Alone, Ok(())) => return Verdict::Passed,
            (Trial::Alone, Err(reason)) => none_goes_on(reason),
        };
        self.deploy.failure = Some(failure);
        Verdict::Failed { works: false }
    }

    /// Tells the log, the status and the caller how the deploy has ended.
    pub(super) async fn conclude(&mut self) -> Outcome {
        let Deploy { request, old, mut ports, mut failure, .. } = mem::take(&mut self.deploy);
        let new = Reports::of(self.running.as_ref());
        if failure.is_none()
            && let Some(reason) = old.broken_code(&new).await
        {
            failure = Some(none_goes_on(reason));
        }
        if failure.is_none() {
            self.ends = EndsInARow::default();
            self.has_unproved_code = false;
            self.running.iter_mut().for_each(|new| new.has_unproved_code = false);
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
            self.code.send_modify(|code| code.lost_port = None);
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
