//! The requests that operators send to the leader, and its answers. They are encoded as a version followed by postcard.
//! New variants are added at the end of each enum.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use apolo_base::codec::CodecError;
use apolo_base::model::NodeId;
use apolo_consensus::lease::{decode, encode};

/// A request that only the leader can carry out, and that is more than one log entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum AdminRequest {
    /// Transfer the leadership to this voter, or to the one that has caught up furthest.
    TransferLeader {
        /// The new leader, if the operator has named one.
        to: Option<NodeId>,
    },
    /// Remove a node that is lost for good.
    Remove(NodeId),
    /// Remove a node that asks for it.
    Leave {
        /// The node, which sends this request itself.
        node: NodeId,
        /// Only ask whether the node may leave. It may still own shards then.
        check: bool,
    },
}

/// The result of a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum AdminResponse {
    /// This node is the leader now.
    Leads(NodeId),
    /// This node is no longer a member.
    Removed(NodeId),
    /// This node may leave.
    MayLeave(NodeId),
}

/// Why an admin request was refused.
#[derive(Clone, Debug, Eq, Error, PartialEq, Serialize, Deserialize)]
pub enum AdminRefusal {
    /// The named node is the leader already.
    #[error("it is already the leader")]
    LeadsAlready,
    /// The cluster does not have this node.
    #[error("the cluster has no such node")]
    Unknown,
    /// The node is not a voter, and only voters can lead.
    #[error(
        "it is not a voter, so it can't lead; `apolo status` shows the voters. The leader promotes a learner by \
         itself when a voter is missing"
    )]
    NotVoter,
    /// The node is lost.
    #[error("it is lost; name a node that is present")]
    Lost,
    /// The node has to catch up with the log first.
    #[error("it is {entries} log entries behind; try again when it has caught up")]
    Behind {
        /// How many entries it lacks.
        entries: u64,
    },
    /// No other voter can take over.
    #[error("no other voter is present and caught up; start one first")]
    NobodyElse,
    /// The attempt failed, for this reason.
    #[error("the attempt failed: {0}; try again")]
    Failed(String),
    /// The node is not lost, so it can't be removed as a lost one.
    #[error(
        "it is not lost yet: run `apolo leave` there, or stop it and try again once `apolo status` shows it as lost, \
         which needs a quorum"
    )]
    Present,
    /// It is the cluster's last node.
    #[error(
        "it is the cluster's last node; to end the cluster, stop it and delete its data directory"
    )]
    Last,
    /// The node still owns shards.
    #[error("it owns {shards} shards; run `apolo drain` and wait until `apolo status` shows none")]
    StillOwns {
        /// How many.
        shards: usize,
    },
    /// Too few of the remaining voters are present.
    #[error(
        "only {living} of the remaining voters are present, and {needed} are needed: first start the lost ones again, \
         or remove those that are gone for good"
    )]
    NoQuorum {
        /// How many would be present.
        living: usize,
        /// How many are needed.
        needed: usize,
    },
    /// The node is the leader, and has to transfer the leadership first.
    #[error("it is the leader; run `apolo transfer-leader` first")]
    Leads,
    /// All other voters are about to leave too.
    #[error(
        "every other voter is being drained as well, and no remaining node has caught up enough to vote: try again in \
         a few seconds"
    )]
    NobodyStays,
}

/// A node's answer to a request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum AdminResult {
    /// The request was carried out.
    Done(AdminResponse),
    /// The node that was asked is not the leader.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// The request was refused.
    Refused(AdminRefusal),
}

impl AdminRequest {
    pub(super) fn encode(self) -> Vec<u8> {
        encode(&self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        decode(bytes)
    }
}

impl AdminResult {
    pub(super) fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        decode(bytes)
    }
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    let _ = (AdminRequest::decode(bytes), AdminResult::decode(bytes));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_version_1_stay_as_they_are() {
        let admin = [
            (AdminRequest::TransferLeader { to: None }, vec![1, 0, 0]),
            (AdminRequest::TransferLeader { to: Some(NodeId(5)) }, vec![1, 0, 1, 5]),
            (AdminRequest::Remove(NodeId(5)), vec![1, 1, 5]),
            (AdminRequest::Leave { node: NodeId(5), check: true }, vec![1, 2, 5, 1]),
        ];
        let answers = [
            (AdminResult::Done(AdminResponse::Leads(NodeId(5))), vec![1, 0, 0, 5]),
            (AdminResult::Done(AdminResponse::Removed(NodeId(5))), vec![1, 0, 1, 5]),
            (AdminResult::NotLeader { leader: Some(NodeId(5)) }, vec![1, 1, 1, 5]),
            (AdminResult::Refused(AdminRefusal::LeadsAlready), vec![1, 2, 0]),
            (AdminResult::Refused(AdminRefusal::Unknown), vec![1, 2, 1]),
            (AdminResult::Refused(AdminRefusal::NotVoter), vec![1, 2, 2]),
            (AdminResult::Refused(AdminRefusal::Lost), vec![1, 2, 3]),
            (AdminResult::Refused(AdminRefusal::Behind { entries: 3 }), vec![1, 2, 4, 3]),
            (AdminResult::Refused(AdminRefusal::NobodyElse), vec![1, 2, 5]),
            (AdminResult::Refused(AdminRefusal::Failed("x".into())), vec![1, 2, 6, 1, 120]),
            (AdminResult::Refused(AdminRefusal::Present), vec![1, 2, 7]),
            (AdminResult::Refused(AdminRefusal::Last), vec![1, 2, 8]),
            (AdminResult::Refused(AdminRefusal::StillOwns { shards: 3 }), vec![1, 2, 9, 3]),
            (AdminResult::Refused(AdminRefusal::Leads), vec![1, 2, 11]),
            (AdminResult::Refused(AdminRefusal::NobodyStays), vec![1, 2, 12]),
            (
                AdminResult::Refused(AdminRefusal::NoQuorum { living: 1, needed: 2 }),
                vec![1, 2, 10, 1, 2],
            ),
        ];

        for (request, bytes) in admin {
            assert_eq!((request.encode(), AdminRequest::decode(&bytes)), (bytes, Ok(request)));
        }
        for (answer, bytes) in answers {
            assert_eq!((answer.encode(), AdminResult::decode(&bytes)), (bytes, Ok(answer)));
        }
    }
}
