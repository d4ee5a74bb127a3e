//! The order of the steps for a bot with several processes: one machine first, and then all others at once.
//!
//! ```text
//!  a ship       first: Try, replace all, --check ──▶ each other: Try, replace all ──▶ each: Update
//!  --rollback   first: Try, replace one ─────────────────────────────────────────────▶ each: Update, replace all
//!  a failure    first: GoBack ──▶ each changed one: GoBack, replace what has other code
//! ```
//!
//! Until `Update`, a machine can go back, and does so by itself without its connection.

use std::{cell::RefCell, collections::VecDeque};

use futures_util::future::join_all;
use tokio::time::Instant;

use super::{BotLeft, Machines, Prepared, Shipment, crashes::RunCrashes};
use crate::app::cli::ship::{
    cluster::Cluster,
    protocol::{BotStop, Commit, NextProcess, Revision, Step},
};
use apolo_base::model::BOT_SHARDS_MAX;

/// How often a machine is asked again after a process has moved instead of being replaced.
const MOVES_MAX: usize = 3;

/// How a machine replaces its processes.
#[derive(Clone, Copy)]
pub(super) struct Pace<'a> {
    is_urgent: bool,
    processes_max: usize,
    moves_max: usize,
    /// Set if crashes end the run.
    crashes: Option<&'a RefCell<RunCrashes>>,
}

impl Pace<'_> {
    /// All processes, whatever becomes of the new ones.
    pub(super) const fn all(is_urgent: bool) -> Self {
        let processes_max = BOT_SHARDS_MAX as usize;
        Self { is_urgent, processes_max, moves_max: MOVES_MAX, crashes: None }
    }
}

impl<M: Machines> Prepared<'_, M> {
    /// Tries the commit on the first machine. Unless this is a rollback, it then checks it, and tries it on the others.
    pub(super) async fn try_in_stages(&self) -> Result<(), String> {
        let shipment = &self.shipment;
        if self.is_rollback {
            // The commit has passed before, but a migration may keep it from starting now. One process shows that.
            // If the bad code has crashed its way off this machine meanwhile, the rollback is needed all the more.
            shipment.build(self.first, &self.release.commit).await?;
            let pace = Pace { processes_max: 1, ..Pace::all(true) };
            return shipment.replace(self.first, pace).await.map(drop);
        }
        let crashes = RefCell::new(RunCrashes::default());
        crashes.borrow_mut().observe(&self.before, Instant::now());
        let pace = Pace { crashes: Some(&crashes), ..Pace::all(false) };

        // A process may move because the commit does not work.
        let tried = self.try_on_first(Pace { moves_max: 0, ..pace }).await?;
        let now = self.check(self.first).await?;
        crashes.borrow_mut().observe(&now, Instant::now());
        crashes.borrow().judge()?;
        if !tried.is_empty() && !now.running_here().any(|copy| tried.contains(&copy.bot_shard)) {
            return Err(shipment.has_left(self.first));
        }

        let commit = &self.release.commit;
        let mut others = shipment.those(|machine| machine.has_node);
        others.retain(|nth| *nth != self.first);
        join_all(others.into_iter().map(|nth| shipment.try_on_other(nth, commit, pace))).await;
        crashes.into_inner().judge()
    }

    /// Returns the bot shards that it has replaced.
    async fn try_on_first(&self, pace: Pace<'_>) -> Result<Vec<u32>, String> {
        let shipment = &self.shipment;
        let has_built = shipment.build(self.first, &self.release.commit).await?;
        let tried = shipment.replace(self.first, pace).await?;
        if has_built && tried.is_empty() {
            return Err(shipment.has_left(self.first));
        }
        Ok(tried)
    }
}

impl<M: Machines> Shipment<'_, M> {
    /// Replaces a machine's outdated processes one by one, so that it needs room for only one more. Returns their bot shards.
    pub(super) async fn replace(&self, nth: usize, pace: Pace<'_>) -> Result<Vec<u32>, String> {
        let mut replaced = Vec::new();
        let mut moves = 0;
        while replaced.len() < pace.processes_max {
            if let Some(crashes) = pace.crashes {
                let now: Cluster = self.ask(nth, Step::Look).await?;
                crashes.borrow_mut().observe(&now, Instant::now());
                crashes.borrow().judge()?;
            }
            let began = Instant::now();
            match self.ask(nth, Step::ReplaceNext { is_urgent: pace.is_urgent }).await? {
                NextProcess::NoneLeft => break,
                NextProcess::Replaced(bot_shard) => {
                    replaced.push(bot_shard);
                    if let Some(crashes) = pace.crashes {
                        crashes.borrow_mut().note_replaced(bot_shard, began);
                    }
                }
                NextProcess::Moved(_) if moves < pace.moves_max => moves += 1,
                NextProcess::Moved(bot_shard) => {
                    return Err(format!(
                        "bot shard {bot_shard} has moved meanwhile; if the bot keeps crashing, use --stop"
                    ));
                }
            }
        }
        Ok(replaced)
    }

    /// Undoes a run. Returns the names of the machines where that has failed, and the bot's state.
    pub(super) async fn go_back_in_stages(&self, first: usize) -> (Vec<String>, BotLeft) {
        let mut changed = self.those(|machine| machine.is_changed.get());
        changed.sort_by_key(|nth| *nth != first);
        let mut waiting = VecDeque::from(changed);
        let mut failed = Vec::new();

        // A build can fail everywhere, as without a registry, and would then ruin each folder. So one machine tries.
        let mut back = None;
        while let Some(nth) = waiting.pop_front() {
            if self.insist::<()>(nth, Step::GoBack(BotStop::No)).await.is_ok() {
                back = Some(nth);
                break;
            }
            failed.push(nth);
            if self.machines[nth].is_connected.get() {
                failed.extend(waiting.drain(..));
            }
        }
        let returns = back.into_iter().chain(waiting).map(|nth| async move {
            let is_built = back == Some(nth)
                || self.insist::<()>(nth, Step::GoBack(BotStop::No)).await.is_ok();
            if is_built && self.replace(nth, Pace::all(true)).await.is_ok() {
                None
            } else {
                Some(nth)
            }
        });
        failed.extend(join_all(returns).await.into_iter().flatten());

        let broken: Vec<_> = failed.into_iter().map(|nth| self.machines[nth].name()).collect();
        let Some(now) = self.await_moves().await else {
            // A machine may have stopped the bot for its way back, and then have failed.
            let may_be_stopped = !broken.is_empty();
            return (broken, if may_be_stopped { BotLeft::Unknown } else { BotLeft::Started });
        };
        if back.is_some() && broken.is_empty() {
            if self.can_keep() && now.has_failure() {
                let _ = self.ask::<()>(self.informant.get(), Step::KeepProcesses).await;
            } else if now.has_failed_host {
                let _ = self.deploy(true).await;
            }
        }
        self.drain(&broken).await;
        (broken, if now.is_stopped { BotLeft::Stopped } else { BotLeft::Started })
    }

    /// A commit that fails only here has still passed. So this machine alone goes back, and then lacks it.
    async fn try_on_other(&self, nth: usize, commit: &Commit, pace: Pace<'_>) {
        let machine = &self.machines[nth];
        let Err(why) = self.fetch_and_try(nth, commit, pace).await else { return };
        let ends_run = pace.crashes.is_some_and(|crashes| crashes.borrow().judge().is_err());
        // After a broken connection, `Update` opens a new one.
        if ends_run || !machine.is_connected.get() {
            return;
        }
        self.links.warn(&format!("{} does not get {commit}: {why}", machine.label));
        machine.has_failed.set(true);
        if machine.is_changed.get()
            && self.ask::<()>(nth, Step::GoBack(BotStop::No)).await.is_ok()
            && self.replace(nth, Pace::all(true)).await.is_ok()
        {
            machine.is_changed.set(false);
        }
    }

    async fn fetch_and_try(
        &self,
        nth: usize,
        commit: &Commit,
        pace: Pace<'_>,
    ) -> Result<(), String> {
        let machine = &self.machines[nth];
        if !machine.runs_bot && !machine.has(commit) {
            self.ask::<Commit>(nth, Step::Fetch(Revision::Exactly(commit.clone()))).await?;
        }
        self.build(nth, commit).await?;
        self.replace(nth, pace).await.map(drop)
    }

    /// Returns whether the machine has needed that.
    async fn build(&self, nth: usize, commit: &Commit) -> Result<bool, String> {
        if self.machines[nth].has(commit) {
            return Ok(false);
        }
        self.machines[nth].is_changed.set(true);
        self.ask::<()>(nth, Step::Try(commit.clone(), BotStop::No)).await?;
        Ok(true)
    }

    fn has_left(&self, nth: usize) -> String {
        let node = self.machines[nth].name();
        format!("the bot has left {node} meanwhile; if it keeps crashing, use --stop")
    }
}
