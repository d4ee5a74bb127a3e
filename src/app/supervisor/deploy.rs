//! Replaces the process of a copy with a new one.

use std::{future::pending, io, time::Duration};

use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    BotState, PortReader, Signal, Supervisor,
    handle::DeployRequest,
    life::EndsInARow,
    process::{ProcessEnd, StartedProcess},
    readiness::ProcessClaims,
    restart::Supervision,
};
use apolo_base::config::DeployOrder;
use apolo_base::hooks::{PlantedFault, is_planted, spawn_blocking};
use apolo_base::log::{error, info, warn};

/// How long a new process may take to get all guilds. Libraries start a shard every five seconds.
const READY_WITHIN: Duration = Duration::from_mins(15);

/// How long it must then stay alive. discord.py calls `on_ready` two seconds after the last guild. The old process's
/// timers run meanwhile, so this is short.
const TRIAL: Duration = Duration::from_secs(5);

/// How long a failed deploy waits for the old process to identify again. Without the scripts, the next deploy would take
/// that IDENTIFY for its new process.
const RETURNS_WITHIN: Duration = Duration::from_secs(30);

/// A process that crashes may close its connection first, and its exit status says more.
const EXITS_WITHIN: Duration = Duration::from_millis(250);

/// How often a deploy looks for a port that is in use.
const PORTS_EVERY: Duration = Duration::from_millis(250);

/// Linux picks the ports from this one on for a process that asks for any.
const RANDOM_PORTS_FROM: u16 = 32_768;

/// Why a deploy has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeployError {
    #[error("can't start the new process: {0}")]
    NotStarted(io::Error),
    #[error("the new process has ended ({0})")]
    Ended(ProcessEnd),
    #[error("the new process did not get ready in time")]
    Late,
    #[error("the new process has ended soon after its start ({0})")]
    EndedOnTrial(ProcessEnd),
    #[error("the new process has disconnected soon after it got ready")]
    Disconnected,
    #[error("the new process has disconnected before it got ready")]
    NeverReady,
    #[error("the new process has found a port in use")]
    PortInUse,
    #[error("{0}; it has found a port in use, so it may need `--deploy stop-first`")]
    BesideOld(Box<Self>),
    #[error("a newer deploy has replaced it")]
    Replaced,
    #[error("the bot was stopped")]
    Stopped,
}

/// The ports of a deploy's old and new process.
struct PortConflict(Option<(PortReader, PortReader)>);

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
    pub(super) async fn deploy(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        info!("deploying a new process of the bot");
        self.has_run = true;
        if let Some(node) = &self.supervisor.node {
            node.allow_takeovers().await;
        }
        let old = self.running.as_ref().map(|it| it.tree.process.id());
        let mut ports =
            if old.is_some() { self.supervisor.listening_ports(old).await } else { Vec::new() };
        let can_go_on = self.running.as_ref().is_some_and(|it| !it.life.is_hung());
        let deployed = match self.supervisor.rules.order {
            DeployOrder::Auto | DeployOrder::StartFirst if can_go_on => {
                self.start_first(later).await
            }
            _ => self.stop_first(later).await,
        };
        if deployed.is_ok() {
            self.ends = EndsInARow::default();
            info!("the deploy is done");
        }
        let open = self.supervisor.listening_ports(None).await;
        ports.retain(|it| deployed.is_ok() && *it < RANDOM_PORTS_FROM && !open.contains(it));
        if let Some(port) = ports.first() {
            warn!(
                port,
                "nothing listens on a port of the old process any more; the bot may need `--deploy stop-first`"
            );
        }
        self.supervisor.code.send_modify(|it| {
            it.failed_process = self.newest.filter(|_| deployed.is_err());
            it.lost_port = ports.first().copied();
        });
        deployed
    }

    /// Tries the first process of a new release, and ends it if it fails. The old code runs on another node.
    pub(super) async fn try_release(
        &mut self,
        later: &mut DeployRequests,
    ) -> Result<(), DeployError> {
        let new = self.running.as_mut().ok_or(DeployError::NeverReady)?;
        new.life.rule = self.supervisor.rules.trial;
        let trial = async {
            reach(new, later, ProcessClaims::is_ready).await?;
            pass_trial(new).await
        };
        if let Err(reason) = trial.await {
            new.discard(matches!(reason, DeployError::Replaced)).await;
            return Err(failed("the bot keeps its old release", reason));
        }
        new.life.rule = self.supervisor.rules.hangs;
        self.options.is_on_trial = false;
        info!("this node's release of the bot has passed its trial");
        Ok(())
    }

    async fn start_first(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        // 1. Start the new process, and wait until it has taken over.
        let new = self.start_process().map_err(DeployError::NotStarted).map_err(old_goes_on)?;
        let new = self.other.insert(new);
        new.life.rule = self.supervisor.rules.trial;
        let old =
            self.running.as_ref().filter(|_| self.supervisor.rules.order == DeployOrder::Auto);
        let conflict =
            PortConflict(old.and_then(|it| it.tree.process.ports()).zip(new.tree.process.ports()));
        let trial = async {
            reach(new, later, |it| it.is_ready() || it.is_spare()).await?;
            if new.claims.is_spare() {
                return Ok(true);
            }
            // 2. Keep the old one until the new one has passed its trial.
            pass_trial(new).await.map(|()| false)
        };
        let tried: Result<bool, DeployError> = tokio::select! {
            tried = trial => tried,
            () = conflict.arises() => Err(DeployError::PortInUse),
        };
        new.life.rule = self.supervisor.rules.hangs;
        if let Some(port) = conflict.port().await.filter(|_| later.next.is_none()) {
            return self.repeat_as_stop_first(port, later).await;
        }
        if matches!(tried, Ok(true)) {
            return self.make_way_for_spare(later).await;
        }
        if let Err(reason) = tried {
            let works = matches!(reason, DeployError::Replaced);
            let ports = self.other.as_ref().and_then(|it| it.tree.process.ports());
            let refused = spawn_blocking(move || ports?().refused.pop()).await.ok().flatten();
            let reason = old_goes_on(if later.next.is_some() || refused.is_none() {
                reason
            } else {
                DeployError::BesideOld(Box::new(reason))
            });
            self.fall_back(works).await;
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
    ) -> Result<(), DeployError> {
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
    async fn fall_back(&mut self, new_works: bool) {
        let (Some(old), Some(new)) = (&mut self.running, &mut self.other) else { return };
        let taken = new.claims.sessions();
        new.discard(new_works).await;
        self.other = None;
        let is_back = |it: &ProcessClaims| {
            it.is_ready() && !it.sessions().iter().any(|session| taken.contains(session))
        };
        if !taken.is_empty() {
            drop(timeout(RETURNS_WITHIN, old.until(is_back)).await);
        }
    }

    /// With `--spares`, the new process gets nothing before the old one has ended.
    async fn make_way_for_spare(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        self.stop_running().await;
        self.running = self.other.take();
        self.try_only_process(later).await
    }

    async fn stop_first(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        self.stop_running().await;
        self.start_running().map_err(DeployError::NotStarted).map_err(none_goes_on)?;
        self.try_only_process(later).await
    }

    async fn stop_running(&mut self) {
        if let Some(old) = &mut self.running {
            old.stop(Signal::TERM).await;
        }
        self.running = None;
    }

    async fn try_only_process(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        let Some(new) = &mut self.running else { return Ok(()) };
        // A bot on the WebSocket API never has a claim.
        reach(new, later, |it| it.is_ready() || !it.uses_gateway()).await.map_err(none_goes_on)?;
        if new.claims.is_ready() {
            self.state
                .send_replace(BotState::Ready { pid: new.tree.process.id(), has_passed: false });
        }
        pass_trial(new).await.map_err(none_goes_on)
    }
}

impl Supervisor {
    async fn listening_ports(&self, process: Option<u32>) -> Vec<u16> {
        let launcher = self.launcher.clone();
        spawn_blocking(move || launcher.listening_ports(process)).await.unwrap_or_default()
    }

    /// Ends the warning about a lost port once something listens there. A child may only have been slow to start.
    pub(super) async fn check_lost_port(&self) {
        let Some(port) = self.code.borrow().lost_port else { return };
        if self.listening_ports(None).await.contains(&port) {
            self.code.send_modify(|it| it.lost_port = None);
        }
    }
}

impl PortConflict {
    /// A port that the old process has bound, and that the new one has found in use.
    async fn port(&self) -> Option<u16> {
        let (old, new) = self.0.clone()?;
        let find = move || new().refused.into_iter().find(|port| old().bound.contains(port));
        spawn_blocking(find).await.ok()?
    }

    /// Waits until there is such a port.
    async fn arises(&self) {
        while self.port().await.is_none() {
            sleep(PORTS_EVERY).await;
        }
    }
}

/// Waits until a new process has come this far, or a later deploy replaces it.
async fn reach(
    new: &mut StartedProcess,
    later: &mut DeployRequests,
    goal: fn(&ProcessClaims) -> bool,
) -> Result<(), DeployError> {
    let reached = async {
        while !goal(&new.claims) {
            let before = new.claims.connections();
            new.until(|it| goal(it) || it.connections() != before)
                .await
                .map_err(DeployError::Ended)?;
            // A manager would start its child again and again.
            if new.claims.connections() < before {
                let end =
                    timeout(EXITS_WITHIN, new.until(|_| false)).await.ok().and_then(Result::err);
                return Err(end.map_or(DeployError::NeverReady, DeployError::Ended));
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        reached = timeout(READY_WITHIN, reached) => reached.map_err(|_| DeployError::Late)?,
        () = later.any() => Err(DeployError::Replaced),
    }
}

/// A wrapper or a sharding manager may outlive the process that has crashed, so the connection counts too.
pub(super) async fn pass_trial(new: &mut StartedProcess) -> Result<(), DeployError> {
    let was_ready = new.claims.is_ready();
    let is_gone = |it: &ProcessClaims| was_ready && !it.is_ready();
    if let Ok(ended) = timeout(TRIAL, new.until(is_gone)).await {
        return Err(ended.map_or_else(DeployError::EndedOnTrial, |()| DeployError::Disconnected));
    }
    // A process whose event loop is blocked keeps its connection.
    let has_answered = new.claims.ask_for_pongs();
    let is_over =
        |it: &_| has_answered() || is_gone(it) || is_planted(PlantedFault::UnansweredTrial);
    let over = timeout(READY_WITHIN, new.until(is_over)).await;
    over.map_err(|_| DeployError::Late)?.map_err(DeployError::EndedOnTrial)?;
    new.has_passed = was_ready && new.claims.is_ready();
    if is_gone(&new.claims) { Err(DeployError::Disconnected) } else { Ok(()) }
}

fn old_goes_on(reason: DeployError) -> DeployError {
    failed("the old process goes on", reason)
}

fn none_goes_on(reason: DeployError) -> DeployError {
    failed("the old process has ended", reason)
}

fn failed(outcome: &str, reason: DeployError) -> DeployError {
    error!("the deploy has failed, and {outcome}: {reason}");
    metrics::counter!("apolo_bot_deploy_failures_total").increment(1);
    reason
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{super::ProcessPorts, *};

    fn ports(bound: u16, refused: [u16; 2]) -> PortReader {
        Arc::new(move || ProcessPorts { bound: vec![bound], refused: refused.to_vec() })
    }

    #[tokio::test]
    async fn only_a_port_of_the_old_process_is_a_conflict() {
        let conflict = |new| PortConflict(Some((ports(80, [81, 83]), new)));

        assert_eq!(conflict(ports(80, [81, 82])).port().await, None);
        assert_eq!(conflict(ports(84, [81, 80])).port().await, Some(80));
    }
}
