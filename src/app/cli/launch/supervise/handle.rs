//! Controls one running copy of the bot.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{CopyOptions, Supervisor, restart::Supervision};
use crate::app::cli::CommandFailure;

/// Asks for a deploy, and takes its result.
pub(super) type DeployRequest = oneshot::Sender<Result<(), String>>;

/// A copy of the bot that is kept running. Dropping the last clone kills it.
#[derive(Clone, Debug)]
pub(in crate::app::cli) struct SupervisedBot {
    states: watch::Receiver<BotState>,
    deploys: mpsc::Sender<DeployRequest>,
    stop: CancellationToken,
    _task: Arc<AbortOnDropHandle<()>>,
}

/// What a copy of the bot is doing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(in crate::app::cli) enum BotState {
    Starting {
        pid: u32,
    },
    /// The process has its bot shards at this node, with all their guilds.
    Ready {
        pid: u32,
    },
    /// It is started again after a pause.
    Crashed {
        status: String,
        /// The ends since a process has proved itself, without those that apolo has caused.
        in_a_row: u32,
    },
    Ended(BotEnd),
}

/// Why a copy is not started again.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(in crate::app::cli) enum BotEnd {
    Stopped,
    /// With status 0.
    Exited,
    NotRunnable {
        reason: String,
        status: u8,
    },
}

impl SupervisedBot {
    pub(super) fn start(supervisor: Supervisor, options: CopyOptions) -> Self {
        let (state, states) = watch::channel(BotState::Ended(BotEnd::Stopped));
        let (deploys, requests) = mpsc::channel(1);
        let stop = CancellationToken::new();
        let running = Supervision::start(supervisor, options, state, requests, stop.clone());
        Self {
            states,
            deploys,
            stop,
            _task: Arc::new(AbortOnDropHandle::new(tokio::spawn(running))),
        }
    }

    /// Replaces the process with a new one. The error says why that has failed. A later call ends this one's
    /// process, unless it is ready by then.
    pub(in crate::app::cli) async fn deploy(&self) -> Result<(), String> {
        let (request, result) = oneshot::channel();
        let _ = self.deploys.send(request).await;
        result.await.unwrap_or_else(|_| Err("the bot was stopped".to_owned()))
    }

    /// Asks all processes to end, and waits for that. Those that take too long are killed.
    pub(in crate::app::cli) async fn stop(&self) {
        self.stop.cancel();
        self.ended().await;
    }

    pub(in crate::app::cli) fn states(&self) -> watch::Receiver<BotState> {
        self.states.clone()
    }

    /// Waits until the copy has ended for good.
    pub(in crate::app::cli) async fn ended(&self) -> BotEnd {
        let mut states = self.states();
        match states.wait_for(|it| matches!(it, BotState::Ended(_))).await.as_deref() {
            Ok(BotState::Ended(end)) => end.clone(),
            _ => BotEnd::Stopped,
        }
    }
}

impl BotEnd {
    pub(in crate::app::cli) fn into_result(self) -> Result<(), CommandFailure> {
        match self {
            Self::Stopped | Self::Exited => Ok(()),
            Self::NotRunnable { reason, status } => {
                Err(CommandFailure::failed(reason).with_status(status))
            }
        }
    }
}
