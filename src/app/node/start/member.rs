//! A member of a cluster: an open store, connections to the other nodes, and Raft on top of both.

use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{commit::commit, entry::NodeEntry};
use crate::app::node::{
    NodeError,
    monitors::{directory::DirectoryWatch, ticks::Ticks},
    stop::leave::FORGOTTEN_WITHIN,
};
use apolo_base::config::Config;
use apolo_base::log::{info, warn};
use apolo_base::model::{BootEpoch, ClusterId, DiskSpace, NodeId, UnixMillis};
use apolo_base::vital::VitalTasks;
use apolo_consensus::cluster::Waiting;
use apolo_consensus::lease::OwnLease;
use apolo_consensus::raft::{Leadership, RaftHandle, VoterReach};
use apolo_consensus::state::{Command, Outcome};
use apolo_consensus::store::{self, Promise, WriteError};
use apolo_consensus::transport::{Credentials, Transport};

/// How long Raft's tasks may take to release the store after Raft has stopped.
const RELEASE_WITHIN: Duration = Duration::from_secs(2);

/// The wait between two attempts to be admitted, or to commit the node's start.
pub(in crate::app::node) const RETRY: Duration = Duration::from_millis(100);

/// A member of a cluster.
#[derive(Debug)]
pub(in crate::app::node) struct ClusterMember {
    pub(crate) me: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) data_dir: PathBuf,
    pub(super) directory: DirectoryWatch,
    pub(crate) boot: BootEpoch,
    pub(crate) raft: RaftHandle,
    pub(crate) ticks: Ticks,
    pub(crate) space: watch::Receiver<Option<DiskSpace>>,
    pub(crate) lease: OwnLease,
    pub(crate) transport: Transport,
    pub(crate) credentials: Arc<Credentials>,
    /// The store's failure, if there is one. The channel closes when the store is closed and its directory is free.
    pub(crate) store: watch::Receiver<Option<WriteError>>,
    pub(crate) stop: CancellationToken,
    pub(super) tasks: Vec<JoinHandle<()>>,
    pub(crate) vital: VitalTasks,
    /// Set when a leader reports that the data directory is an old copy.
    pub(crate) told: watch::Receiver<Option<String>>,
}

impl ClusterMember {
    /// Makes the node a member, and commits its start.
    pub(super) async fn take_place(
        &self,
        entry: &NodeEntry,
        forms: bool,
        promise: Option<Promise>,
    ) -> Result<(), NodeError> {
        let raft = &self.raft;
        let cluster = self.cluster;
        // 1. The founder initialises the cluster.
        if forms && !raft.is_formed().await? {
            let voters = promise.into_iter().flat_map(|promise| promise.members.into_keys());
            raft.form(voters.chain([self.me])).await?;
        }
        let starting = async {
            // 2. Wait until this node is a member. Nodes that have promised to form a cluster become members as soon as
            //    the founder has initialised it, and others ask for it.
            drop(raft.members().wait_for(|members| members.contains(self.me)).await);
            // 3. Commit the node's start, once there is a leader.
            tokio::select! {
                started = self.commit_start(&entry.config, cluster) => started,
                () = say_waiting(&entry.waiting, raft, without_leader) => unreachable!("it goes on"),
            }
        };
        tokio::select! {
            started = starting => started?,
            () = self.ask_admission() => unreachable!("it goes on"),
        }
        // 4. All other parts of the node know only the formats of this release and the one before.
        tokio::select! {
            () = raft.reach_supported_format() => {}
            () = say_waiting(&entry.waiting, raft, with_old_format) => unreachable!("it goes on"),
        }
        // The node is a member, so an earlier attempt to leave no longer matters.
        self.withdraw_departure();
        let node = self.me;
        let boot = self.boot;
        info!(%cluster, %node, %boot, data_dir = %entry.config.data_dir.display(), "the node is a member");
        Ok(())
    }

    /// Asks to be admitted, for as long as that is necessary. It never ends.
    async fn ask_admission(&self) {
        // Only connected members, because a request to one that is gone takes seconds to fail.
        let connected = || self.transport.connected().iter().map(|peer| peer.node).collect();
        self.raft.seek_admission(connected).await;
        std::future::pending().await
    }

    /// Commits the node's start. Tries again until a leader accepts it.
    async fn commit_start(&self, config: &Config, cluster: ClusterId) -> Result<(), NodeError> {
        let node = self.me;
        let boot = self.boot;
        let name = config.name.clone();
        loop {
            let formed = commit(&self.raft, Command::Form { cluster }).await;
            let started = match formed {
                Ok(()) => {
                    let start = Command::StartNode { node, name: name.clone(), boot };
                    self.raft.propose(start).await
                }
                Err(NodeError::Propose(error)) => Err(error),
                Err(error) => return Err(error),
            };
            match started {
                Ok(Outcome::Refused(refusal)) => return Err(NodeError::Refused(refusal)),
                Ok(_) => return Ok(()),
                Err(error) if error.is_retryable() => sleep(RETRY).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits for an error that ends the member.
    pub(in crate::app::node) async fn ended(&self) -> NodeError {
        tokio::select! {
            failure = self.raft.fatal() => NodeError::Failed(failure),
            task = self.vital.panic() => NodeError::Ended(task),
            error = self.directory.lost() => NodeError::Store(error),
            () = self.raft.is_removed() => NodeError::Removed,
            reason = self.old_copy() => NodeError::OldCopy(reason),
        }
    }

    /// Waits for a leader to report that the data directory is an old copy.
    async fn old_copy(&self) -> String {
        let mut told = self.told.clone();
        if told.wait_for(Option::is_some).await.is_err() {
            // The transport is gone, so no report can come.
            return std::future::pending().await;
        }
        told.borrow().clone().unwrap_or_default()
    }

    /// Stops the member and quarantines its data directory. Returns the error for the operator.
    pub(in crate::app::node) async fn set_aside(self, reason: String) -> NodeError {
        let cluster = self.cluster;
        let node = self.me;
        let directory = self.data_dir.clone();
        self.leave().await;
        match store::set_aside(&directory, cluster, node, reason.clone()) {
            Ok(moved) => {
                warn!(moved = %moved.display(), "the data directory's content was quarantined");
                NodeError::OldCopy(reason)
            }
            Err(error) => NodeError::SetAside(error),
        }
    }

    /// Lets the last checkpoints use the reserved space of a full disk. Without them, the next start would repeat all
    /// events since the disk became full, or lose its sessions.
    pub(in crate::app::node) fn make_room_for_the_stop(&self) {
        if self.raft.is_disk_full()
            && let Err(error) = store::release_reserved_space(&self.data_dir)
        {
            warn!(%error, "could not release the reserved space");
        }
    }

    /// Stops Raft, and releases the data directory.
    pub(in crate::app::node) async fn leave(self) {
        let Self { raft, mut store, transport, stop, tasks, .. } = self;
        // Raft's core may be waiting for the disk.
        let _ = timeout(RELEASE_WITHIN, raft.shutdown()).await;
        stop.cancel();
        transport.stop().await;
        for task in tasks {
            let _ = task.await;
        }
        drop((raft, transport));
        let released = async { while store.changed().await.is_ok() {} };
        if timeout(RELEASE_WITHIN, released).await.is_err() {
            warn!("the data directory stays locked until the process ends");
        }
    }

    /// Writes the departure marker, which prevents the directory from being used again.
    pub(in crate::app::node) fn write_departure(&self) -> Result<(), NodeError> {
        store::write_departure(&self.data_dir, &self.departure(false)).map_err(NodeError::Farewell)
    }

    /// Notes that this node is about to leave, in case it is killed before it learns whether it was removed.
    pub(in crate::app::node) fn intend_departure(&self) -> io::Result<()> {
        store::intend_departure(&self.data_dir, &self.departure(true))
    }

    /// Confirms that this node has left.
    pub(in crate::app::node) fn confirm_departure(&self) -> Result<(), NodeError> {
        store::confirm_departure(&self.data_dir).map_err(NodeError::Farewell)
    }

    /// Removes the departure marker, because this node stays a member.
    pub(in crate::app::node) fn withdraw_departure(&self) {
        if let Err(error) = store::withdraw_departure(&self.data_dir) {
            warn!(%error, "could not remove the departure marker from the data directory");
        }
    }

    /// Whether this node, which was removed, was leaving when its process ended. If so, also removes it from the state,
    /// which may still contain it.
    pub(in crate::app::node) async fn has_left(&self) -> bool {
        let meant = store::meant_to_leave(&self.data_dir, self.cluster, self.me);
        let meant = meant.unwrap_or_else(|error| {
            warn!(%error, "can't tell whether this node has left its cluster");
            false
        });
        if meant {
            let forget = self.raft.propose(Command::RemoveNode { node: self.me });
            let _ = timeout(FORGOTTEN_WITHIN, forget).await;
        }
        meant
    }

    fn departure(&self, returns: bool) -> store::DepartureMarker {
        let cluster = Some(self.cluster);
        let node = Some(self.me);
        let at = UnixMillis::now();
        store::DepartureMarker { cluster, node, at, returns }
    }

    /// Transfers the leadership, if this node has it, to the voter with the most complete log.
    pub(in crate::app::node) async fn hand_leadership_over(&self) {
        let mut leadership = self.raft.leadership();
        for _ in 0..TRANSFERS_MAX {
            if !self.raft.is_leader() || !self.raft.reaches_quorum() {
                return;
            }
            let members = self.raft.members().borrow().clone();
            let matched = self.raft.matched().unwrap_or_default();
            let others = members.voters.iter().filter(|voter| **voter != self.me);
            let Some(to) = others.max_by_key(|voter| matched.get(voter)) else { return };
            if let Err(error) = self.raft.transfer_leadership(*to).await {
                warn!(%error, "could not transfer the leadership");
                return;
            }
            let gone = leadership.wait_for(|seen| !matches!(seen, Leadership::Leading { .. }));
            let _ = timeout(TRANSFER_WITHIN, gone).await;
        }
    }
}

/// How long a transfer may take before it is requested again. The request may have been lost.
const TRANSFER_WITHIN: Duration = Duration::from_millis(300);

/// How often to request a transfer. After that, the other voters elect a leader by themselves.
const TRANSFERS_MAX: usize = 3;

/// How long an election may take before the operator is told that there is no leader.
const ELECTION_MAX: Duration = Duration::from_secs(5);

/// How often to check whether this node may run shards.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// While the node waits to start for longer than an election, publishes the reason.
async fn say_waiting(
    waiting: &watch::Sender<Option<Waiting>>,
    raft: &RaftHandle,
    reason: fn(&RaftHandle) -> Waiting,
) {
    sleep(ELECTION_MAX).await;
    warn!(reason = %reason(raft), "not started yet");
    loop {
        waiting.send_replace(Some(reason(raft)));
        sleep(LOOK_EVERY).await;
    }
}

/// What a member waits for while the cluster's format is too old.
fn with_old_format(raft: &RaftHandle) -> Waiting {
    if !raft.reaches_quorum() {
        return without_leader(raft);
    }
    Waiting::OldFormat { format: raft.states().borrow().format() }
}

/// What a member waits for if no leader answers.
pub(in crate::app::node) fn without_leader(raft: &RaftHandle) -> Waiting {
    let VoterReach { voters, reached, missing } = raft.reach();
    Waiting::NoLeader { voters, reached, missing }
}

/// Logs when this node has been without a lease for a while, and when it has one again.
///
/// This can't be derived from the leader, because openraft names the last one until there is another. A node that never
/// had a lease is still starting, and reports itself what it waits for.
pub(super) async fn watch_lease(lease: OwnLease, raft: RaftHandle, stop: CancellationToken) {
    let mut since = None;
    let mut told = false;
    let mut begun = lease.begun();
    tokio::select! {
        () = stop.cancelled() => return,
        _ = begun.wait_for(|count| *count > 0) => {}
    }
    while stop.run_until_cancelled(raft.beat().tick(LOOK_EVERY)).await.is_some() {
        if lease.holds() {
            if told {
                info!("shards may run again");
            }
            since = None;
            told = false;
        } else if !told && since.get_or_insert_with(Instant::now).elapsed() >= ELECTION_MAX {
            warn!(reason = %without_leader(&raft), "no shard runs");
            told = true;
        }
    }
}

/// Tells the directory of peers which nodes to keep connected: the members, once they are known. Until then it uses the
/// members in the promise.
pub(super) async fn name_members(
    raft: RaftHandle,
    named: watch::Sender<BTreeSet<NodeId>>,
    stop: CancellationToken,
) {
    let mut members = raft.members();
    loop {
        let known: BTreeSet<_> = members.borrow_and_update().all().collect();
        named.send_if_modified(|before| {
            let changed = *before != known;
            *before = known;
            changed
        });
        tokio::select! {
            () = stop.cancelled() => return,
            changed = members.changed() => if changed.is_err() { return },
        }
    }
}
