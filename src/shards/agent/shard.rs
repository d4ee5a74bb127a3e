//! A running shard.
//!
//! It has two tasks: one polls the connection, the other delivers the events. twilight sends heartbeats only while it
//! is polled, so the connection must not wait for handlers.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::tap::ShardTap;
use super::{
    deliver::{Deliverer, DeliveryStart, FenceClosed, SessionLog, progress::Progress},
    health::flapping::Flapping,
    report::{
        ObservedShard, live_guild_counts::ShardGuildTotals,
        uncommitted_guild_counts::UncommittedGuildCounts,
    },
    survey::Surveyed,
};
use crate::bot::{GuildTotals, ShardContext};
use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::log::warn;
use apolo_base::model::{Epoch, Session, ShardId, ShardStatus, Unpoisoned as _, when_woken};
use apolo_base::vital::vital;
use apolo_consensus::state::{ClusterConfig, Shard};
use apolo_discord::gateway::{
    CommittedShard, ConnectionPhase, ConnectionStatus, Connector, Exit, FatalClose, Feed,
    ReceivedSequence, ReplayBuffer, Stop,
};

/// How long handlers may run after a stop. Together with closing the connection and the last commit, this stays within
/// the 10 s that an orderly exit may take.
pub(super) const HANDLER_GRACE: Duration = Duration::from_secs(8);

/// The agent's view of a running shard.
#[derive(Debug)]
pub(super) struct RunningShard {
    pub(super) epoch: Epoch,
    /// Its id in files, and in messages between nodes.
    pub(super) key: ShardId,
    pub(super) tap: Arc<ShardTap>,
    /// The cluster configuration that the shard was started with.
    pub(super) cluster_config: ClusterConfig,
    pub(super) stop: CancellationToken,
    /// The latest of `contexts` that the agent has seen.
    pub(super) shared: Arc<ShardContext>,
    pub(super) contexts: watch::Receiver<Arc<ShardContext>>,
    pub(super) progress: Arc<Mutex<Progress>>,
    /// Guild counts that are not committed yet.
    pub(super) uncommitted: Arc<Mutex<UncommittedGuildCounts>>,
    pub(super) status: watch::Receiver<ConnectionStatus>,
    /// The last sequence that came from the socket.
    pub(super) received: ReceivedSequence,
    pub(super) flapping: Flapping,
    /// Since when it has been trying to connect without success.
    pub(super) unready_since: Option<Instant>,
    pub(super) told_dead: bool,
    /// Whether it was stopped for a handoff. The handoff may be withdrawn before the shard has ended.
    pub(super) is_handed_off: bool,
    pub(super) surveyed: Surveyed,
}

/// Why a shard has stopped.
#[derive(Debug)]
pub(super) enum ShardEnd {
    /// It was told to stop, or has a new owner.
    Stopped,
    /// Discord closed the connection with a fatal code.
    Halted(FatalClose),
    /// The node lost the shard, or had to stop it without a lease.
    Fenced,
}

/// How long a stopped shard tries to commit its session. Discord keeps a disconnected session for some minutes.
const LATE_COMMIT_WITHIN: Duration = Duration::from_secs(60);

/// The connection of a shard that is about to start.
#[derive(Debug)]
pub(super) struct ShardConnection {
    pub(super) connector: Connector,
    pub(super) feed: Feed,
    /// The session that the last READY started.
    pub(super) begun: watch::Receiver<Option<Session>>,
}

/// Runs a shard until `stop`, or until it is `fenced` for good. Nothing is delivered after this returns.
///
/// A fatal close code is sent to `fatal` at once. Handlers may still run for a while, and no shard should identify in
/// the meantime.
pub(super) async fn run(
    ShardConnection { connector, feed, begun }: ShardConnection,
    start: DeliveryStart,
    stop: CancellationToken,
    fenced: impl Future<Output = ()>,
    fatal: mpsc::Sender<(ShardId, FatalClose)>,
) -> ShardEnd {
    // 1. Poll the connection in a task of its own.
    let contexts = start.contexts.clone();
    let latest = start.contexts.clone();
    let connection = Stop::pausing(move || {
        latest.borrow().fence.is_down() && !is_planted(PlantedFault::UnleasedResume)
    });
    let shard = contexts.borrow().shard;
    let stopped = connection.clone();
    let gateway = tokio::spawn(vital("a shard's connection", async move {
        let exit = connector.run(stopped).await;
        if let Exit::Halted(code) = exit {
            // This fails if the agent is gone. Then the node is stopping, and no shard identifies.
            let _ = fatal.send((shard, code)).await;
        }
        exit
    }));
    // 2. Deliver events until the stop, or until the node loses the shard.
    let log = Arc::clone(&start.log);
    let key = start.role.key;
    let delivering = Deliverer::new(start).run(feed, stop, HANDLER_GRACE);
    let delivered = tokio::select! {
        biased;
        () = when_woken(fenced) => Err(FenceClosed),
        delivered = delivering => delivered,
    };
    let shared = Arc::clone(&contexts.borrow());
    shared.cancelled.cancel();
    // 3. Close the connection. If the node has lost the shard or its lease, send nothing more.
    let is_closed = shared.states.borrow().id_of(key).is_none();
    match delivered {
        Ok(()) if is_closed => connection.end_session(),
        Ok(()) => connection.drain(),
        Err(FenceClosed) => connection.fence(),
    }
    let exit = gateway.await;
    // 4. Commit a session that started too late to be committed by the deliverer.
    if !matches!(exit, Ok(Exit::Halted(_))) {
        let begun = begun.borrow().clone();
        // This fails if the shard has a new owner, or if Discord has dropped the session in the meantime.
        let _ =
            timeout(LATE_COMMIT_WITHIN, commit_late_session(log.as_ref(), &shared, begun)).await;
    }
    match (exit, delivered) {
        (Ok(Exit::Halted(code)), _) => ShardEnd::Halted(code),
        (_, Err(FenceClosed)) => ShardEnd::Fenced,
        (Ok(Exit::Stopped) | Err(_), Ok(())) => ShardEnd::Stopped,
    }
}

/// Commits a session that started just before the shard stopped, so that the next owner can resume it. Discord keeps
/// sending events into this session, and no other node knows of it. No lease is needed, because the epoch protects the
/// commit.
///
/// Does nothing if another session is committed. The next owner tries to resume that one, learns that it is gone, and
/// tells the bot which events are missing.
async fn commit_late_session(log: &dyn SessionLog, shared: &ShardContext, begun: Option<Session>) {
    let Some(session) = begun else { return };
    let is_missing = {
        let state = shared.states.borrow();
        let shard = state.shard(shared.shard);
        shard.is_some_and(|shard| shard.epoch() == Some(shared.epoch) && shard.session().is_none())
    };
    if is_missing && !log.start_session(session).await {
        warn!(
            shard = shared.shard.0,
            "could not commit the shard's new session, so its next owner does not know it"
        );
    }
}

impl RunningShard {
    pub(super) fn follow_lease(&mut self) {
        self.shared = Arc::clone(&self.contexts.borrow());
    }

    /// Tells the connection where a next owner would resume. A bot can overwrite the count of guilds in the shard's
    /// health, so that is not used.
    pub(super) fn follow_checkpoint(&self, committed: Option<&Shard>) {
        let Some(committed) = committed.filter(|shard| shard.epoch() == Some(self.epoch)) else {
            return;
        };
        let guilds = self.progress.lock().unpoisoned().totals.guilds;
        self.received.set_committed(CommittedShard {
            checkpoint: committed.checkpoint(),
            buffer: ReplayBuffer::of(guilds),
            is_stopping: self.stop.is_cancelled(),
        });
    }

    /// The shard's state at `now`, for reports.
    pub(super) fn seen(
        &mut self,
        shard: ShardId,
        now: Instant,
        timeout: Duration,
    ) -> ObservedShard {
        let progress = *self.progress.lock().unpoisoned();
        let status = self.status.borrow().clone();
        let totals = match *self.shared.totals.lock().unpoisoned() {
            Some(GuildTotals { guilds, members }) => ShardGuildTotals { guilds, members },
            None => progress.totals,
        };
        let covered = self.uncommitted().covered(progress.session, progress.kept());
        ObservedShard {
            shard,
            progress,
            covered,
            status: self.judge(&status, now, timeout),
            totals,
        }
    }

    pub(super) fn uncommitted(&self) -> MutexGuard<'_, UncommittedGuildCounts> {
        self.uncommitted.lock().unpoisoned()
    }

    fn judge(&mut self, status: &ConnectionStatus, now: Instant, timeout: Duration) -> ShardStatus {
        if !tries_to_connect(status) || self.shared.fence.is_down() {
            self.unready_since = None;
            self.told_dead = false;
            return condition(status, Duration::ZERO, timeout);
        }
        let since = *self.unready_since.get_or_insert(now);
        condition(status, now.duration_since(since), timeout)
    }
}

/// Whether the shard has no connection and is trying to open one. A shard that waits for an identify permit is not.
const fn tries_to_connect(status: &ConnectionStatus) -> bool {
    let waits =
        matches!(status.phase, ConnectionPhase::WaitingForPermit | ConnectionPhase::Parked { .. });
    !waits && !matches!(status.shard, ShardStatus::Ready) && status.failed_identifies < 2
}

/// The shard's status. It is dead if it has been trying to connect for longer than `timeout`.
///
/// If its identifies reach Discord and fail, another node would not help, and a move would reset the wait before the
/// next identify. So the shard counts as spawning, which causes no handoff.
fn condition(status: &ConnectionStatus, tried_for: Duration, timeout: Duration) -> ShardStatus {
    match status.shard {
        ShardStatus::Ready => ShardStatus::Ready,
        _ if status.failed_identifies > 1 => ShardStatus::Spawning,
        _ if tries_to_connect(status) && tried_for >= timeout => ShardStatus::Dead,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_dead_after_its_timeout_unless_it_waits_or_discord_refuses_it() {
        let timeout = Duration::from_secs(30);
        let until = Instant::now();
        let status = |shard, phase, failed_identifies| ConnectionStatus {
            shard,
            phase,
            session: None,
            latency: None,
            connects: 1,
            last_disconnect: None,
            failed_identifies,
        };
        let lost = ShardStatus::Disconnected;
        let ready = ShardStatus::Ready;
        let backing_off = ConnectionPhase::BackingOff { until };
        let cases = [
            (status(ready, ConnectionPhase::Connected, 5), ready),
            (status(lost, backing_off, 0), ShardStatus::Dead),
            (status(lost, ConnectionPhase::WaitingForPermit, 0), lost),
            (status(lost, backing_off, 2), ShardStatus::Spawning),
            (status(lost, ConnectionPhase::Parked { until }, 9), ShardStatus::Spawning),
        ];

        for (status, expected) in cases {
            assert_eq!(condition(&status, timeout, timeout), expected, "{status:?}");
            let soon = condition(&status, Duration::ZERO, timeout);
            assert_eq!(soon, if expected == ShardStatus::Dead { lost } else { expected });
        }
    }
}
