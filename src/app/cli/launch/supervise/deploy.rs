//! Replaces the process of a copy with a new one.

use std::{future::pending, io, time::Duration};

use rustix::process::Signal;
use tokio::{sync::mpsc, time::timeout};

use super::{
    BotState, handle::DeployRequest, life::EndsInARow, process::StartedProcess,
    readiness::ProcessClaims, reports::PortConflict, restart::Supervision,
};
use crate::base::config::DeployOrder;
use crate::base::log::{error, info, warn};

/// How long a new process may take to get all guilds. Libraries start a shard every five seconds.
const READY_WITHIN: Duration = Duration::from_mins(15);

/// How long it must then stay alive. discord.py calls `on_ready` two seconds after the last guild. The old process's
/// timers run meanwhile, so this is short.
const TRIAL: Duration = Duration::from_secs(5);

/// How long a failed deploy waits for the old process to identify again. The next deploy would take that IDENTIFY for
/// its new process.
const RETURNS_WITHIN: Duration = Duration::from_secs(30);

const STOP_FIRST_ADVICE: &str =
    "if the bot can't run twice, because it holds a port or a lock, use `--deploy stop-first`";

/// The deploys that wait for their turn.
#[derive(Debug)]
pub(super) struct DeployRequests {
    channel: mpsc::Receiver<DeployRequest>,
    next: Option<DeployRequest>,
}

impl DeployRequests {
    pub(super) const fn new(channel: mpsc::Receiver<DeployRequest>) -> Self {
        Self { channel, next: None }
    }

    /// Waits for the next one. Cancel safe.
    pub(super) async fn take(&mut self) -> DeployRequest {
        if let Some(next) = self.next.take() {
            return next;
        }
        let Some(next) = self.channel.recv().await else { return pending().await };
        next
    }

    /// Waits until there is one, and leaves it. Cancel safe.
    async fn any(&mut self) {
        self.next = Some(self.take().await);
    }
}

impl Supervision {
    pub(super) async fn deploy(&mut self, later: &mut DeployRequests) -> Result<(), String> {
        info!("deploying a new process of the bot");
        self.has_run = true;
        if let Some(node) = &self.supervisor.node {
            node.allow_takeovers().await;
        }
        let can_go_on = self.running.as_ref().is_some_and(|it| !it.life.is_hung());
        let deployed = match self.supervisor.order {
            DeployOrder::Auto | DeployOrder::StartFirst if can_go_on => {
                self.start_first(later).await
            }
            _ => self.stop_first(later).await,
        };
        if deployed.is_ok() {
            self.ends = EndsInARow::default();
            info!("the deploy is done");
        }
        deployed
    }

    async fn start_first(&mut self, later: &mut DeployRequests) -> Result<(), String> {
        // 1. Start the new process, and wait until it has taken over.
        let new = self.start_process().map_err(|error| old_goes_on(not_started(&error)))?;
        let new = self.other.insert(new);
        let old = self.running.as_ref().filter(|_| self.supervisor.order == DeployOrder::Auto);
        let conflict = PortConflict(old.and_then(|it| it.reports.clone()).zip(new.reports.clone()));
        let trial = async {
            reach(new, later, |it| it.is_ready() || it.is_spare()).await?;
            if new.claims.is_spare() {
                return Ok(true);
            }
            // 2. Keep the old one until the new one has passed its trial.
            pass_trial(new).await.map(|()| false)
        };
        let tried: Result<bool, String> = tokio::select! {
            tried = trial => tried,
            () = conflict.arises() => Err("the new process has found a port in use".to_owned()),
        };
        if let Some(port) = conflict.port().await.filter(|_| later.next.is_none()) {
            return self.repeat_as_stop_first(port, later).await;
        }
        if tried == Ok(true) {
            return self.make_way_for_spare(later).await;
        }
        if let Err(reason) = tried {
            let is_replaced = later.next.is_some();
            let reason = old_goes_on(if is_replaced {
                reason
            } else {
                format!("{reason}; {STOP_FIRST_ADVICE}")
            });
            self.fall_back().await;
            return Err(reason);
        }
        // 3. Stop the old one, which gets no events any more.
        info!("the new process of the bot takes over, and the old one is stopped");
        std::mem::swap(&mut self.running, &mut self.other);
        if let Some(old) = &mut self.other {
            old.end(Signal::TERM).await;
        }
        self.other = None;
        // The new process may have needed the port only while the old one was ending.
        match conflict.port().await {
            Some(port) => self.repeat_as_stop_first(port, later).await,
            None => Ok(()),
        }
    }

    async fn repeat_as_stop_first(
        &mut self,
        port: u16,
        later: &mut DeployRequests,
    ) -> Result<(), String> {
        warn!(
            port,
            "the new process needs a port that the old one holds, so the deploy is repeated as stop-first"
        );
        self.supervisor.findings.send_modify(|it| it.taken_port = Some(port));
        self.stop_all(Signal::TERM).await;
        (self.running, self.other) = (None, None);
        self.stop_first(later).await
    }

    /// Ends the new process, and waits until the old one has its bot shards back.
    async fn fall_back(&mut self) {
        let (Some(old), Some(new)) = (&mut self.running, &mut self.other) else { return };
        let taken = new.claims.sessions();
        new.discard().await;
        self.other = None;
        let is_back = |it: &ProcessClaims| {
            it.is_ready() && !it.sessions().iter().any(|session| taken.contains(session))
        };
        if !taken.is_empty() {
            drop(timeout(RETURNS_WITHIN, old.until(is_back)).await);
        }
    }

    /// With `--spares`, the new process gets nothing before the old one has ended.
    async fn make_way_for_spare(&mut self, later: &mut DeployRequests) -> Result<(), String> {
        self.stop_running().await;
        self.running = self.other.take();
        self.try_only_process(later).await
    }

    async fn stop_first(&mut self, later: &mut DeployRequests) -> Result<(), String> {
        self.stop_running().await;
        self.start_running().map_err(|error| none_goes_on(not_started(&error)))?;
        self.try_only_process(later).await
    }

    async fn stop_running(&mut self) {
        if let Some(old) = &mut self.running {
            old.stop(Signal::TERM).await;
        }
        self.running = None;
    }

    async fn try_only_process(&mut self, later: &mut DeployRequests) -> Result<(), String> {
        let Some(new) = &mut self.running else { return Ok(()) };
        // A bot on the WebSocket API never has a claim.
        reach(new, later, |it| it.is_ready() || !it.uses_gateway()).await.map_err(none_goes_on)?;
        if new.claims.is_ready() {
            self.state.send_replace(BotState::Ready { pid: new.tree.id() });
        }
        pass_trial(new).await.map_err(none_goes_on)
    }
}

/// Waits until a new process has come this far, or a later deploy replaces it.
async fn reach(
    new: &mut StartedProcess,
    later: &mut DeployRequests,
    goal: fn(&ProcessClaims) -> bool,
) -> Result<(), String> {
    let reached = tokio::select! {
        biased;
        reached = timeout(READY_WITHIN, new.until(goal)) => reached,
        () = later.any() => return Err("a newer deploy has replaced it".to_owned()),
    };
    match reached {
        Ok(reached) => reached.map_err(|end| format!("the new process has ended ({end})")),
        Err(_) => Err("the new process did not get ready in time".to_owned()),
    }
}

/// A wrapper or a sharding manager may outlive the process that has crashed, so the connection counts too.
async fn pass_trial(new: &mut StartedProcess) -> Result<(), String> {
    let was_ready = new.claims.is_ready();
    match timeout(TRIAL, new.until(|it| was_ready && !it.is_ready())).await {
        Ok(Err(end)) => Err(format!("the new process has ended soon after its start ({end})")),
        Ok(Ok(())) => Err("the new process has disconnected soon after it got ready".to_owned()),
        Err(_) => Ok(()),
    }
}

fn not_started(error: &io::Error) -> String {
    format!("can't start the new process: {error}")
}

fn old_goes_on(reason: String) -> String {
    failed("the old process goes on", reason)
}

fn none_goes_on(reason: String) -> String {
    failed("the old process has ended", reason)
}

fn failed(outcome: &str, reason: String) -> String {
    error!("the deploy has failed, and {outcome}: {reason}");
    metrics::counter!("apolo_bot_deploy_failures_total").increment(1);
    reason
}
