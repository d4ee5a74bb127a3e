//! The order in which a copy of the bot does things. Pure.
//!
//! ```text
//!  Stopped ◀── Stopping ◀── any phase            Crashed ◀──▶ Running ──▶ Paused ──▶ Waking ──▶ Running
//!
//!  A deploy:  Running ──▶ Planning ──▶ Starting ──▶ Loading ◀──▶ OnTrial ──▶ Judging ──▶ one of these:
//!
//!    the new process has passed    Finishing ──▶ Retiring ──▶ Concluding ──▶ Running
//!    it has failed                 Discarding ──▶ FallingBack ──▶ Concluding
//!
//!  Under stop-first:  Planning ──▶ MakingWay ──▶ Starting ──▶ Loading ◀──▶ OnTrial ──▶ Judging ──▶ Concluding
//!
//!  A move under `--stop-delay`:  Running ──▶ Finishing ──▶ Stopping
//! ```
//!
//! Each phase runs one [`Action`]. [`after`] says what follows its [`Outcome`], and [`on_request`] says whether a
//! [`Request`] from outside interrupts it. `task.rs` has the loop that does the actions.

#[cfg(test)]
mod tests;

use super::deploy::DeployError;

/// What a copy of the bot is doing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Phase {
    /// It has one process, or none that could be started.
    Running,
    /// It waits before it starts the next process.
    Crashed,
    /// Its process is frozen, because the node is cut off.
    Paused,
    Waking,
    Stopping(StopSpan),
    /// It has no process until `apolo start`.
    Stopped,
    /// A deploy chooses its order.
    Planning,
    Starting(Trial),
    /// The new process logs in, and gets its guilds.
    Loading(Trial),
    /// The new process has to stay alive for a while.
    OnTrial(Trial),
    Judging(Trial),
    /// The new process is asked to end.
    Discarding(Sequel),
    /// The old process gets its events back.
    FallingBack,
    /// The old process ends before the new one has passed its trial.
    MakingWay,
    /// The old process has been replaced, and finishes its commands.
    Finishing(Successor),
    /// The old process ends after the new one has passed.
    Retiring,
    /// The deploy reports its result.
    Concluding,
    Ended,
}

/// For how long the processes are stopped.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum StopSpan {
    UntilStart,
    ForGood,
}

/// The setting in which a new process has to prove itself.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Trial {
    /// A deploy's new process runs beside the old one.
    Beside,
    /// The deploy's old process has ended.
    Alone,
    /// The copy is to replace one on another node.
    Copy(CopyTrial),
}

/// Why a whole copy has a trial.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CopyTrial {
    /// Its node has a new release.
    Release,
    /// It takes over from a copy that may work.
    Move,
}

/// What has replaced a process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Successor {
    /// The new process of a deploy.
    Process,
    /// A copy on another node.
    Copy,
}

/// What follows the end of a new process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Sequel {
    /// The deploy has failed.
    Failure,
    /// The copy has failed its trial.
    EndOfCopy,
}

/// A wish from outside. Each lasts until a phase takes it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Request {
    /// The copy is no longer needed, or its node stops.
    End,
    /// A copy on another node has taken over, and this one may finish its commands.
    Moved,
    /// `apolo stop` is in effect.
    Stop,
    /// It is not.
    Start,
    /// The node has lost its cluster, so another node may run the bot.
    CutOff,
    /// The node has its cluster.
    Return,
    /// A deploy or a renewal waits for its turn.
    Deploy,
}

/// The work of a phase.
#[derive(Debug)]
pub(super) enum Action {
    /// Watches the running process until it ends, or needs a trial.
    Follow,
    /// Starts a process after the pause for the last crash.
    Restart,
    Suspend,
    Resume,
    /// Shows that the bot is stopped, and waits.
    Rest,
    /// Starts the first process after `apolo start`.
    StartAgain,
    Plan,
    StartNew(Trial),
    Load(Trial),
    Prove(Trial),
    Judge(Trial, Result<(), DeployError>),
    /// Waits for `--stop-delay`.
    AwaitCommands(Successor),
    /// The only action that ends a process of a deploy.
    End(Ending),
    FallBack,
    Conclude,
    Exit,
}

/// Which process has to end, and how.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Ending {
    /// The old process, after it has handled the events that it has.
    Old,
    /// The old process, which the new one has displaced for good. It has events only if the new one has ended.
    Replaced,
    /// The new process. One that `works` would get events while it cleans up, so those are stopped.
    New {
        works: bool,
    },
    /// The only process of a copy that has failed its trial.
    FailedCopy {
        works: bool,
    },
    All,
    /// The frozen process, without waking it.
    Paused,
}

/// How an action has ended.
#[derive(Debug)]
pub(super) enum Outcome {
    Done,
    Failed(DeployError),
    /// The running process has ended, and the next one is due after a pause.
    Crashed,
    /// The running process has ended, and none follows.
    Exited,
    /// A new process needs this trial.
    Needs(Trial),
    /// Another client of the new process has taken over, so its trial begins anew.
    Displaced,
    /// The trial can't go on: the new process waits as a spare, or the scripts have reported an obstacle.
    Interrupted,
    Judged(Verdict),
}

/// What a trial has shown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Passed,
    /// With `--spares`, the new process gets nothing before the old one has ended.
    Spare,
    /// The new process has failed. `works` says whether it still handles events.
    Failed {
        works: bool,
    },
}

/// The next phase, and its work.
pub(super) type Step = (Phase, Action);

/// What a request does in a phase. `None` if it has to wait, or asks for nothing new.
pub(super) fn on_request(phase: Phase, request: Request) -> Option<Step> {
    use Phase::{Crashed, Ended, Finishing, Loading, Paused, Running, Stopped, Stopping, Waking};

    let stop = |span| {
        let ending = if phase == Paused { Ending::Paused } else { Ending::All };
        (Stopping(span), Action::End(ending))
    };
    // A move's trial gives way to a pause and to a deploy, and begins anew afterwards.
    let is_idle = matches!(phase, Running | Crashed) || phase.is_trial_of_move();
    match (phase, request) {
        // A frozen process handles no signal, so the waking comes first.
        (Waking | Stopping(StopSpan::ForGood) | Ended, _) => None,
        (Running | Phase::FallingBack, Request::Moved) => Some(finish(Successor::Copy)),
        // The old process has the commands, so it gets the delay of the move once the deploy's new process has ended.
        (Loading(Trial::Beside), Request::Moved) => Some(discard(Sequel::Failure, true)),
        // The deploy's new process has commands too, so it gets the delay of the move once it runs alone.
        (Finishing(Successor::Process), Request::Moved) => Some(retire()),
        (Finishing(Successor::Copy), Request::Moved | Request::Deploy)
        | (
            Phase::Discarding(Sequel::Failure) | Phase::Retiring | Phase::Concluding,
            Request::Moved,
        ) => None,
        (_, Request::End | Request::Moved) | (Finishing(Successor::Copy), Request::Stop) => {
            Some(stop(StopSpan::ForGood))
        }

        (Stopped, Request::Start) => Some((Crashed, Action::StartAgain)),
        (Stopped | Stopping(_), _) | (_, Request::Start) => None,
        (_, Request::Stop) => Some(stop(StopSpan::UntilStart)),

        (Paused, Request::Return) => Some((Waking, Action::Resume)),
        (Paused, _) | (_, Request::Return) => None,
        (_, Request::CutOff) if is_idle => Some((Paused, Action::Suspend)),
        // A deploy may have two processes, and can't go on without the cluster.
        (_, Request::CutOff) => Some(stop(StopSpan::ForGood)),

        (_, Request::Deploy) if is_idle => Some((Phase::Planning, Action::Plan)),
        // New code that never logs in must not hold up its fix. The later phases end soon by themselves.
        (Loading(trial), Request::Deploy) => Some(judge(trial, Err(DeployError::Replaced))),
        (Finishing(_), Request::Deploy) => Some(retire()),
        (_, Request::Deploy) => None,
    }
}

/// What follows when the action of a phase has ended.
///
/// # Panics
///
/// If that action can't have this outcome.
pub(super) fn after(phase: Phase, outcome: Outcome) -> Step {
    use Phase::{
        Concluding, Crashed, Discarding, Ended, FallingBack, Finishing, Judging, Loading,
        MakingWay, OnTrial, Planning, Retiring, Running, Starting, Stopped, Stopping, Waking,
    };

    match (phase, outcome) {
        // Outside a deploy.
        (Running, Outcome::Crashed) => (Crashed, Action::Restart),
        (Running, Outcome::Needs(trial)) => (Loading(trial), Action::Load(trial)),
        (Crashed | Waking | Concluding, Outcome::Done) => (Running, Action::Follow),
        (Stopping(StopSpan::UntilStart), Outcome::Done) => (Stopped, Action::Rest),
        (Running, Outcome::Exited)
        | (Stopping(StopSpan::ForGood) | Discarding(Sequel::EndOfCopy), Outcome::Done) => {
            (Ended, Action::Exit)
        }

        // A new process starts, and has its trial.
        (Planning, Outcome::Needs(Trial::Alone)) => make_way(),
        (Planning, Outcome::Needs(trial)) => (Starting(trial), Action::StartNew(trial)),
        (MakingWay, Outcome::Done) => (Starting(Trial::Alone), Action::StartNew(Trial::Alone)),
        (Starting(trial), Outcome::Done) | (OnTrial(trial), Outcome::Displaced) => {
            (Loading(trial), Action::Load(trial))
        }
        (Loading(trial), Outcome::Done) => (OnTrial(trial), Action::Prove(trial)),
        (OnTrial(trial), Outcome::Done)
        | (Loading(trial) | OnTrial(trial), Outcome::Interrupted) => judge(trial, Ok(())),
        (Starting(trial) | Loading(trial) | OnTrial(trial), Outcome::Failed(reason)) => {
            judge(trial, Err(reason))
        }
        (Running, Outcome::Failed(reason)) => judge(Trial::Copy(CopyTrial::Move), Err(reason)),
        (Judging(trial), Outcome::Judged(verdict)) => after_verdict(trial, verdict),

        // The old process has had its time.
        (Finishing(Successor::Process), Outcome::Done) => retire(),
        (Finishing(Successor::Process), Outcome::Interrupted) => judge(Trial::Beside, Ok(())),
        (Finishing(Successor::Process), Outcome::Failed(reason)) => {
            judge(Trial::Beside, Err(reason))
        }
        (Finishing(Successor::Copy), Outcome::Done) => {
            (Stopping(StopSpan::ForGood), Action::End(Ending::All))
        }

        // One of the two processes has ended.
        (Discarding(Sequel::Failure), Outcome::Done) => (FallingBack, Action::FallBack),
        (Retiring | FallingBack, Outcome::Done) => (Concluding, Action::Conclude),

        (phase, outcome) => unreachable!("{phase:?} can't end with {outcome:?}"),
    }
}

fn after_verdict(trial: Trial, verdict: Verdict) -> Step {
    match (trial, verdict) {
        (Trial::Copy(_), Verdict::Failed { works }) => {
            (Phase::Discarding(Sequel::EndOfCopy), Action::End(Ending::FailedCopy { works }))
        }
        (Trial::Copy(_), _) => (Phase::Running, Action::Follow),

        (Trial::Alone, _) => (Phase::Concluding, Action::Conclude),

        (Trial::Beside, Verdict::Passed) => finish(Successor::Process),
        (Trial::Beside, Verdict::Spare) => make_way(),
        (Trial::Beside, Verdict::Failed { works }) => discard(Sequel::Failure, works),
    }
}

fn judge(trial: Trial, result: Result<(), DeployError>) -> Step {
    (Phase::Judging(trial), Action::Judge(trial, result))
}

const fn finish(successor: Successor) -> Step {
    (Phase::Finishing(successor), Action::AwaitCommands(successor))
}

const fn retire() -> Step {
    (Phase::Retiring, Action::End(Ending::Replaced))
}

const fn discard(sequel: Sequel, works: bool) -> Step {
    (Phase::Discarding(sequel), Action::End(Ending::New { works }))
}

const fn make_way() -> Step {
    (Phase::MakingWay, Action::End(Ending::Old))
}

impl Phase {
    /// Whether an older process could answer in place of the newest one. If so, that one counts as hung sooner.
    pub(super) const fn has_fallback(self) -> bool {
        match self {
            Self::Loading(trial) | Self::OnTrial(trial) => !matches!(trial, Trial::Alone),
            Self::Finishing(Successor::Process) => true,
            _ => false,
        }
    }

    const fn is_trial_of_move(self) -> bool {
        const MOVE: Trial = Trial::Copy(CopyTrial::Move);
        matches!(self, Self::Loading(MOVE) | Self::OnTrial(MOVE))
    }
}
