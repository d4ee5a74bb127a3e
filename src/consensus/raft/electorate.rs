//! The voters of one membership, as leases need them.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver as _;
use serde::{Deserialize, Serialize};

use super::handle::RaftHandle;
use crate::base::model::{LogIndex, NodeId};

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
            |set: &BTreeSet<_>| set.iter().filter(|it| agrees(**it)).count() > set.len() / 2;
        !self.sets.is_empty() && self.sets.iter().all(has_majority)
    }
}

impl RaftHandle {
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
