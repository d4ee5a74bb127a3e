//! Runs the copies of the bot that the cluster gives to this node.
//!
//! No process waits for a commit to be restarted or stopped, so a stalled disk only delays what the status shows.

use std::{convert::Infallible, future::pending, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::Inspector;
use super::supervise::{
    BotSignals, BotState, CopyOptions, FINISHES_FOR, SupervisedBot, Supervisor,
};
use crate::app::cli::CommandFailure;
use crate::app::node::CopyHost;
use crate::base::log::{info, warn};
use crate::base::model::{BotShard, ShardTotal};
use crate::consensus::state::copies::{Copies, CopyCommand, CopyId, CopyReport};

/// How often to warn while the cluster does not accept this node as a host.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// The longest reason that gets into the replicated state.
const REASON_BYTES_MAX: usize = 512;

/// A node with the bot's command.
#[derive(Debug)]
pub(in crate::app::cli) struct CopyRunner {
    pub(in crate::app::cli) supervisor: Supervisor,
    pub(in crate::app::cli) host: CopyHost,
    pub(in crate::app::cli) inspector: Inspector,
    pub(in crate::app::cli) bot_shards: Option<ShardTotal>,
    pub(in crate::app::cli) stops_first: bool,
}

impl CopyRunner {
    /// Runs until `stop`. Then it lets other hosts take over, and returns when all its processes have ended.
    pub(in crate::app::cli) async fn run(&self, signals: &BotSignals, stop: &CancellationToken) {
        let ending = CancellationToken::new();
        let follow_signals = async {
            stop.run_until_cancelled(self.deploy_on_request(signals)).await;
            self.host.hand_off(&signals.hurry()).await;
            ending.cancel();
        };
        let follow_state = async {
            let Some(()) = stop.run_until_cancelled(self.offer()).await else { return };
            let (mut running, mut last) = (FuturesUnordered::new(), CopyId(0));
            loop {
                tokio::select! {
                    (id, copy) = self.host.next_copy(last) => {
                        last = id;
                        running.push(self.keep(id, copy.bot_shard, &ending));
                    }
                    Some(()) = running.next() => {}
                    () = ending.cancelled() => return running.collect().await,
                }
            }
        };
        let inspect = ending.run_until_cancelled(self.inspector.run(&self.host, &self.supervisor));
        tokio::join!(Box::pin(inspect), Box::pin(follow_signals), Box::pin(follow_state));
    }

    /// Runs one copy on this node, until `stop` or until it ends for good.
    pub(in crate::app::cli) async fn run_here(
        &self,
        signals: &BotSignals,
        stop: &CancellationToken,
    ) -> Result<(), CommandFailure> {
        let bot = self.supervisor.start(CopyOptions::default());
        tokio::select! {
            end = bot.follow_signals(signals, stop) => end,
            never = self.adopt(&bot) => match never {},
            never = self.inspector.run(&self.host, &self.supervisor), if self.host.is_alone() => match never {},
        }
    }

    /// Shows the bot of `apolo run` in the status, and lets `apolo deploy` reach it. That bot ignores the leader's
    /// plan, so only a single node does this.
    async fn adopt(&self, bot: &SupervisedBot) -> Infallible {
        if !self.host.is_alone() {
            return pending().await;
        }
        self.host.offer(None, self.stops_first).await;
        let mut id = CopyId(0);
        loop {
            (id, _) = self.host.next_copy(id).await;
            tokio::select! {
                _ = self.dismissed(id) => self.host.commit(CopyCommand::Ended(id)).await,
                never = self.report(id, bot) => match never {},
                never = self.deploy_in_turn(id, bot) => match never {},
            }
        }
    }

    async fn deploy_on_request(&self, signals: &BotSignals) -> Infallible {
        loop {
            signals.deploy_requested().await;
            if let Err(reason) = self.host.deploy().await {
                warn!(reason, "the deploy has not begun");
            }
        }
    }

    async fn offer(&self) {
        while timeout(WARN_EVERY, self.host.offer(self.bot_shards, self.stops_first)).await.is_err()
        {
            warn!(
                "this node can't run the bot until the cluster has a quorum and data format 10; `apolo status` says what is missing"
            );
        }
        info!(
            "this node runs the bot when the cluster chooses it; `apolo status` shows where the bot runs"
        );
    }

    /// Runs one copy until the cluster takes it away, except while this node is cut off.
    async fn keep(&self, id: CopyId, bot_shard: Option<BotShard>, ending: &CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = ending.cancelled() => return,
                _ = self.dismissed(id) => break,
                () = self.host.leased() => {}
            }
            let bot = self.supervisor.start(options(bot_shard));
            let _bar;
            tokio::select! {
                () = ending.cancelled() => {}
                has_moved = self.dismissed(id) => {
                    _bar = self.supervisor.bar(bot_shard);
                    info!(has_moved, "this node's copy of the bot is no longer needed");
                    if has_moved {
                        sleep(FINISHES_FOR).await;
                    }
                }
                () = self.host.cut_off() => {
                    warn!("this node is cut off from its cluster, so it stops its copy of the bot");
                    metrics::counter!("apolo_bot_copies_cut_off_total").increment(1);
                }
                never = self.report(id, &bot) => match never {},
                never = self.deploy_in_turn(id, &bot) => match never {},
            }
            bot.stop().await;
        }
        ending.run_until_cancelled(self.host.commit(CopyCommand::Ended(id))).await;
    }

    /// Waits until the copy has to stop. Returns whether a successor has just taken over from it.
    async fn dismissed(&self, id: CopyId) -> bool {
        let find = |copies: &Copies| {
            let has_moved =
                || copies.rivals(id).any(|(other, it)| other > id && it.report.is_ready);
            copies.placed.get(&id).is_none_or(|copy| copy.is_stopping).then(has_moved)
        };
        self.host.wait_for(find).await
    }

    /// Commits what the copy does. Crashes are counted even while a commit hangs.
    async fn report(&self, id: CopyId, bot: &SupervisedBot) -> Infallible {
        let (mut states, (sender, mut reports)) =
            (bot.states(), watch::channel(CopyReport::default()));
        let count = async {
            states.mark_changed();
            while states.changed().await.is_ok() {
                sender.send_modify(|report| note(report, &states.borrow_and_update()));
            }
        };
        let commit = async {
            loop {
                let report = reports.borrow_and_update().clone();
                // Comparing with the state also corrects an earlier report that was committed late.
                let differs =
                    |copies: &Copies| (copies.placed.get(&id)?.report != report).then_some(());
                tokio::select! {
                    () = self.host.wait_for(differs) => self.host.commit(CopyCommand::Report(id, report.clone())).await,
                    _ = reports.changed() => {}
                }
            }
        };
        tokio::join!(count, commit).1
    }

    /// Replaces the copy's process whenever a deploy has come to it. A move ends first.
    async fn deploy_in_turn(&self, id: CopyId, bot: &SupervisedBot) -> Infallible {
        loop {
            let turn = |copies: &Copies| {
                (copies.deploying() == Some(id) && copies.rivals(id).next().is_none())
                    .then_some(copies.deploy)
            };
            let number = self.host.wait_for(turn).await;
            self.supervisor.findings.send_modify(|it| {
                if std::mem::replace(&mut it.deploy, number) != number {
                    it.taken_port = None;
                }
            });
            let failure = tokio::select! {
                deployed = bot.deploy() => deployed.err().as_deref().map(shortened),
                () = self.host.wait_for(|it| (it.deploy != number).then_some(())) => continue,
            };
            self.host.commit(CopyCommand::Deployed { copy: id, number, failure }).await;
        }
    }
}

/// A copy is started again after any end, because `!restart` must not take a node out of the cluster.
fn options(shard: Option<BotShard>) -> CopyOptions {
    let variables = shard.into_iter().flat_map(|BotShard { index, total }| {
        [
            ("SHARD_ID", index.to_string()),
            ("SHARDS", format!("[{index}]")),
            ("SHARD_COUNT", total.to_string()),
            ("APOLO_BOT_SHARD", format!("{index}/{total}")),
        ]
    });
    CopyOptions { variables: variables.collect(), shard, always_restarts: true }
}

fn note(report: &mut CopyReport, state: &BotState) {
    report.is_ready = matches!(state, BotState::Ready { .. });
    match state {
        BotState::Ready { .. } => report.ends_since_ready = 0,
        BotState::Crashed { status, in_a_row } => {
            report.restarts += 1;
            report.ends_since_ready = *in_a_row;
            report.last_end = Some(shortened(status));
        }
        BotState::Starting { .. } | BotState::Ended(_) => {}
    }
}

fn shortened(reason: &str) -> String {
    reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
}
