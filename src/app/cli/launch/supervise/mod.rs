//! Keeps a bot running beside its node.
//!
//! A [`Supervisor`] starts copies of the bot, and returns a [`SupervisedBot`] for each. Behind it, `restart` starts the
//! process again after a crash, and `deploy` replaces it. `readiness` reads from the claims how far a process has come.
//! `process` watches it, and `life` decides whether it works. `tree` is a process with its children. Only `signals` catches
//! signals. `output` and `lines` keep what a process writes, and `reports` has what its scripts say.

mod deploy;
mod handle;
mod life;
mod lines;
mod output;
mod process;
mod readiness;
mod reports;
mod restart;
mod signals;
mod tree;

pub(in crate::app::cli) use handle::{BotEnd, BotState, SupervisedBot};
pub(in crate::app::cli) use life::HangRule;
pub(in crate::app::cli) use output::flush_bot_output;
pub(in crate::app::cli) use process::FINISHES_FOR;
pub(in crate::app::cli) use signals::{BotSignals, TerminalWatch, caught, is_under_nohup};

use std::{future::pending, sync::Arc};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::BotCommand;
use crate::app::cli::CommandFailure;
use crate::app::node::{ClaimBar, LastCall, Node, OwnBotLink};
use crate::base::config::DeployOrder;
use crate::base::log::info;
use crate::base::model::BotShard;
use crate::consensus::state::copies::HostFindings;
use reports::RunningReports;

/// Starts copies of a bot.
#[derive(Clone, Debug)]
pub(in crate::app::cli) struct Supervisor {
    command: Arc<BotCommand>,
    /// Without its node, a bot never counts as ready.
    node: Option<OwnBotLink>,
    order: DeployOrder,
    hang_rule: HangRule,
    signals: BotSignals,
    last_call: LastCall,
    pub(super) reports: RunningReports,
    /// What this machine has to tell the cluster about the bot.
    pub(super) findings: watch::Sender<HostFindings>,
}

/// What sets one copy of the bot apart.
#[derive(Clone, Debug, Default)]
pub(in crate::app::cli) struct CopyOptions {
    /// Further environment variables.
    pub(in crate::app::cli) variables: Vec<(&'static str, String)>,
    /// The bot shard that the copy has when it is ready. By default, it has all.
    pub(in crate::app::cli) shard: Option<BotShard>,
    /// Whether status 0 and a command that can't be run count as crashes.
    pub(in crate::app::cli) always_restarts: bool,
}

/// Runs `nodes` to their end, and the bot until then, or until its [`Supervisor::last_call`]. If the bot ends for good,
/// `stop` is cancelled. `started` gets the bot.
#[cfg(feature = "simulator")]
pub(in crate::app::cli) async fn beside<T>(
    bot: Option<Supervisor>,
    started: &std::sync::OnceLock<SupervisedBot>,
    stop: &CancellationToken,
    nodes: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    let Some(bot) = bot else { return nodes.await };
    let signals = BotSignals::catch(stop)?;
    let (bot, holding) = (bot.clone().with_signals(&signals), bot.last_call.hold());
    let nodes = async {
        let _ended = bot.last_call.begun.drop_guard_ref();
        nodes.await
    };
    let running = async {
        let _ended = (stop.drop_guard_ref(), holding);
        // Only the chat deploys, so SIGHUP ends the run.
        let hangup = async {
            signals.deploy_requested().await;
            if !is_under_nohup() {
                stop.cancel();
            }
        };
        let started = started.get_or_init(|| bot.start(CopyOptions::default()));
        started.run_until(&bot.last_call.begun, hangup).await
    };
    let (nodes, bot) = tokio::join!(nodes, Box::pin(running));
    bot.and(nodes)
}

/// Runs `node` until `bot` has returned, so that the bot has REST until its end. `bot` must return after `stop`, which
/// is also cancelled when the node ends by itself.
pub(in crate::app::cli) async fn bot_then_node(
    bot: impl Future<Output = Result<(), CommandFailure>>,
    node: Node,
    stop: &CancellationToken,
) -> Result<(), CommandFailure> {
    let last_call = node.own_bot_link().last_call;
    let holding = last_call.hold();
    let bot = async {
        let _ended = (last_call.wanted.drop_guard_ref(), holding);
        bot.await
    };
    let node = async {
        let _ended = last_call.begun.drop_guard_ref();
        Ok(node.run(last_call.wanted.clone()).await?)
    };
    let called = async {
        last_call.begun.cancelled().await;
        stop.cancel();
    };
    let (bot, node, ()) = tokio::join!(Box::pin(bot), Box::pin(node), called);
    bot.and(node)
}

impl Supervisor {
    pub(in crate::app::cli) fn new(command: BotCommand) -> Self {
        Self {
            command: Arc::new(command),
            node: None,
            // Only a node can tell when a new process has taken over.
            order: DeployOrder::StopFirst,
            hang_rule: HangRule::default(),
            signals: BotSignals::default(),
            last_call: LastCall::default(),
            reports: RunningReports::default(),
            findings: watch::Sender::default(),
        }
    }

    /// Names the bot's node, which deploys need, and which sees the bot hang.
    pub(in crate::app::cli) fn at(
        self,
        node: &Node,
        order: DeployOrder,
        hang_rule: HangRule,
    ) -> Self {
        let node = node.own_bot_link();
        Self { last_call: node.last_call.clone(), node: Some(node), order, hang_rule, ..self }
    }

    /// Gives the bot the signals of this process.
    pub(in crate::app::cli) fn with_signals(self, signals: &BotSignals) -> Self {
        Self { signals: signals.clone(), ..self }
    }

    /// Stops the bot of [`beside`] while its nodes still run.
    #[cfg(feature = "simulator")]
    pub(in crate::app::cli) fn last_call(&self) -> LastCall {
        self.last_call.clone()
    }

    /// Gives the copy with this bot shard no further claim.
    pub(in crate::app::cli) fn bar(&self, shard: Option<BotShard>) -> Option<ClaimBar> {
        Some(self.node.as_ref()?.connections.bar(shard))
    }

    /// Starts a copy of the bot.
    pub(in crate::app::cli) fn start(&self, options: CopyOptions) -> SupervisedBot {
        SupervisedBot::start(self.clone(), options)
    }
}

impl SupervisedBot {
    /// Runs until `stop`, or until the bot ends for good. SIGHUP deploys a new process.
    pub(in crate::app::cli) async fn follow_signals(
        &self,
        signals: &BotSignals,
        stop: &CancellationToken,
    ) -> Result<(), CommandFailure> {
        let deploys = async {
            signals.deploy_requested().await;
            loop {
                tokio::select! {
                    // The result is in the log.
                    _ = self.deploy() => signals.deploy_requested().await,
                    () = signals.deploy_requested() => {}
                }
            }
        };
        self.run_until(stop, deploys).await
    }

    async fn run_until(
        &self,
        stop: &CancellationToken,
        meanwhile: impl Future<Output = ()>,
    ) -> Result<(), CommandFailure> {
        tokio::select! {
            () = stop.cancelled() => self.stop().await,
            _ = self.ended() => {}
            () = async { meanwhile.await; pending().await } => {}
        }
        let end = self.ended().await;
        if end == BotEnd::Exited {
            info!("the bot has exited with status 0, so the node stops too");
        }
        end.into_result()
    }
}
