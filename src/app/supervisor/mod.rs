//! Keeps a bot running beside its node. It starts no process itself, so it also runs in the simulation.
//!
//! ```text
//!  copies ──▶ handle ──▶ requests ──▶ task ◀──▶ phase
//!                                      └──▶ restart, deploy ──▶ process ─┬─▶ tree ──▶ launcher: `cli/launch`, or the simulation
//!                                                                        ├─▶ readiness ──▶ the node's claims and connections
//!                                                                        └─▶ life
//! ```
//!
//! `copies` runs the copies that the cluster gives to this node, and has a `handle` for each. Behind it, one `task` does
//! the action that `phase` chooses, until that ends or one of the `requests` interrupts it. The actions are in `restart`,
//! in `deploy`, and in `copy_trial`, which tries a copy that is to replace one on another node.
//!
//! `process` watches one process: `readiness` says how far it has come, `life` decides whether it works, and `tree` ends
//! it. `meter` measures it. `bypass` notices a new process that talks to Discord itself. `good_starts` says how
//! long a login may take. `start_trial` judges a process that no deploy has started. `stop_delay` lets a replaced
//! process finish its commands. `precedent` says whether broken code is new on this machine. `replace` deploys a single copy
//! on request.

mod bypass;
mod copies;
mod copy_trial;
mod deploy;
mod good_starts;
mod handle;
mod launcher;
mod life;
mod meter;
mod phase;
mod precedent;
mod process;
mod readiness;
mod replace;
mod requests;
mod restart;
mod start_trial;
mod stop_delay;
mod task;
mod tree;

pub use copies::{CopyPlacement, CopyRunner};
pub(crate) use handle::BotEnd;
pub use launcher::{
    LaunchedProcess, Launcher, ProcessReport, ProcessStart, ProcessUsage, ReportReader, StopSignal,
};
pub(crate) use launcher::{NOT_FOUND, NOT_RUNNABLE, shell_status};
pub use rustix::process::Signal;

use std::{
    future::pending,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::app::node::{Node, NodeError, OwnBotLink};
use apolo_base::config::{Config, DeployOrder};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::log::info;
use apolo_base::model::BotShard;
use apolo_consensus::state::copies::{HostCode, HostFindings};
use good_starts::GoodStarts;
use handle::{BotState, SupervisedBot};
use life::HangRule;
use phase::CopyTrial;
use precedent::Precedents;

/// Starts copies of a bot.
#[derive(Clone, Debug)]
pub struct Supervisor {
    launcher: Arc<dyn Launcher>,
    node: OwnBotLink,
    rules: BotRules,
    signals: Arc<ReceivedSignals>,
    /// What this machine has to tell the cluster about the bot.
    pub(crate) findings: watch::Sender<HostFindings>,
    code: watch::Sender<HostCode>,
    /// Counts the deploys of single copies that have begun on this node.
    pub(crate) replacements: watch::Sender<u64>,
    precedents: Precedents,
    good_starts: GoodStarts,
}

/// The settings that a supervisor follows.
#[derive(Clone, Debug)]
pub struct BotRules {
    order: DeployOrder,
    hangs: HangRule,
    trial: HangRule,
    /// Set under `--bot-moves always`.
    moves: bool,
    memory: Option<u64>,
    /// The value of `--restart`.
    restarts_after_success: Option<bool>,
    release: Option<String>,
    /// Set under `--stop-signal`.
    stop_signal: Option<Signal>,
    stop_timeout: Duration,
    /// The value of `--stop-delay`.
    stop_delay: Option<Duration>,
    holds_commands: bool,
}

/// What signals have asked of this program.
#[derive(Debug, Default)]
pub(crate) struct ReceivedSignals {
    /// The signal that has told it to end.
    pub(crate) ending: OnceLock<Signal>,
    pub(crate) deploy: Notify,
    /// Carries a second signal to the wait for the bot's successor.
    pub(crate) hurry: watch::Sender<()>,
}

/// What sets one copy of the bot apart.
#[derive(Clone, Copy, Debug, Default)]
struct CopyOptions {
    /// The bot shard that the copy has when it is ready. By default, it has all.
    shard: Option<BotShard>,
    /// Whether status 0 and a command that can't be run count as crashes.
    always_restarts: bool,
    /// The copy ends unless it passes this.
    trial: Option<CopyTrial>,
}

/// Why a bot or its node has ended for good.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    /// The bot's first process could not run. `status` is the one that a shell would report.
    #[error("{reason}")]
    NotRunnable { reason: String, status: u8 },
    #[error(transparent)]
    Node(Box<NodeError>),
}

impl BotRules {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            order: config.deploy,
            hangs: HangRule::of(config),
            trial: HangRule::on_trial(config),
            moves: config.bot_moves,
            restarts_after_success: config.always_restarts,
            memory: config.bot_memory,
            release: config.bot_release.clone(),
            stop_signal: config.stop_signal,
            stop_timeout: config.stop_timeout,
            stop_delay: config.stop_delay,
            holds_commands: config.hold_commands.is_some(),
        }
    }
}

impl Supervisor {
    pub fn new(launcher: impl Launcher + 'static, node: &Node, rules: BotRules) -> Self {
        let node = node.own_bot_link();
        let keeps_copies = !rules.moves && !is_planted(PlantedFault::ForgottenHome);
        let findings = HostFindings { keeps_copies, ..HostFindings::default() };
        let code = HostCode { release: rules.release.clone(), ..HostCode::default() };
        // A simulated bot has no command, and leaves no notes on the disk.
        let (precedents, good_starts) = match launcher.command() {
            Some(command) => {
                (Precedents::load(&node.data_dir), GoodStarts::load(&node.data_dir, &command))
            }
            None => Default::default(),
        };
        Self {
            launcher: Arc::new(launcher),
            node,
            rules,
            signals: Arc::default(),
            findings: watch::Sender::new(findings),
            code: watch::Sender::new(code),
            replacements: watch::Sender::default(),
            precedents,
            good_starts,
        }
    }

    /// Gives the bot the signals of this program.
    pub(crate) fn with_signals(self, signals: Arc<ReceivedSignals>) -> Self {
        Self { signals, ..self }
    }

    /// Starts a copy of the bot.
    fn start(&self, options: CopyOptions) -> SupervisedBot {
        SupervisedBot::start(self.clone(), options)
    }
}

impl SupervisedBot {
    /// Runs until `stop`, or until the bot ends for good. SIGHUP deploys a new process.
    async fn follow_signals(
        &self,
        signals: &ReceivedSignals,
        stop: &CancellationToken,
    ) -> Result<BotEnd, SupervisorError> {
        let deploys = async {
            signals.deploy.notified().await;
            loop {
                tokio::select! {
                    // The result is in the log.
                    _ = self.deploy() => signals.deploy.notified().await,
                    () = signals.deploy.notified() => {}
                }
            }
        };
        self.run_until(stop, deploys).await
    }

    async fn run_until(
        &self,
        stop: &CancellationToken,
        meanwhile: impl Future<Output = ()>,
    ) -> Result<BotEnd, SupervisorError> {
        tokio::select! {
            () = stop.cancelled() => self.stop().await,
            _ = self.ended() => {}
            () = async { meanwhile.await; pending().await } => {}
        }
        let end = self.ended().await;
        match end {
            BotEnd::Stopped | BotEnd::FailedTrial(_) => {}
            BotEnd::Exited => info!(
                "the bot has exited with status 0, so the node stops too; `--restart always` would start the bot again"
            ),
            BotEnd::NotRunnable { reason, status } => {
                return Err(SupervisorError::NotRunnable { reason, status });
            }
        }
        Ok(end)
    }
}
