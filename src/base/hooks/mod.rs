//! The places where the deterministic simulation (`chaos/simulation`) steers the product's own code.
//!
//! Only builds with the feature `simulation` have them, such as those of the workspace's tests. Even there, a hook does
//! nothing until a process has called `install`.
//!
//! - `pause` stands where another thread could run between two reads or writes that must agree.
//! - `is_planted` turns on a known bug, to show that the simulation finds it.
//! - `spawn_blocking`, `uptime` and `log_bytes` replace a thread, a clock, and a limit that a short run would not reach.
//! - `memory_folder` keeps the files of simulated machines apart.

#[cfg(feature = "simulation")]
mod simulation;

use std::{path::Path, time::Duration};

use tokio::task::JoinHandle;

#[cfg(feature = "simulation")]
pub use simulation::{DiscordFrame, DiscordSocket, Simulation, install, installed};

/// A place where the simulation may let a task wait, as if the system had taken its thread's processor.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum PausePoint {
    /// The whole state is published, and its smaller view is not yet.
    BetweenStateViews,
    /// The members are published, and the leadership is not yet.
    BetweenMembersAndLeadership,
    /// The agent has read the state, and has not used the lease yet.
    AgentAfterState,
    /// The lease renewer has read the state, and has not extended the lease yet.
    RenewerAfterState,
    /// The dispatcher of jobs has checked the lease, and has not read the state yet.
    DispatcherAfterLease,
    /// The leader has decided to switch to the new shards, and has not proposed that yet.
    LeaderBeforeSwitch,
}

/// A bug that the simulation can turn on.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum PlantedFault {
    /// A shard starts by a state that is older than the lease.
    StaleOwnership,
    /// A paused shard goes on under a new lease without checking that it is still this node's.
    UncheckedReturn,
    /// A paused shard connects and resumes its session.
    UnleasedResume,
    /// A vote is acknowledged before it is durable.
    EarlyVote,
    /// Log entries are acknowledged before they are durable.
    EarlyAppend,
    /// A node's shards are taken before its lease has ended.
    EarlyTakeover,
    /// A node counts a lease from a minority of the voters.
    MinorityLease,
    /// A leader completes a loss by its own last promise, without those of a quorum.
    UnconfirmedLoss,
    /// A voter goes on promising after it has confirmed a loss.
    PromiseDuringLoss,
    /// The loss of a node is proposed only once, even if that fails.
    ForgottenLoss,
    /// A checkpoint passes a running handler.
    EarlyCheckpoint,
    /// An event that an earlier owner may have delivered is not marked.
    UnmarkedRedelivery,
    /// A new leader opens the identify buckets of its predecessor at once.
    ForgottenBuckets,
    /// A claim moves before it is released.
    EarlyClaim,
    /// A read of key-value data does not ask the leader.
    StaleRead,
    /// A message that is sent again runs its handler again.
    RepeatedMessage,
    /// A new shard delivers the events that an old one has delivered.
    UnskippedEvents,
    /// A resharding switches while the old shards have unhandled events.
    EarlySwitch,
    /// A resharding switches without a heartbeat that shows that all connections work.
    UnprobedSwitch,
    /// The switch of a resharding takes effect although its pause was cancelled.
    LateSwitch,
    /// A session of a deploy's old process counts for the new one.
    UnnamedProcess,
    /// A new process passes its trial without an answer to a ping.
    UnansweredTrial,
    /// A heartbeat names the last event, although the checkpoint keeps up.
    NamedLastEvent,
    /// No heartbeat passes the checkpoint, even if Discord's buffer is full.
    UnpassedCheckpoint,
    /// A second client of a start takes the claim from the first.
    DisplacingClient,
    /// A deploy runs two processes, although the order is stop-first.
    OverlappingHolders,
    /// A node does not tell the cluster that the bot has to stay on its machine.
    ForgottenHome,
}

/// Lets other tasks run for as long as the simulation wants. Hold no lock across it.
#[cfg_attr(
    not(feature = "simulation"),
    expect(clippy::unused_async, reason = "only a simulation waits")
)]
pub async fn pause(point: PausePoint) {
    #[cfg(feature = "simulation")]
    if let Some(span) = installed().and_then(|simulation| simulation.pause(point)) {
        tokio::time::sleep(span).await;
    }
    let _ = point;
}

/// Whether the simulation has turned this bug on.
#[inline]
pub fn is_planted(fault: PlantedFault) -> bool {
    #[cfg(feature = "simulation")]
    if let Some(simulation) = installed() {
        return simulation.planted() == Some(fault);
    }
    let _ = fault;
    false
}

/// tokio's `spawn_blocking`. A simulation has no other threads, so there a task does the work after a delay.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    #[cfg(feature = "simulation")]
    if let Some(delay) = installed().map(Simulation::blocking_delay) {
        return tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            work()
        });
    }
    tokio::task::spawn_blocking(work)
}

/// The uptime of the simulated machine, if there is one.
#[inline]
pub fn uptime() -> Option<Duration> {
    #[cfg(feature = "simulation")]
    if let Some(simulation) = installed() {
        return Some(simulation.uptime());
    }
    None
}

/// A folder whose files are in memory, and last until the machine restarts. Not every system has it.
pub fn memory_folder(data_dir: &Path) -> &Path {
    #[cfg(feature = "simulation")]
    if installed().is_some() {
        return data_dir;
    }
    let _ = data_dir;
    Path::new("/dev/shm")
}

/// A limit on the size of Raft's log. A simulation may lower it, so that a short run has snapshots.
pub fn log_bytes(limit: u64) -> u64 {
    #[cfg(feature = "simulation")]
    if let Some(simulation) = installed() {
        return simulation.log_bytes(limit);
    }
    limit
}
