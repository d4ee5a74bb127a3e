//! The requests and replies between Raft peers.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::state::Outcome;
use apolo_base::codec::{self, CodecError};
use apolo_base::model::{LogIndex, NodeId};

use super::super::types::{LogId, SnapshotMeta, Types, Vote};

/// The version that is written.
pub(super) const VERSION: u8 = 1;

/// A request to another node's Raft.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RaftRequest {
    Append(AppendEntriesRequest<Types>),
    Vote(Candidacy),
    PreVote(Candidacy),
    Transfer(TransferLeaderRequest<Types>),
    /// The sender has a certificate of the cluster, and wants to become a member.
    Admit(NodeId),
    /// The sender asks whether it is a member.
    Standing(NodeId),
    /// The sender asks for the read index, for a linearizable read.
    ReadIndex(NodeId),
}

impl RaftRequest {
    /// The node that must have sent this request: the leader, the candidate, or the node that asks.
    pub(super) fn sender(&self) -> NodeId {
        match self {
            Self::Append(request) => request.vote.leader_id.voted_for,
            Self::Vote(request) | Self::PreVote(request) => request.vote.leader_id.voted_for,
            Self::Transfer(request) => request.from_leader().leader_id.voted_for,
            Self::Admit(node) | Self::Standing(node) | Self::ReadIndex(node) => *node,
        }
    }
}

/// A request for a vote. openraft's own has other bytes than released nodes read.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct Candidacy {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// Whether a leader has told the sender to succeed it.
    pub(crate) is_transfer: bool,
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        let is_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, is_transfer }
    }
}

/// A follower's answer to log entries.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendReply {
    Success,
    /// It has the log only up to this entry. No node sends this.
    PartialSuccess(Option<LogId>),
    /// It lacks the entry before the first one.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendReply {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendReply {
    /// What this means for a request with the entries after `previous` up to `last`. `None` if it can't be its answer.
    pub(super) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matching) => Ok(matching),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// The reply to a [`RaftRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RaftReply {
    Append(AppendReply),
    Vote(VoteResponse<Types>),
    Transfer(TransferLeaderResponse<Types>),
    /// The node gives no vote now: it has restarted or heard a leader recently, or is the better candidate.
    NotYet,
    /// The sender is not a member, according to the membership at this index.
    NotMember(u64),
    /// The sender is a member, and will hear from the leader.
    Admitted,
    /// The node that was asked does not lead, or can't change the members at the moment. Contains the leader, if it is
    /// known.
    AskElsewhere(Option<NodeId>),
    /// The sender was removed for good.
    Gone,
    /// The sender is a member, as far as the other node knows.
    Member,
    /// The read index. A node that has applied this entry sees everything that was committed before the request.
    ReadAt(LogIndex),
}

/// The first frame of a snapshot's stream. The bytes follow.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    pub(super) bytes: u64,
}

/// The reply to a snapshot, on the same stream.
pub(super) type SnapshotReply = SnapshotResponse<Types>;

/// The reply to a forwarded command.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Forwarded {
    /// The command was committed at this index, and applied on the leader.
    Applied { index: LogIndex, outcome: Outcome },
    /// The node that was asked does not lead.
    NotLeader { leader: Option<NodeId> },
    /// Too many commands are in flight. This one was not proposed.
    Overloaded,
    /// The command was proposed, and may or may not be committed later.
    Unknown,
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    codec::encode(VERSION, message)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode(VERSION, bytes)
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<RaftRequest>(bytes);
    codec::fuzz::<RaftReply>(bytes);
    codec::fuzz::<SnapshotHead>(bytes);
    codec::fuzz::<SnapshotReply>(bytes);
    codec::fuzz::<Forwarded>(bytes);
    codec::fuzz::<super::super::types::Entry>(bytes);
}
