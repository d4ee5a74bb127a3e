//! Replaces the process of a copy with a new one.

use std::{future::pending, io, time::Duration};

use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    BotState, ProcessReport, Signal, Supervisor,
    handle::DeployRequest,
    kills::warn_of_kill,
    life::EndsInARow,
    overlap::{Conflict, Overlap, REPORTS_EVERY, Reports, new_code_error},
    process::{FINISHES_FOR, ProcessEnd, StartedProcess},
    readiness::{ProcessClaims, ShardSession},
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

/// How often a trial may begin. A manager may replace its children for ever.
const TRIALS_MAX: usize = 8;

/// How long a new process that has logged out may take to log in again. It would count as hung after 20 s.
const NEXT_LOGIN_WITHIN: Duration = Duration::from_secs(15);

/// How long a failed deploy waits for the old process to identify again. Without the scripts, the next deploy would take
/// that IDENTIFY for its new process.
const RETURNS_WITHIN: Duration = Duration::from_secs(30);

/// A process that crashes may close its connection first, and its exit status says more.
const EXITS_WITHIN: Duration = Duration::from_millis(250);

/// Linux picks the ports from this one on for a process that asks for any.
const RANDOM_PORTS_FROM: u16 = 32_768;

/// Why a deploy has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeployError {
    #[error("can't start the new process: {0}")]
    NotStarted(io::Error),
    #[error("the new process has ended ({0}){advice}", advice = .0.advice())]
    Ended(ProcessEnd),
    #[error("the new process did not get ready in time")]
    Late,
    #[error("the new process has ended soon after its start ({0}){advice}", advice = .0.advice())]
    EndedOnTrial(ProcessEnd),
    #[error("the new process has disconnected soon after it got ready")]
    Disconnected,
    #[error("the new process has disconnected before it got ready")]
    NeverReady,
    #[error(
        "the new process talks to Discord itself, and not to the node; start it so that it loads apolo's scripts (no `python -I` or `env -i`), or give its library the node's address: see docs/other-libraries.md"
    )]
    Bypasses,
    #[error(
        "a ready listener of the new process has failed with {0}, or other work of its start has"
    )]
    BrokenListener(String),
    #[error("{0}; it has found a port in use, so it may need `--deploy stop-first`")]
    BesideOld(Box<Self>),
    #[error("a newer deploy has replaced it")]
    Replaced,
    #[error("the bot was stopped")]
    Stopped,
}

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

    /// For a trial that a deploy ends by cancelling it.
    pub(super) fn none() -> Self {
        Self::new(mpsc::channel(1).1)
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
        self.supervisor.node.iter().for_each(|it| it.connections.note_deploy(Instant::now()));
        self.supervisor.note_kill(false);
        self.allow_takeovers().await;
        let old_reports = Reports::of(self.running.as_ref());
        let old = self.running.as_ref().map(|it| it.tree.process.id());
        let mut ports =
            if old.is_some() { self.supervisor.listening_ports(old).await } else { Vec::new() };
        let can_go_on = self.running.as_ref().is_some_and(|it| !it.life.is_hung());
        let has_connected = self.running.as_ref().is_some_and(StartedProcess::has_connected);
        let mut deployed = match self.supervisor.rules.order {
            // Only the gateway can give each event to one of two processes.
            DeployOrder::Auto | DeployOrder::StartFirst if can_go_on && !has_connected => {
                warn!(
                    "the old process has never connected to the node's gateway, so it is stopped first; if it talks to Discord itself, give its library the node's address: see docs/other-libraries.md"
                );
                self.stop_first(later).await
            }
            DeployOrder::Auto | DeployOrder::StartFirst if can_go_on => {
                Box::pin(self.start_first(&old_reports, later)).await
            }
            _ => self.stop_first(later).await,
        };
        let new_reports = Reports::of(self.running.as_ref());
        if deployed.is_ok()
            && let Some(error) =
                new_code_error(&old_reports.read().await, &new_reports.read().await)
        {
            deployed = Err(none_goes_on(DeployError::BrokenListener(error)));
        }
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

    /// Runs the new process beside the old one, unless they are known to conflict.
    async fn start_first(
        &mut self,
        old: &Reports,
        later: &mut DeployRequests,
    ) -> Result<(), DeployError> {
        let is_auto = self.supervisor.rules.order == DeployOrder::Auto;
        match Conflict::foreseen(&old.read().await, self.taken_port).filter(|_| is_auto) {
            Some(file @ Conflict::File(_)) => {
                warn!("the old process {file}, so the deploy is stop-first");
                self.stop_first(later).await
            }
            Some(port @ Conflict::Port(_)) => self.check_and_stop_first(old, port, later).await,
            None => self.overlap(old, later).await,
        }
    }

    async fn overlap(
        &mut self,
        old: &Reports,
        later: &mut DeployRequests,
    ) -> Result<(), DeployError> {
        let is_auto = self.supervisor.rules.order == DeployOrder::Auto;
        let before = old.read().await;
        // 1. Start the new process, and keep the old one until the new one has passed its trial.
        let new = self.start_process(&[]).map_err(DeployError::NotStarted).map_err(old_goes_on)?;
        let overlap = Overlap { old, new: Reports::of(Some(&new)), avoids_conflicts: is_auto };
        let new = self.other.insert(new);
        new.life.rule = self.supervisor.rules.trial;
        let tried = tokio::select! {
            tried = try_process(new, later, |it| it.is_ready() || it.is_spare()) => tried,
            () = overlap.until_obstacle() => Ok(()),
            never = warn_of_kill(self.running.as_mut(), &self.supervisor) => match never {},
        };
        new.life.rule = self.supervisor.rules.hangs;
        let (has_passed, has_logged_in) = (new.has_passed, new.life.has_logged_in);
        let (conflict, code_error) = overlap.obstacles().await;
        let tried = code_error.map_or(tried, |it| Err(DeployError::BrokenListener(it)));
        // 2. If the two can't run side by side, or the new one has failed, give the events back to the old one.
        if matches!(conflict, Some(Conflict::File(_))) {
            match new.freeze_unless_saving().await {
                // On SIGTERM, it could save stale data.
                None => new.tree.process.signal(Signal::KILL),
                Some(file) if tried.is_ok() => return self.finish_at_once(&file, later).await,
                Some(_) => {}
            }
        }
        // A port can explain a failure.
        let explains = |it: &Conflict| matches!(it, Conflict::Port(_)) && later.next.is_none();
        if let Some(conflict) = conflict.filter(|it| tried.is_ok() || explains(it)) {
            self.fall_back(matches!(conflict, Conflict::Port(_))).await;
            // The events that it was lent count as handled already. It gets new ones meanwhile.
            sleep(FINISHES_FOR).await;
            return self.repeat_as_stop_first(conflict, later).await;
        }
        if let Err(reason) = tried {
            let works = matches!(reason, DeployError::Replaced | DeployError::BrokenListener(_));
            let has_all_ports = overlap.new.read().await.refused.is_empty();
            explain_failure(&reason, has_logged_in, has_all_ports);
            if has_logged_in {
                warn_of_posts(&before, &old.read().await);
            }
            let reason = old_goes_on(if later.next.is_some() || has_all_ports {
                reason
            } else {
                DeployError::BesideOld(Box::new(reason))
            });
            self.fall_back(works).await;
            return Err(reason);
        }
        // 3. Stop the old one, which gets no events any more.
        if has_passed {
            info!("the new process of the bot takes over, and the old one is stopped");
            std::mem::swap(&mut self.running, &mut self.other);
            if let Some(old) = &mut self.other {
                old.end(Signal::TERM).await;
            }
            self.other = None;
            warn_of_posts(&before, &old.read().await);
        } else {
            // With `--spares`, the new process gets nothing before the old one has ended.
            self.make_way(later).await?;
        }
        match overlap.obstacles().await.0 {
            // The new process may have needed the port only while the old one was ending.
            Some(port @ Conflict::Port(_)) => return self.repeat_as_stop_first(port, later).await,
            Some(Conflict::File(file)) => warn!(
                file,
                "the old process has saved a file after the new one has started, so changes may be lost; use `--deploy stop-first`"
            ),
            None => {}
        }
        Ok(())
    }

    /// Lets the new code run until it logs in, or needs a port of the old process. So code that can't start stops nothing.
    /// The process gets no events.
    async fn check_and_stop_first(
        &mut self,
        old: &Reports,
        port: Conflict,
        later: &mut DeployRequests,
    ) -> Result<(), DeployError> {
        let reserved = old.read().await.bound;
        let new =
            self.start_process(&reserved).map_err(DeployError::NotStarted).map_err(old_goes_on)?;
        let new = self.other.insert(new);
        (new.bar, new.life.rule) = (new.claims.bar(), self.supervisor.rules.trial);
        let (reports, has_logged_in) = (Reports::of(Some(&*new)), new.claims.watch_login());
        let is_over = async {
            while !has_logged_in()
                && !reports.read().await.has_halted
                && old.read().await.held_files.is_empty()
            {
                sleep(REPORTS_EVERY).await;
            }
        };
        let checked = tokio::select! {
            biased;
            failed = reach(new, later, |_| false) => failed,
            () = is_over => Ok(()),
        };
        new.life.rule = self.supervisor.rules.hangs;
        match new.freeze_unless_saving().await {
            None => new.tree.kill().await,
            Some(file) if checked.is_ok() => return self.finish_at_once(&file, later).await,
            Some(_) => new.end(Signal::TERM).await,
        }
        self.other = None;
        checked.map_err(old_goes_on)?;
        let conflict = Conflict::foreseen(&old.read().await, None).unwrap_or(port);
        self.repeat_as_stop_first(conflict, later).await
    }

    /// The two processes can't run side by side, and the new one may be in the middle of a save. So it stays.
    async fn finish_at_once(
        &mut self,
        file: &str,
        later: &mut DeployRequests,
    ) -> Result<(), DeployError> {
        warn!(
            file,
            "the new process has begun to replace a file beside the old one, which is stopped now, so changes may be lost; use `--deploy stop-first`"
        );
        self.make_way(later).await
    }

    async fn repeat_as_stop_first(
        &mut self,
        conflict: Conflict,
        later: &mut DeployRequests,
    ) -> Result<(), DeployError> {
        warn!("the old process {conflict}, so the deploy is repeated as stop-first");
        if let Conflict::Port(port) = conflict {
            self.taken_port = Some(port);
            self.supervisor.findings.send_modify(|it| it.taken_port = Some(port));
        }
        self.allow_takeovers().await;
        self.stop_first(later).await
    }

    pub(super) async fn allow_takeovers(&self) {
        if let Some(node) = &self.supervisor.node {
            node.allow_takeovers().await;
        }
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

    /// Stops the old process before the new one has passed its trial.
    async fn make_way(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        if let Some(old) = &mut self.running {
            let _held = old.finish_lent_events().await;
            old.stop(Signal::TERM).await;
        }
        self.running = self.other.take();
        if let Some(new) = &mut self.running {
            new.bar = None;
            new.tree.process.release_ports();
        }
        self.try_only_process(later).await
    }

    async fn stop_first(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        if let Some(old) = &mut self.running {
            old.stop(Signal::TERM).await;
        }
        self.running = None;
        self.start_running().map_err(DeployError::NotStarted).map_err(none_goes_on)?;
        self.try_only_process(later).await
    }

    async fn try_only_process(&mut self, later: &mut DeployRequests) -> Result<(), DeployError> {
        let Some(new) = &mut self.running else { return Ok(()) };
        // A bot on the WebSocket API never has a claim.
        let goal = |it: &ProcessClaims| it.is_ready() || !it.uses_gateway();
        reach(new, later, goal).await.map_err(none_goes_on)?;
        if new.claims.is_ready() {
            self.state
                .send_replace(BotState::Ready { pid: new.tree.process.id(), has_passed: false });
        }
        try_process(new, later, goal).await.map_err(none_goes_on)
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

/// Waits until a new process has come this far, and has passed its trial unless it is a spare.
pub(super) async fn try_process(
    new: &mut StartedProcess,
    later: &mut DeployRequests,
    goal: fn(&ProcessClaims) -> bool,
) -> Result<(), DeployError> {
    for _ in 0..TRIALS_MAX {
        reach(new, later, goal).await?;
        if new.claims.is_spare() && !new.claims.is_ready() {
            return Ok(());
        }
        let tried = new.claims.connected();
        match pass_trial(new).await {
            Err(DeployError::Disconnected)
                if goes_on(new, &tried).await.map_err(DeployError::EndedOnTrial)? =>
            {
                info!("another client of the new process takes over, so its trial begins anew");
            }
            result => return result,
        }
    }
    Err(DeployError::Disconnected)
}

/// Waits until a new process has come this far, or a later deploy replaces it.
async fn reach(
    new: &mut StartedProcess,
    later: &mut DeployRequests,
    goal: fn(&ProcessClaims) -> bool,
) -> Result<(), DeployError> {
    let bypass = new.until_bypass();
    let reached = async {
        while !goal(&new.claims) {
            let before = new.claims.connected();
            new.until(|it| goal(it) || it.connections() != before.len())
                .await
                .map_err(DeployError::Ended)?;
            // A manager would start its child again and again.
            if new.claims.connections() < before.len()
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
        reached = timeout(READY_WITHIN, reached) => reached.map_err(|_| DeployError::Late)?,
        () = later.any() => Err(DeployError::Replaced),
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
    let next = timeout(NEXT_LOGIN_WITHIN, new.until(|it| it.start.has_client())).await;
    next.map_or(Ok(false), |logged_in| logged_in.map(|()| true))
}

/// A wrapper or a sharding manager may outlive the process that has crashed, so the connection counts too.
pub(super) async fn pass_trial(new: &mut StartedProcess) -> Result<(), DeployError> {
    let (was_ready, reports) = (new.claims.is_ready(), Reports::of(Some(&*new)));
    let is_gone = |it: &ProcessClaims| was_ready && !it.is_ready();
    if let Ok(ended) = timeout(TRIAL, new.until(is_gone)).await {
        return Err(ended.map_or_else(DeployError::EndedOnTrial, |()| DeployError::Disconnected));
    }
    // A process whose event loop is blocked keeps its connection.
    let has_answered = new.claims.ask_for_pongs();
    let is_over = |it: &ProcessClaims| {
        has_answered() && !it.start.has_untried_client(TRIAL, Instant::now())
            || is_gone(it)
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

/// Names what differs from a plain restart, if a process has failed beside the old one.
fn explain_failure(reason: &DeployError, has_logged_in: bool, has_all_ports: bool) {
    if has_logged_in {
        warn!(
            "the old process does not start again: it gets the changes of guilds that it has missed, so a welcome may come twice, and the failed one's changes at Discord, such as slash commands, stay"
        );
    } else if has_all_ports && matches!(reason, DeployError::Ended(_)) {
        warn!(
            "the new process has ended before its login; if the bot refuses to run twice, use `--deploy stop-first`"
        );
    }
}

/// Compares the old process's reports from before and after it ran beside the new one.
fn warn_of_posts(before: &ProcessReport, after: &ProcessReport) {
    if after.posted_at != before.posted_at {
        warn!(
            "the old process has posted by itself while the new one ran, so a timer's post may come twice, or a goodbye after the greeting; `--deploy stop-first` prevents that"
        );
    }
}

fn old_goes_on(reason: DeployError) -> DeployError {
    failed("the old process goes on", reason)
}

fn none_goes_on(reason: DeployError) -> DeployError {
    failed("the old process has ended", reason)
}

pub(super) fn failed(outcome: &str, reason: DeployError) -> DeployError {
    error!("the deploy has failed, and {outcome}: {reason}");
    metrics::counter!("apolo_bot_deploy_failures_total").increment(1);
    reason
}
