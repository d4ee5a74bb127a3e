//! The members of the cluster, and how they are changed. Each caller awaits its change before it asks for the next one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::{
    ChangeMembers, EmptyNode, RaftMetrics,
    async_runtime::watch::WatchReceiver as _,
    errors::{ClientWriteError, RaftError},
    raft::Precondition,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{sleep, timeout};

use super::{
    handle::RaftHandle,
    types::{LogId, Types},
};
use apolo_base::model::{LogIndex, NodeId};

/// How long a change may take. It needs two entries, and there may be elections in between.
const CHANGE_WITHIN: Duration = Duration::from_secs(5);

/// How often a node that is not a member yet asks to be admitted. The first attempt waits for this long too, because
/// the first members of a cluster hear from its founder sooner.
const ADMISSION_AFTER: Duration = Duration::from_millis(300);

/// The members of the cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ClusterMembers {
    /// The voters. While the voters are being changed, this includes both the old and the new ones.
    pub voters: BTreeSet<NodeId>,
    /// The members that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// The old and the new voters, while the voters are being changed.
    pub changing: Option<[BTreeSet<NodeId>; 2]>,
    at: Option<LogId>,
}

/// Why the members were not changed.
#[derive(Clone, Debug, Error)]
pub enum ChangeError {
    /// This node does not lead, or the members have changed in the meantime.
    #[error("the members were not changed: {0}")]
    Refused(String),
    /// The change was not confirmed in time. It may still happen.
    #[error("the change of members took too long")]
    Unknown,
}

impl ClusterMembers {
    pub(super) fn of(metrics: &RaftMetrics<Types>) -> Self {
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let configs = membership.get_joint_config();
        Self {
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            changing: match &configs[..] {
                [before, .., after] => Some([before.clone(), after.clone()]),
                _ => None,
            },
            at: *stored.log_id(),
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn of_ids(
        voters: impl IntoIterator<Item = u64>,
        learners: impl IntoIterator<Item = u64>,
    ) -> Self {
        let voters = voters.into_iter().map(NodeId).collect();
        Self { voters, learners: learners.into_iter().map(NodeId).collect(), ..Self::default() }
    }

    /// All voters and learners.
    pub fn all(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// Whether `node` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }

    /// The log index of the entry that set this membership.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        self.at.map(|at| at.index)
    }
}

/// The log entry that has set a membership.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct MembershipId {
    pub(crate) term: u64,
    pub(crate) index: LogIndex,
}

/// The voters of the last membership in this node's log.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Electorate {
    pub(crate) id: MembershipId,
    /// One set of voters, or two while they are being changed.
    pub(crate) sets: Vec<BTreeSet<NodeId>>,
    /// The last membership that is committed: this one, or the one before it.
    pub(crate) committed: LogIndex,
    /// Whether this node is the only member.
    pub(crate) is_alone: bool,
}

impl Electorate {
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.sets.iter().flatten().copied().collect()
    }

    /// Whether a majority of each set agrees.
    pub(crate) fn has_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        let has_majority =
            |set: &BTreeSet<_>| set.iter().filter(|node| agrees(**node)).count() > set.len() / 2;
        !self.sets.is_empty() && self.sets.iter().all(has_majority)
    }
}

impl RaftHandle {
    /// Asks to be admitted until that is certain. An entry in this node's log is not enough: if the next leader lacks it,
    /// that leader never sends this node anything.
    pub async fn seek_admission(&self, peers: impl Fn() -> Vec<NodeId>) {
        let is_listed = || self.members.borrow().contains(self.node);
        let mut was_listed = is_listed();
        loop {
            sleep(ADMISSION_AFTER).await;
            was_listed |= is_listed();
            if was_listed && !self.is_newcomer() {
                return;
            }
            self.ask_admission(peers()).await;
        }
    }

    /// Whether nothing that this node knows to be committed says that it is or was a member.
    pub(super) fn is_newcomer(&self) -> bool {
        let metrics = self.raft.metrics();
        let state = Arc::clone(&self.states.borrow());
        let metrics = metrics.borrow_watched();
        metrics.committed_membership_config.membership().get_node(&self.node).is_none()
            && !state.nodes().contains_key(&self.node)
            && !state.is_gone(self.node)
    }

    /// Asks `peers` one after another to make this node a member. If a peer names the leader, the leader is asked too.
    /// Returns `true` as soon as one of them has agreed.
    pub async fn ask_admission(&self, peers: impl IntoIterator<Item = NodeId>) -> bool {
        for peer in peers {
            match self.network().ask_admission(self.id(), peer).await {
                Ok(()) => return true,
                Err(Some(leader)) if leader != peer => {
                    if self.network().ask_admission(self.id(), leader).await.is_ok() {
                        return true;
                    }
                }
                Err(_) => {}
            }
        }
        false
    }

    /// Adds a learner: a member that receives the log but does not vote.
    ///
    /// # Errors
    ///
    /// [`ChangeError`].
    pub async fn add_learner(&self, node: NodeId) -> Result<(), ChangeError> {
        settled(
            timeout(CHANGE_WITHIN, self.raft().add_learner(node, EmptyNode::default(), false))
                .await,
        )
    }

    /// Makes exactly `voters` the voters, provided that the members are still those in `seen`. Former voters stay as
    /// learners if `retain` is true, and are removed otherwise.
    ///
    /// # Errors
    ///
    /// [`ChangeError`].
    pub async fn set_voters(
        &self,
        seen: &ClusterMembers,
        voters: BTreeSet<NodeId>,
        retain: bool,
    ) -> Result<(), ChangeError> {
        let change = self.raft().change_membership_if(voters, retain, unchanged(seen));
        settled(timeout(CHANGE_WITHIN, change).await)
    }

    /// Removes a learner, provided that the members are still those in `seen`.
    ///
    /// # Errors
    ///
    /// [`ChangeError`].
    pub async fn remove_learner(
        &self,
        seen: &ClusterMembers,
        node: NodeId,
    ) -> Result<(), ChangeError> {
        let gone = ChangeMembers::RemoveNodes(BTreeSet::from([node]));
        let change = self.raft().change_membership_if(gone, false, unchanged(seen));
        settled(timeout(CHANGE_WITHIN, change).await)
    }

    /// Asks `to` to take over the leadership immediately. After this call, this leader proposes nothing more in its
    /// term. If the request is lost, the caller has to ask again.
    ///
    /// # Errors
    ///
    /// [`ChangeError::Refused`].
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), ChangeError> {
        let asked = self.raft().trigger().transfer_leader(to).await;
        asked.map_err(|fatal| ChangeError::Refused(fatal.to_string()))
    }

    /// The last index at which each member's log matches the leader's. `None` if this node does not lead.
    #[must_use]
    pub fn matched(&self) -> Option<std::collections::BTreeMap<NodeId, u64>> {
        use openraft::async_runtime::watch::WatchReceiver as _;
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index);
        Some(replication.iter().map(|(node, matched)| (*node, index(matched))).collect())
    }

    /// `None` for the moment in which the log has a membership that openraft has not published yet. This waits neither
    /// for openraft's core nor for a disk.
    pub(crate) fn electorate(&self) -> Option<Electorate> {
        let logged = self.with_log(|log| log.membership);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let at = metrics.membership_config.log_id().filter(|at| Some(*at) >= logged)?;
        let membership = metrics.membership_config.membership();
        Some(Electorate {
            id: MembershipId { term: at.leader_id.term, index: LogIndex(at.index) },
            sets: membership.get_joint_config().clone(),
            committed: LogIndex(metrics.committed_membership_config.log_id().as_ref()?.index),
            is_alone: membership.nodes().map(|(id, _)| *id).eq([self.node]),
        })
    }
}

fn unchanged(seen: &ClusterMembers) -> [Precondition<Types>; 1] {
    [Precondition::LastMembershipLogId { last_membership_log_id: seen.at }]
}

type MembersChanged<T> =
    Result<Result<T, RaftError<Types, ClientWriteError<Types>>>, tokio::time::error::Elapsed>;

fn settled<T>(changed: MembersChanged<T>) -> Result<(), ChangeError> {
    match changed {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(ChangeError::Refused(error.to_string())),
        Err(_) => Err(ChangeError::Unknown),
    }
}
