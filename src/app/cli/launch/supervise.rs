//! Keeps a bot running beside its node: restarts it after a crash, and deploys a new process on SIGHUP.

use std::{
    future::pending,
    io,
    pin::pin,
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::{
    process::Child,
    signal::unix::{self, SignalKind},
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    BotCommand,
    exec::{NOT_FOUND, NOT_RUNNABLE},
    not_started, shell_status, silence,
};
use crate::cli::CommandFailure;
use crate::log::{error, info, warn};
use crate::model::SessionId;
use crate::state::{
    State,
    claims::{ClaimRequest, ClaimStatus, Claims},
};

/// The first and the longest pause before a restart. It doubles with each crash in a row.
const RESTART_AFTER: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));

/// A process that has lived this long has not crashed in a row with the one before it.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// How long a process may take to end after SIGTERM, as in Docker.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// How often to check whether its child processes have ended too.
const ENDED_EVERY: Duration = Duration::from_millis(50);

/// How long a new process may take to get all guilds. Libraries start a shard every five seconds.
const DEPLOYS_WITHIN: Duration = Duration::from_mins(15);

/// How long a replaced process may finish its handlers. Its timers run meanwhile, so this is short.
const FINISHES_FOR: Duration = Duration::from_secs(2);

/// Runs a bot's command again and again.
#[derive(Debug)]
pub(in crate::app::cli) struct Supervisor {
    command: BotCommand,
    /// The signal for a deploy, and the state that shows its progress.
    deploys: Option<(unix::Signal, watch::Receiver<Arc<State>>)>,
}

/// A process of the bot, with the processes that it starts. Dropping it kills them all.
#[derive(Debug)]
struct BotProcess {
    child: Child,
    group: Pid,
    started: Instant,
}

/// Runs `node` to its end, and the bot beside it. If the bot ends for good, `stop` is cancelled.
///
/// The bot is stopped after the node. So it has confirmed its last events, and the next start repeats none of them.
pub(in crate::app::cli) async fn beside<T>(
    bot: Option<Supervisor>,
    stop: &CancellationToken,
    node: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    let Some(bot) = bot else { return node.await };
    let node_ended = CancellationToken::new();
    let node = async {
        let _ended = node_ended.drop_guard_ref();
        node.await
    };
    let bot = async {
        let _stop = stop.drop_guard_ref();
        bot.run(&node_ended).await
    };
    let (node, bot) = tokio::join!(node, Box::pin(bot));
    bot.and(node)
}

impl Supervisor {
    pub(in crate::app::cli) const fn new(command: BotCommand) -> Self {
        Self { command, deploys: None }
    }

    /// Deploys a new process on SIGHUP.
    pub(in crate::app::cli) fn with_deploys(
        self,
        states: watch::Receiver<Arc<State>>,
    ) -> Result<Self, CommandFailure> {
        let hangups = unix::signal(SignalKind::hangup()).map_err(|error| not_started(&error))?;
        Ok(Self { deploys: Some((hangups, states)), ..self })
    }

    /// Runs until `stop`, or until the bot exits with status 0.
    async fn run(self, stop: &CancellationToken) -> Result<(), CommandFailure> {
        let Self { command, mut deploys } = self;
        let states = deploys.as_ref().map(|(_, states)| states.clone());
        let mut advice = pin!(advise(&command, states));
        let (mut process, mut pause) = (BotProcess::start(&command)?, None);
        loop {
            // 1. Wait for the process's end. Meanwhile, a deploy may replace it.
            let status = tokio::select! {
                status = process.child.wait() => status.map_err(|error| not_started(&error))?,
                states = hangup(&mut deploys) => {
                    stop.run_until_cancelled(deploy(&command, &mut process, states)).await;
                    continue;
                }
                () = stop.cancelled() => break,
                never = &mut advice => never,
            };
            if status.success() {
                info!("the bot has exited with status 0, so the node stops too");
                return Ok(());
            }
            if pause.is_none() && matches!(shell_status(status), NOT_FOUND | NOT_RUNNABLE) {
                return Err(CommandFailure::failed("the bot's command can't be run")
                    .with_status(shell_status(status)));
            }
            // 2. Start it again, after a pause.
            let wait = *pause.insert(pause_after(pause, process.started.elapsed()));
            drop(process);
            warn!(%status, ?wait, "the bot has crashed, and will be started again");
            metrics::counter!("apolo_bot_crashes_total").increment(1);
            tokio::select! {
                () = sleep(wait) => {}
                _ = hangup(&mut deploys) => {}
                () = stop.cancelled() => return Ok(()),
            }
            process = BotProcess::start(&command)?;
        }
        process.stop().await;
        Ok(())
    }
}

/// Warns once if the bot does not connect. Never returns.
async fn advise<T>(command: &BotCommand, states: Option<watch::Receiver<Arc<State>>>) -> T {
    let cause = silence::explain(command).await;
    // A bot in another language may have connected by its own setting.
    if let Some(cause) = cause.filter(|_| states.is_none_or(|it| it.borrow().claims().is_empty())) {
        warn!("{cause}");
    }
    pending().await
}

/// Waits for the signal to deploy.
async fn hangup(
    deploys: &mut Option<(unix::Signal, watch::Receiver<Arc<State>>)>,
) -> watch::Receiver<Arc<State>> {
    let Some((hangups, states)) = deploys else { return pending().await };
    hangups.recv().await;
    states.clone()
}

/// The pause before a restart, after the pause `before` and a life of this length.
fn pause_after(before: Option<Duration>, lived: Duration) -> Duration {
    let (first, longest) = RESTART_AFTER;
    before.filter(|_| lived < STABLE_AFTER).map_or(first, |before| longest.min(2 * before))
}

/// Starts a new process, and stops the running one once it is replaced. If the new one fails, the old one stays.
async fn deploy(
    command: &BotCommand,
    running: &mut BotProcess,
    mut states: watch::Receiver<Arc<State>>,
) {
    let old: Vec<_> =
        states.borrow().claims().held().map(|claim| claim.process.session.clone()).collect();
    let mut new = match BotProcess::start(command) {
        Ok(new) => new,
        Err(failure) => return error!("the deploy has failed: {}", failure.message()),
    };
    let replaced = async { drop(states.wait_for(|it| is_replaced(it.claims(), &old)).await) };
    let failure = tokio::select! {
        status = new.child.wait() => Some(ended(status)),
        in_time = timeout(DEPLOYS_WITHIN, replaced) => {
            in_time.err().map(|_| "the new process did not get ready in time".to_owned())
        }
        _ = running.child.wait() => None,
    };
    if let Some(failure) = failure {
        error!(failure, "the deploy has failed, and the old process goes on");
        return new.stop().await;
    }
    info!("the new process of the bot takes over, and the old one is stopped");
    let mut old = std::mem::replace(running, new);
    let _ = timeout(FINISHES_FOR, old.child.wait()).await;
    old.stop().await;
}

fn ended(status: io::Result<ExitStatus>) -> String {
    let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
    format!("the new process has ended ({how})")
}

/// Whether the process with the `old` sessions may be stopped: others have all bot shards and their guilds, or a spare
/// waits for its end.
fn is_replaced(claims: &Claims, old: &[SessionId]) -> bool {
    let new = claims.held().filter(|claim| {
        claim.status == ClaimStatus::Connected
            && claim.is_resumable
            && !old.contains(&claim.process.session)
    });
    let has_all = claims.total().is_some_and(|total| new.count() == total.get() as usize);
    has_all
        || claims.waiting().iter().any(|waiter| claims.request_of(waiter) == ClaimRequest::Spare)
}

impl BotProcess {
    /// Starts it in a process group of its own. So Ctrl-C reaches only apolo, which decides when the bot ends.
    fn start(command: &BotCommand) -> Result<Self, CommandFailure> {
        let child = command.process().stdin(Stdio::null()).process_group(0).spawn();
        let child = child.map_err(|error| not_started(&error))?;
        let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let group = group.expect("a process that was not waited for has an id");
        info!(pid = group.as_raw_pid(), "the bot has been started");
        Ok(Self { child, group, started: Instant::now() })
    }

    async fn stop(mut self) {
        // This fails only if all of them have ended.
        let _ = kill_process_group(self.group, Signal::TERM);
        let all_ended = async {
            let _ = self.child.wait().await;
            // A wrapper, such as `npm start`, ends before the bot that it has started.
            while test_kill_process_group(self.group).is_ok() {
                sleep(ENDED_EVERY).await;
            }
        };
        if timeout(ENDS_WITHIN, all_ended).await.is_err() {
            warn!(
                "the bot is still running {} s after SIGTERM, and is killed",
                ENDS_WITHIN.as_secs()
            );
        }
    }
}

impl Drop for BotProcess {
    /// Shards that outlive their sharding manager would run beside those of the next one.
    fn drop(&mut self) {
        let _ = kill_process_group(self.group, Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_with_each_crash_in_a_row_up_to_its_limit() {
        let (first, longest) = RESTART_AFTER;

        assert_eq!(pause_after(None, Duration::ZERO), first);
        assert_eq!(pause_after(Some(first), Duration::ZERO), 2 * first);
        assert_eq!(pause_after(Some(longest), Duration::ZERO), longest);
        assert_eq!(pause_after(Some(longest), STABLE_AFTER), first);
    }
}
