//! Controls one running copy of the bot.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    CopyOptions, Supervisor, deploy::DeployError, meter::measure, phase::Phase, requests::Requests,
    start_trial::StartTrial, task::Supervision,
};
use crate::app::node::DeployOptions;
use apolo_consensus::state::copies::DeployNote;

/// Asks for a deploy.
#[derive(Debug)]
pub(super) struct DeployRequest {
    pub(super) result: oneshot::Sender<Result<(), DeployError>>,
    /// Takes what the caller should know meanwhile.
    pub(super) notes: Option<mpsc::Sender<DeployNote>>,
    pub(super) options: DeployOptions,
}

/// A copy of the bot that is kept running. Dropping the last clone kills it.
#[derive(Clone, Debug)]
pub(super) struct SupervisedBot {
    states: watch::Receiver<BotState>,
    deploys: mpsc::Sender<DeployRequest>,
    stop: CancellationToken,
    moved: CancellationToken,
    is_cut_off: watch::Sender<bool>,
    phases: watch::Receiver<Phase>,
    _task: Arc<AbortOnDropHandle<()>>,
}

/// What a copy of the bot is doing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum BotState {
    Starting {
        pid: u32,
    },
    /// The process has its bot shards at this node, with all their guilds.
    Ready {
        pid: u32,
        /// Whether it has also passed a trial.
        has_passed: bool,
    },
    /// It is started again after a pause.
    Crashed {
        status: String,
        /// The ends since a process has proved itself, without those that apolo has caused.
        in_a_row: u32,
    },
    /// It has no process until `apolo start`.
    Stopped,
    Ended(BotEnd),
}

/// Why a copy is not started again.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum BotEnd {
    Stopped,
    /// With status 0.
    Exited,
    FailedTrial(String),
    NotRunnable {
        reason: String,
        status: u8,
    },
}

impl SupervisedBot {
    pub(super) fn start(supervisor: Supervisor, options: CopyOptions) -> Self {
        let (state, states) = watch::channel(BotState::Ended(BotEnd::Stopped));
        let (deploys, deploy_requests) = mpsc::channel(1);
        let (phase, phases) = watch::channel(Phase::Running);
        let stop = CancellationToken::new();
        let moved = CancellationToken::new();
        let is_cut_off = watch::Sender::new(false);
        let requests = Requests {
            end: stop.clone(),
            moved: moved.clone(),
            node: supervisor.node.clone(),
            is_cut_off: is_cut_off.subscribe(),
            deploys: deploy_requests,
            next_deploy: None,
        };
        let start_trial = StartTrial::default();
        let verdict = start_trial.verdict.subscribe();
        let measuring =
            measure(supervisor.clone(), options.shard, states.clone(), verdict, deploys.clone());
        let running = Supervision::start(supervisor, options, state, start_trial, requests, phase);
        Self {
            states,
            deploys,
            stop,
            moved,
            is_cut_off,
            phases,
            _task: Arc::new(AbortOnDropHandle::new(tokio::spawn(async {
                tokio::join!(running, measuring).0
            }))),
        }
    }

    /// Replaces the process with a new one. The error says why that has failed. A later call ends this one's
    /// process, unless it is ready by then.
    pub(super) async fn deploy(&self) -> Result<(), DeployError> {
        request_deploy(&self.deploys, None, DeployOptions::default()).await
    }

    /// The same, and sends the deploy's notes as they come.
    pub(super) async fn deploy_with_notes(
        &self,
        notes: mpsc::Sender<DeployNote>,
        options: DeployOptions,
    ) -> Result<(), DeployError> {
        request_deploy(&self.deploys, Some(notes), options).await
    }

    /// Asks all processes to end, and waits for that. Those that take too long are killed.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.ended().await;
    }

    /// Ends the copy after `--stop-delay`, because one on another node has taken over.
    pub(super) async fn stop_after_delay(&self) {
        self.moved.cancel();
        self.ended().await;
    }

    /// Freezes the process, because the node is cut off. If the copy ends meanwhile, the process is killed, so that no timer
    /// runs any more. Returns `false` if the copy ends instead, as it does during a deploy.
    pub(super) async fn pause(&self) -> bool {
        self.is_cut_off.send_replace(true);
        let mut phases = self.phases.clone();
        let is_decided = |phase: &Phase| {
            matches!(phase, Phase::Paused | Phase::Stopped | Phase::Stopping(_) | Phase::Ended)
        };
        matches!(phases.wait_for(is_decided).await.as_deref(), Ok(Phase::Paused | Phase::Stopped))
    }

    /// Lets a paused process go on.
    pub(super) fn resume(&self) {
        self.is_cut_off.send_replace(false);
    }

    pub(super) fn states(&self) -> watch::Receiver<BotState> {
        self.states.clone()
    }

    /// Waits until the copy has ended for good.
    pub(super) async fn ended(&self) -> BotEnd {
        let mut states = self.states();
        match states.wait_for(|state| matches!(state, BotState::Ended(_))).await.as_deref() {
            Ok(BotState::Ended(end)) => end.clone(),
            _ => BotEnd::Stopped,
        }
    }
}

pub(super) async fn request_deploy(
    deploys: &mpsc::Sender<DeployRequest>,
    notes: Option<mpsc::Sender<DeployNote>>,
    options: DeployOptions,
) -> Result<(), DeployError> {
    let (request, result) = oneshot::channel();
    let _ = deploys.send(DeployRequest { result: request, notes, options }).await;
    result.await.unwrap_or(Err(DeployError::Stopped))
}
