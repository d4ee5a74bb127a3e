//! Lets a process that has been replaced finish the commands that it is running: `--stop-delay`.
//!
//! A signal would cut slow commands off, and their users would see "thinking…" for good. So the old process keeps its
//! connection and REST for a while. It gets no events, unless its successor ends. Under stop-first, no process answers
//! meanwhile, so the default is short.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::{
    deploy::TRIAL,
    phase::{Outcome, Successor},
    process::{FINISHES_FOR, ProcessEnd, StartedProcess},
    readiness::ProcessClaims,
    task::Supervision,
};
use crate::app::node::StoppedEvents;
use apolo_base::config::DeployOrder;
use apolo_base::log::info;

/// The default under stop-first. New commands fail meanwhile.
const DELAY: Duration = Duration::from_secs(1);

/// The same if they are held.
const DELAY_WITH_HELD_COMMANDS: Duration = Duration::from_secs(5);

const FINISHES_COMMANDS: &str = "the old process may finish its commands, because of --stop-delay";

impl Supervision {
    /// Waits until the replaced process is due for its signal.
    pub(super) async fn await_commands(&mut self, successor: Successor) -> Outcome {
        let Some(delay) = self.supervisor.rules.stop_delay else { return Outcome::Done };
        match successor {
            Successor::Process if self.deploy.is_urgent() => Outcome::Done,
            Successor::Process => self.await_commands_beside(delay).await,
            Successor::Copy => {
                if let Some(old) = &mut self.running {
                    let _ = wait_out(old, delay.max(TRIAL + FINISHES_FOR)).await;
                }
                Outcome::Done
            }
        }
    }

    /// The delay of a process that ends before its successor starts.
    pub(super) fn delay_without_successor(&self) -> Duration {
        let rules = &self.supervisor.rules;
        // The node's own manager counts the time, which the bot may need to save.
        let is_shutdown = self.supervisor.signals.ending.get().is_some() && !rules.moves;
        if rules.order == DeployOrder::StartFirst || self.deploy.is_urgent() || is_shutdown {
            return Duration::ZERO;
        }
        rules.stop_delay.unwrap_or(if rules.holds_commands {
            DELAY_WITH_HELD_COMMANDS
        } else {
            DELAY
        })
    }
}

/// Gives a process no more events. Waits until it has handled those that it has, so that none
/// is in doubt, and for the rest of the delay.
///
/// The delay ends early if the process can't answer. Without the lease, a successor may start on another node.
pub(super) async fn finish_commands(
    process: &mut StartedProcess,
    delay: Duration,
) -> StoppedEvents {
    let due = Instant::now() + delay;
    process.bar_claims();
    let stopped = process.claims.stop_events().await;
    let cannot_answer = |claims: &ProcessClaims| {
        let seen = claims.observation();
        let is_blocked = seen.unanswered_since.is_some_and(|ping| ping.elapsed() >= FINISHES_FOR);
        !seen.has_lease || seen.lacks_all_connections || is_blocked
    };
    if Instant::now() < due && !process.life.is_hung() {
        if delay > DELAY_WITH_HELD_COMMANDS {
            info!(?delay, "{FINISHES_COMMANDS}");
        }
        let _ = timeout_at(due, process.until(cannot_answer)).await;
    }
    stopped
}

/// Waits for the rest of the delay, which has begun with the successor's trial.
///
/// The wait ends early if the process ends, or no longer waits behind its successor. It has then lost its connection, or
/// it gets events again, which old code must not keep.
pub(super) async fn wait_out(old: &mut StartedProcess, delay: Duration) -> Result<(), ProcessEnd> {
    if !old.claims.is_only_displaced() {
        return Ok(());
    }
    info!(?delay, "{FINISHES_COMMANDS}");
    old.claims.start.begin_stop_delay();
    tokio::select! {
        result = old.until(|claims| !claims.is_only_displaced()) => result,
        () = sleep(delay.saturating_sub(TRIAL)) => Ok(()),
    }
}
