//! Lets a new process load its guilds, and then prove that it stays alive.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{DeployError, Reports};
use crate::app::supervisor::{
    BotState, ProcessReport,
    phase::{Outcome, Trial},
    process::{ProcessEnd, StartedProcess},
    readiness::{ProcessClaims, ShardSession},
    task::Supervision,
};
use apolo_base::config::DeployOrder;
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::log::{info, warn};

/// How long a new process may take to get all guilds. Libraries start a shard every five seconds.
pub(super) const READY_WITHIN: Duration = Duration::from_mins(15);

/// How long it must then stay alive. discord.py calls `on_ready` two seconds after the last guild. The old process's
/// timers run meanwhile, so this is short.
pub(in crate::app::supervisor) const TRIAL: Duration = Duration::from_secs(5);

/// How often a trial may begin. A manager may replace its children for ever.
const TRIALS_MAX: usize = 8;

/// How long a new process that has logged out may take to log in again. It would count as hung after 20 s.
const NEXT_LOGIN_WITHIN: Duration = Duration::from_secs(15);

/// A process that crashes may close its connection first, and its exit status says more.
const EXITS_WITHIN: Duration = Duration::from_millis(250);

impl Supervision {
    /// Waits until the new process has its guilds.
    pub(in crate::app::supervisor) async fn load(&mut self, trial: Trial) -> Outcome {
        let within =
            self.deploy.timeout().map_or(READY_WITHIN, |timeout| timeout.max(READY_WITHIN));
        let goal: fn(&ProcessClaims) -> bool = match trial {
            Trial::Beside => {
                return self.watch_new(trial, async |new| load_beside(new, within).await).await;
            }
            // A bot on the WebSocket API never has a claim.
            Trial::Alone => |claims| claims.is_ready() || !claims.uses_gateway(),
            Trial::Copy(_) => ProcessClaims::is_ready,
        };
        let loaded = async |new: &mut StartedProcess| {
            reach(new, goal, within).await.map_or_else(Outcome::Failed, |()| Outcome::Done)
        };
        self.watch_new(trial, loaded).await
    }

    /// Waits until the new process has passed its trial.
    pub(in crate::app::supervisor) async fn prove(&mut self, trial: Trial) -> Outcome {
        if let Some(new) = &self.running
            && trial == Trial::Alone
            && new.claims.is_ready()
        {
            let pid = new.tree.process.id();
            self.state.send_replace(BotState::Ready { pid, has_passed: false });
        }
        self.watch_new(trial, prove).await
    }

    /// Does a part of the new process's trial, unless that fails in another way first.
    async fn watch_new(
        &mut self,
        trial: Trial,
        part: impl AsyncFnOnce(&mut StartedProcess) -> Outcome,
    ) -> Outcome {
        let timeout = self.deploy.timeout();
        let new = if trial == Trial::Beside { &self.other } else { &self.running };
        let Some(new) = new else { return Outcome::Failed(DeployError::NeverReady) };
        let is_bot_down =
            trial == Trial::Alone || self.supervisor.rules.order == DeployOrder::StopFirst;
        let overdue = self.supervisor.until_overdue(new, timeout);
        let watched = async {
            match &mut self.running {
                _ if trial == Trial::Beside => self.watch_overlap(part).await,
                Some(new) => part(new).await,
                None => Outcome::Failed(DeployError::NeverReady),
            }
        };
        tokio::select! {
            biased;
            outcome = Box::pin(watched) => outcome,
            reason = Box::pin(overdue), if is_bot_down || timeout.is_some() => Outcome::Failed(reason),
        }
    }
}

async fn load_beside(new: &mut StartedProcess, within: Duration) -> Outcome {
    for _ in 0..TRIALS_MAX {
        if let Err(reason) =
            reach(new, |claims| claims.is_ready() || claims.is_spare(), within).await
        {
            return Outcome::Failed(reason);
        }
        if new.claims.is_ready() {
            return Outcome::Done;
        }
        if new.claims.is_spare_by_setting() {
            return Outcome::Interrupted;
        }
        // Takeovers are paused, as after a successor on another node has failed. The old process must not make way for
        // a new one that may have the same fault.
        new.claims.allow_takeovers().await;
    }
    Outcome::Failed(DeployError::Late)
}

pub(in crate::app::supervisor) async fn prove(new: &mut StartedProcess) -> Outcome {
    new.trials += 1;
    let tried = new.claims.connected();
    match pass_trial(new).await {
        Ok(()) => Outcome::Done,
        Err(DeployError::Disconnected) => match goes_on(new, &tried).await {
            Ok(true) if new.trials < TRIALS_MAX => {
                info!("another client of the new process takes over, so its trial begins anew");
                Outcome::Displaced
            }
            Ok(_) => Outcome::Failed(DeployError::Disconnected),
            Err(end) => Outcome::Failed(DeployError::EndedOnTrial(end)),
        },
        Err(reason) => Outcome::Failed(reason),
    }
}

/// Waits until a new process has come this far.
async fn reach(
    new: &mut StartedProcess,
    goal: fn(&ProcessClaims) -> bool,
    within: Duration,
) -> Result<(), DeployError> {
    let bypass = new.until_bypass();
    let late = Box::pin(new.claims.time_limit(within));
    let reached = async {
        while !goal(&new.claims) {
            let before = new.claims.connected();
            new.until(|claims| goal(claims) || claims.connections() != before.len())
                .await
                .map_err(DeployError::Ended)?;
            // A manager would start its child again and again.
            if new.claims.connections() < before.len()
                && !new.claims.lacks_discord()
                && !goes_on(new, &before).await.map_err(DeployError::Ended)?
            {
                let end =
                    timeout(EXITS_WITHIN, new.until(|_| false)).await.ok().and_then(Result::err);
                return Err(end.map_or(DeployError::NeverReady, DeployError::Ended));
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        reached = reached => reached,
        () = late => Err(DeployError::Late),
        () = bypass => Err(DeployError::Bypasses),
    }
}

/// Whether another client carries on for those of these sessions that have ended. A script may log in and out before the
/// bot itself logs in.
async fn goes_on(new: &mut StartedProcess, earlier: &[ShardSession]) -> Result<bool, ProcessEnd> {
    if !new.claims.has_logged_out(earlier) {
        return Ok(new.claims.has_replaced(earlier));
    }
    new.claims.allow_takeovers().await;
    let next = timeout(NEXT_LOGIN_WITHIN, new.until(|claims| claims.start.has_client())).await;
    next.map_or(Ok(false), |logged_in| logged_in.map(|()| true))
}

/// A wrapper or a sharding manager may outlive the process that has crashed, so the connection counts too.
pub(in crate::app::supervisor) async fn pass_trial(
    new: &mut StartedProcess,
) -> Result<(), DeployError> {
    let was_ready = new.claims.is_ready();
    let reports = Reports::of(Some(&*new));
    if was_ready {
        new.ready_after.get_or_insert_with(|| new.started_at.elapsed());
    }
    let is_gone = |claims: &ProcessClaims| was_ready && !claims.is_ready();
    if let Ok(ended) = timeout(TRIAL, new.until(is_gone)).await {
        return Err(ended.map_or_else(DeployError::EndedOnTrial, |()| DeployError::Disconnected));
    }
    // A process whose event loop is blocked keeps its connection.
    let has_answered = new.claims.ask_for_pongs();
    let is_over = |claims: &ProcessClaims| {
        has_answered() && !claims.start.has_untried_client(TRIAL, Instant::now())
            || is_gone(claims)
            || is_planted(PlantedFault::UnansweredTrial)
    };
    let over = timeout(READY_WITHIN, new.until(is_over)).await;
    over.map_err(|_| DeployError::Late)?.map_err(DeployError::EndedOnTrial)?;
    let ProcessReport { code_error, other_error, .. } = reports.read().await;
    if let Some(error) = code_error.or(other_error) {
        warn!(
            error,
            "a ready listener of the bot has failed, or other work of its start; the bot's own output may say why"
        );
    }
    new.has_passed = was_ready && new.claims.is_ready();
    if is_gone(&new.claims) { Err(DeployError::Disconnected) } else { Ok(()) }
}
