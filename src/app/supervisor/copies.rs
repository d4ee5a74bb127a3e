//! Runs the copies of the bot that the cluster gives to this node.
//!
//! No process waits for a commit to be restarted or stopped, so a stalled disk only delays what the status shows.

use std::{future::pending, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    BotEnd, BotState, CopyOptions, CopyTrial, SupervisedBot, Supervisor, SupervisorError,
    process::FINISHES_FOR,
};
use crate::app::node::{CopyHost, Node};
use apolo_base::config::DeployOrder;
use apolo_base::log::{info, warn};
use apolo_base::model::ShardTotal;
use apolo_consensus::state::copies::{
    BotCopy, Copies, CopyCommand, CopyId, CopyReport, HostCode, HostFindings, StartReason,
};

/// How often to warn while the cluster does not accept this node as a host.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// How long a copy is paused while its node is cut off.
const PAUSE_MAX: Duration = Duration::from_mins(2);

/// The longest reason that gets into the replicated state.
const REASON_BYTES_MAX: usize = 512;

/// More notes than the deploy of one copy has.
pub(super) const NOTES_MAX: usize = 8;

/// A node with the bot's command.
#[derive(Debug)]
pub struct CopyRunner {
    supervisor: Supervisor,
    host: CopyHost,
}

/// Who decides where the bot runs.
#[derive(Clone, Copy, Debug)]
pub enum CopyPlacement {
    /// One copy runs on this node.
    Here,
    /// The cluster does. The number is that of `--bot-shards`.
    Cluster(Option<ShardTotal>),
}

impl CopyRunner {
    pub(crate) fn new(supervisor: Supervisor, node: &Node) -> Self {
        Self { supervisor, host: CopyHost::of(node) }
    }

    /// Runs the bot until `stop`, and the node until the bot has ended, so that the bot has REST until then. `stop` is also
    /// cancelled when the node ends by itself. `inspect` adds to the supervisor's findings.
    ///
    /// # Errors
    ///
    /// [`SupervisorError`].
    pub async fn run(
        supervisor: Supervisor,
        node: Node,
        placement: CopyPlacement,
        inspect: impl Future<Output = !>,
        stop: &CancellationToken,
    ) -> Result<(), SupervisorError> {
        let last_call = &supervisor.node.last_call.clone();
        let runner = Self::new(supervisor, &node);
        let open_ports = last_call.keep_ports_open();
        // The runner holds the store open, so it must be dropped before the node ends.
        let bot = async move {
            let _ended = (last_call.wanted.drop_guard_ref(), open_ports);
            let describe = runner.host.describe(runner.supervisor.findings.subscribe());
            let is_host = matches!(placement, CopyPlacement::Cluster(_)) || runner.host.is_alone();
            let data_dir = &runner.supervisor.node.data_dir;
            let running = async {
                match placement {
                    CopyPlacement::Here => return Box::pin(runner.run_here(stop)).await,
                    CopyPlacement::Cluster(total) => runner.run_placed(total, stop).await,
                }
                Ok(())
            };
            tokio::select! {
                end = Box::pin(running) => end,
                never = describe, if is_host => never,
                never = runner.host.describe_code(runner.supervisor.code.subscribe()), if is_host => never,
                never = inspect, if is_host => never,
                never = Box::pin(runner.host.end_abandoned_stops(data_dir)) => never,
            }
        };
        let node = async {
            let _ended = last_call.begun.drop_guard_ref();
            node.run(last_call.wanted.clone()).await
        };
        let called = async {
            last_call.begun.cancelled().await;
            stop.cancel();
        };
        let (bot, node, ()) = tokio::join!(Box::pin(bot), Box::pin(node), called);
        bot?;
        node.map_err(|error| SupervisorError::Node(Box::new(error)))
    }

    /// Runs until `stop`. Then it lets other hosts take over, and returns when all its processes have ended.
    async fn run_placed(&self, bot_shards: Option<ShardTotal>, stop: &CancellationToken) {
        let ending = CancellationToken::new();
        let follow_signals = async {
            stop.run_until_cancelled(self.deploy_on_request()).await;
            self.host.hand_off(&self.supervisor.signals.hurry).await;
            ending.cancel();
        };
        let follow_state = async {
            let Some(()) = stop.run_until_cancelled(self.offer(bot_shards)).await else { return };
            let mut running = FuturesUnordered::new();
            let mut last = CopyId(0);
            loop {
                tokio::select! {
                    (id, copy) = self.host.next_copy(last) => {
                        last = id;
                        running.push(self.keep(id, copy, &ending));
                    }
                    Some(()) = running.next() => {}
                    () = ending.cancelled() => return running.collect().await,
                }
            }
        };
        tokio::join!(Box::pin(follow_signals), Box::pin(follow_state));
    }

    /// Runs one copy on this node, until `stop` or until it ends for good.
    async fn run_here(&self, stop: &CancellationToken) -> Result<(), SupervisorError> {
        let bot = self.supervisor.start(CopyOptions::default());
        tokio::select! {
            end = bot.follow_signals(&self.supervisor.signals, stop) => end.map(drop),
            never = self.adopt(&bot) => never,
        }
    }

    /// Runs the bot of a single node of `apolo dev` until that node's last call, or until it ends for good. The runner holds
    /// the node's store open, so it ends with the bot.
    #[cfg(feature = "simulator")]
    pub(crate) fn run_for_dev(self) -> impl Future<Output = Result<BotEnd, SupervisorError>> {
        let open_ports = self.supervisor.node.last_call.keep_ports_open();
        async move {
            let _open_ports = open_ports;
            let bot = self.supervisor.start(CopyOptions::default());
            let adopt = async { Box::pin(self.adopt(&bot)).await };
            bot.run_until(&self.supervisor.node.last_call.begun, adopt).await
        }
    }

    /// Shows the bot of `apolo run` or `apolo dev` in the status, and lets `apolo deploy` reach it. That bot ignores the
    /// leader's plan, so only a single node does this.
    async fn adopt(&self, bot: &SupervisedBot) -> ! {
        if !self.host.is_alone() {
            pending::<!>().await;
        }
        self.host.offer(None, self.stops_first(), self.code(), self.findings()).await;
        let mut id = CopyId(0);
        loop {
            (id, _) = tokio::select! {
                next = self.host.next_copy(id) => next,
                never = self.host.stay_home() => never,
            };
            tokio::select! {
                _ = self.dismissed(id) => self.host.commit(CopyCommand::Ended(id)).await,
                never = self.report(id, bot) => never,
                never = self.deploy_in_turn(id, bot) => never,
                never = self.supervisor.replace_on_request(&self.host, id, bot) => never,
            }
        }
    }

    async fn deploy_on_request(&self) -> ! {
        loop {
            self.supervisor.signals.deploy.notified().await;
            if let Err(reason) = self.host.deploy().await {
                warn!(reason, "the deploy has not begun");
            }
        }
    }

    fn code(&self) -> HostCode {
        self.supervisor.code.borrow().clone()
    }

    fn findings(&self) -> HostFindings {
        self.supervisor.findings.borrow().clone()
    }

    fn stops_first(&self) -> bool {
        self.supervisor.rules.order == DeployOrder::StopFirst
    }

    async fn offer(&self, bot_shards: Option<ShardTotal>) {
        let offer =
            || self.host.offer(bot_shards, self.stops_first(), self.code(), self.findings());
        while timeout(WARN_EVERY, offer()).await.is_err() {
            warn!(
                "this node can't run the bot until the cluster has a quorum; `apolo status` says what is missing"
            );
        }
        info!(
            "this node runs the bot when the cluster chooses it; `apolo status` shows where the bot runs"
        );
    }

    /// Runs one copy until the cluster takes it away, except while this node is cut off.
    async fn keep(&self, id: CopyId, copy: BotCopy, ending: &CancellationToken) {
        let bot_shard = copy.bot_shard;
        let is_trial = copy.reason == StartReason::Trial;
        loop {
            tokio::select! {
                biased;
                () = ending.cancelled() => return,
                _ = self.dismissed(id) => break,
                () = self.may_start(id, is_trial) => {}
            }
            let trial = if is_trial && self.host.awaits_trial() {
                Some(CopyTrial::Release)
            } else {
                (self.host.is_successor(id) && !self.stops_first()).then_some(CopyTrial::Move)
            };
            // `!restart` must not take a node out of the cluster.
            let bot = self.supervisor.start(CopyOptions {
                shard: bot_shard,
                always_restarts: true,
                trial,
            });
            let _bar;
            tokio::select! {
                () = ending.cancelled() => {}
                has_moved = self.dismissed(id) => {
                    info!(has_moved, "this node's copy of the bot is no longer needed");
                    let has_delay = has_moved && self.supervisor.rules.stop_delay.is_some();
                    if has_delay {
                        ending.run_until_cancelled(self.await_commands(id, &bot)).await;
                    }
                    _bar = self.supervisor.node.connections.bar(bot_shard, None);
                    if has_moved && !has_delay {
                        sleep(FINISHES_FOR).await;
                    }
                }
                BotEnd::FailedTrial(reason) = bot.ended() => {
                    ending.run_until_cancelled(self.host.judge(id, Some(shortened(&reason)))).await;
                    break;
                }
                () = self.pause_while_cut_off(id, &bot) => {}
                never = self.report(id, &bot) => never,
                never = self.deploy_in_turn(id, &bot) => never,
                never = self.supervisor.replace_on_request(&self.host, id, &bot) => never,
            }
            bot.stop().await;
        }
        ending.run_until_cancelled(self.host.commit(CopyCommand::Ended(id))).await;
    }

    /// Lets a copy that has moved finish its commands. A deploy of its successor would have to wait for that.
    async fn await_commands(&self, id: CopyId, bot: &SupervisedBot) {
        let deploy = self.host.copies().deploy;
        let is_deploy_due = |copies: &Copies| {
            copies.deploy != deploy
                || copies.rivals(id).any(|(successor, _)| copies.deploying() == Some(successor))
        };
        let deploys = self.supervisor.node.signs.deploys();
        tokio::select! {
            () = bot.stop_after_delay() => {}
            () = deploys.until_in_the_way(id) => {}
            () = self.host.until(|state| is_deploy_due(state.copies())) => {}
            () = self.host.cut_off() => {}
        }
    }

    async fn may_start(&self, id: CopyId, is_trial: bool) {
        // Under `--deploy stop-first`, a trial is placed while the old copy still stops.
        self.host
            .until(|state| !is_trial || !state.copies().rivals(id).any(|(_, old)| old.is_stopping))
            .await;
        self.host.leased().await;
    }

    /// Keeps the copy's timers from running beside those of a successor. If the whole cluster has lost its quorum, there is
    /// none, and the bot goes on without a restart. Returns when the process has to end.
    async fn pause_while_cut_off(&self, id: CopyId, bot: &SupervisedBot) {
        loop {
            self.host.cut_off().await;
            if self.host.keeps_copies() {
                continue;
            }
            metrics::counter!("apolo_bot_copies_cut_off_total").increment(1);
            // A paused process would keep its locks, and lose what it has not saved if it is killed.
            if self.stops_first() || self.host.awaits_trial() || !bot.pause().await {
                return warn!(
                    "this node is cut off from its cluster, so it stops its copy of the bot"
                );
            }
            warn!("this node is cut off from its cluster, so it pauses its copy of the bot");
            let is_back = timeout(PAUSE_MAX, self.host.leased()).await.is_ok();
            let copies = self.host.copies();
            let is_needed = copies.placed.get(&id).is_some_and(|copy| !copy.is_stopping);
            if !is_back || !is_needed || copies.rivals(id).any(|(other, _)| other > id) {
                return warn!(has_successor = is_back, "the paused copy of the bot is ended");
            }
            info!("this node is back in its cluster, and its copy of the bot goes on");
            bot.resume();
        }
    }

    /// Waits until the copy has to stop. Returns whether a successor has just taken over from it.
    async fn dismissed(&self, id: CopyId) -> bool {
        let find = |copies: &Copies| {
            let has_moved =
                || copies.rivals(id).any(|(other, rival)| other > id && rival.report.is_ready);
            copies.placed.get(&id).is_none_or(|copy| copy.is_stopping).then(has_moved)
        };
        self.host.wait_for(find).await
    }

    /// Commits what the copy does. Crashes are counted even while a commit hangs.
    async fn report(&self, id: CopyId, bot: &SupervisedBot) -> ! {
        let mut states = bot.states();
        let (sender, mut reports) = watch::channel(CopyReport::default());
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
        tokio::join!(count, commit, self.confirm(id, bot)).1
    }

    /// Tells the cluster that the copy works, or that it has stopped, for as long as that is so.
    async fn confirm(&self, id: CopyId, bot: &SupervisedBot) {
        let mut states = bot.states();
        loop {
            let state = states.borrow_and_update().clone();
            let works = matches!(state, BotState::Ready { has_passed: true, .. });
            tokio::select! {
                biased;
                changed = states.changed() => if changed.is_err() { return },
                never = self.host.confirm(id), if works => never,
                never = self.host.confirm_stop(id), if state == BotState::Stopped => never,
            }
        }
    }

    /// Replaces the copy's process whenever a deploy has come to it. A move ends first.
    async fn deploy_in_turn(&self, id: CopyId, bot: &SupervisedBot) -> ! {
        loop {
            let turn = |copies: &Copies| {
                (copies.deploying() == Some(id) && copies.rivals(id).next().is_none())
                    .then_some(copies.deploy)
            };
            let number = self.host.wait_for(turn).await;
            let (sender, mut notes) = mpsc::channel(NOTES_MAX);
            let pass_notes = async {
                while let Some(note) = notes.recv().await {
                    self.host.note_deploy(number, note).await;
                }
            };
            let deploy = async {
                self.supervisor.check_crashes(number)?;
                let options = self.supervisor.node.signs.deploys().options_of(number);
                tokio::join!(bot.deploy_with_notes(sender, options), pass_notes).0
            };
            let failure = tokio::select! {
                deployed = Box::pin(deploy) => deployed.err().map(|error| shortened(&error.to_string())),
                () = self.host.wait_for(|copies| (copies.deploy != number).then_some(())) => continue,
            };
            self.host.commit_code(self.code()).await;
            self.host.commit(CopyCommand::Deployed { copy: id, number, failure }).await;
        }
    }
}

fn note(report: &mut CopyReport, state: &BotState) {
    report.is_ready = matches!(state, BotState::Ready { .. });
    match state {
        BotState::Ready { .. } | BotState::Stopped => report.ends_since_ready = 0,
        BotState::Crashed { status, in_a_row, .. } => {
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
