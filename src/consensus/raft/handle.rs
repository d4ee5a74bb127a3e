//! The handle of a running Raft node: its state, linearizable reads, its leadership and its health.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use openraft::{
    Raft,
    async_runtime::watch::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
    raft::ReadPolicy,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    beat::Beat,
    durable::Appends,
    elections::Elections,
    error::ProposeError,
    leader_clock::LeaderClock,
    leadership::{Leadership, RaftFailure},
    log::Tail,
    machine::Machine,
    members::ClusterMembers,
    network::{FOR_GOOD, PeerNetwork, READ_INDEX_WITHIN},
    propose::{FIND_LEADER_EVERY, PROPOSE_WITHIN, ProposalPlaces},
    types::Types,
};
use crate::state::State;
use crate::store::Pulse;
use apolo_base::model::{Format, LogIndex, NodeId, Unpoisoned as _};

/// A running Raft node. Clones refer to the same node.
#[derive(Clone)]
pub struct RaftHandle {
    pub(super) node: NodeId,
    pub(super) raft: Raft<Types, Machine>,
    pub(super) network: PeerNetwork,
    pub(super) places: ProposalPlaces,
    pub(super) leader_clock: Arc<LeaderClock>,
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) cluster: watch::Receiver<Arc<State>>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) members: watch::Receiver<ClusterMembers>,
    pub(super) failure: watch::Receiver<Option<RaftFailure>>,
    pub(super) pulse: Pulse,
    pub(super) beat: Beat,
    pub(super) appends: Appends,
    pub(super) log: Weak<Mutex<Tail>>,
    pub(super) elections: Arc<Elections>,
    /// Nodes that a recovery has removed, including those of a recovery that is in the log but not applied yet.
    pub(super) forgotten: Arc<BTreeSet<NodeId>>,
}

impl fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftHandle").field("node", &self.node).finish_non_exhaustive()
    }
}

impl RaftHandle {
    /// When this node's periodic loops wake.
    pub const fn beat(&self) -> &Beat {
        &self.beat
    }

    /// For this node and each connected peer: the newest data format to which it lets the cluster be raised.
    #[must_use]
    pub fn allowed_formats(&self) -> BTreeMap<NodeId, Format> {
        self.network.allowed_formats()
    }

    /// The newest data format that `node` can read, if it is connected.
    pub(super) fn reads(&self, node: NodeId) -> Option<Format> {
        self.network.reads(node)
    }

    /// Reads the log in memory. `None` if Raft has stopped.
    pub(super) fn with_log<T>(&self, read: impl FnOnce(&Tail) -> Option<T>) -> Option<T> {
        read(&self.log.upgrade()?.lock().unpoisoned())
    }

    /// The voters and learners of the cluster.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<ClusterMembers> {
        self.members.clone()
    }

    /// The log index of a membership without this node, if a peer has reported one.
    #[must_use]
    pub fn removed(&self) -> watch::Receiver<Option<u64>> {
        self.network.removed()
    }

    /// Whether `node` was removed for good. Its messages must be ignored.
    pub(super) fn is_gone(&self, node: NodeId) -> bool {
        self.forgotten.contains(&node) || self.states.borrow().is_gone(node)
    }

    /// Waits until it is certain that this node was removed. A peer with an older membership than this node's may not
    /// know this node yet, so its report is ignored. So is any report to a newcomer, which may not have been admitted.
    pub async fn is_removed(&self) {
        let mut removed = self.removed();
        let members = self.members();
        let gone = removed.wait_for(|at| {
            let counts = *at == Some(FOR_GOOD) || !self.is_newcomer();
            let members = members.borrow();
            counts
                && at.is_some_and(|at| Some(at) > members.index() || !members.contains(self.node))
        });
        if gone.await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(super) const fn network(&self) -> &PeerNetwork {
        &self.network
    }

    pub(super) const fn raft(&self) -> &Raft<Types, Machine> {
        &self.raft
    }

    /// The state. It is updated after each batch of applied entries.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<Arc<State>> {
        self.states.clone()
    }

    /// The state without key-value data. It is updated only after batches that contain more than key-value operations,
    /// so that loops need not wake up hundreds of times a second. Its `applied` is that of the last such batch.
    ///
    /// It is published after [`Self::states`], so it can be older than the state by which a lease took effect.
    #[must_use]
    pub fn cluster_states(&self) -> watch::Receiver<Arc<State>> {
        self.cluster.clone()
    }

    /// Which node leads, as far as this node knows.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Whether this node leads, and has applied an entry of its own term.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(*self.leadership.borrow(), Leadership::Leading { .. })
    }

    /// The term of the leader that wrote the last applied entry.
    pub fn applied_term(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_applied.map_or(0, |id| id.leader_id.term)
    }

    /// The id of this node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.node
    }

    /// Why Raft has stopped, if it has.
    #[must_use]
    pub fn failure(&self) -> Option<RaftFailure> {
        self.failure.borrow().clone()
    }

    /// How long the current disk write has taken so far. `None` if no write is in progress.
    #[must_use]
    pub fn write_under_way(&self) -> Option<Duration> {
        self.pulse.under_way()
    }

    /// Shows how fast the disk is, without keeping the store open.
    pub fn pulse(&self) -> Pulse {
        self.pulse.clone()
    }

    /// Waits for an answer from Raft's event loop. Returns `false` if the loop has ended. A loop that is stuck never
    /// answers.
    pub async fn turns(&self) -> bool {
        self.raft.with_raft_state(|_| ()).await.is_ok()
    }

    /// Waits until Raft has failed or was shut down. The process must end then, because nothing is written any more.
    pub async fn fatal(&self) -> RaftFailure {
        let mut failure = self.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or_else(|| RaftFailure::Core("unknown".to_owned())),
            Err(_) => RaftFailure::Core("its observer has ended".to_owned()),
        }
    }

    /// Triggers a snapshot now, independently of the log's size.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Stopped`].
    pub async fn snapshot(&self) -> Result<(), ProposeError> {
        let triggered = self.raft.trigger().snapshot().await;
        triggered.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))
    }

    /// Stops Raft. Everything that was acknowledged is already durable. The stop goes on if the future is dropped.
    pub async fn shutdown(&self) {
        // The first caller that waits for the end of openraft's core takes its handle. If that caller were dropped, each
        // later call would panic. So this has a task of its own.
        let raft = self.raft.clone();
        // This only reports a panic of the core, which `fatal` has reported already.
        let _joined = tokio::spawn(async move { raft.shutdown().await }).await;
    }

    /// Whether this node's writes wait for room on its disk.
    pub fn is_disk_full(&self) -> bool {
        self.pulse.is_full()
    }

    /// Why nothing can be committed, if this node is the only voter and its disk is the cause.
    pub fn blocking_disk(&self) -> Option<&'static str> {
        let cause = if self.is_disk_full() {
            "the node's disk is full"
        } else if self.write_under_way()? >= PROPOSE_WITHIN {
            "the node's disk does not answer"
        } else {
            return None;
        };
        self.members.borrow().voters.iter().eq([&self.node]).then_some(cause)
    }

    /// Waits until this node's [`states`](Self::states) contain everything that was committed before this call. For
    /// that, the leader confirms with a quorum that it still leads, and names its read index. This node then waits
    /// until it has applied that entry. Nothing is written to the log.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NotLeader`] if no leader has answered before the deadline, or if this node has not caught up by
    /// then.
    pub async fn catch_up(&self, deadline: Instant) -> Result<(), ProposeError> {
        loop {
            let mut leadership = self.leadership_from_now();
            let leader = match self.read_index_here().await {
                Ok(index) => return self.applied(index, deadline).await,
                Err(leader) => leader.filter(|leader| *leader != self.id()),
            };
            if let Some(leader) = leader {
                let index = tokio::select! {
                    biased;
                    index = self.network().ask_read_index(self.id(), leader) => index,
                    () = self.superseded(leader, &mut leadership) => None,
                };
                if let Some(index) = index {
                    return self.applied(index, deadline).await;
                }
            }
            if Instant::now() >= deadline {
                return Err(ProposeError::NotLeader { leader });
            }
            sleep(FIND_LEADER_EVERY).await;
        }
    }

    /// The read index, if this node leads. Otherwise the error contains the leader, if it is known.
    pub(super) async fn read_index_here(&self) -> Result<LogIndex, Option<NodeId>> {
        if let Leadership::Following { leader: Some(leader) } = *self.leadership().borrow() {
            return Err(Some(leader));
        }
        let read = self.raft().get_read_linearizer(ReadPolicy::ReadIndex);
        match timeout(READ_INDEX_WITHIN, read).await {
            Ok(Ok(linearizer)) => Ok(LogIndex(linearizer.read_log_id().index())),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                Err(to.leader_id)
            }
            _ => Err(None),
        }
    }

    async fn applied(&self, index: LogIndex, deadline: Instant) -> Result<(), ProposeError> {
        let mut states = self.states();
        let seen = states.wait_for(|state| state.applied() >= index);
        match timeout_at(deadline, seen).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ProposeError::NotLeader { leader: None }),
        }
    }
}
