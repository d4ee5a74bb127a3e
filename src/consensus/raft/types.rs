//! openraft's type parameters for apolo.

use std::fmt;

use bytes::Bytes;
use openraft::{
    EmptyNode,
    impls::leader_id_std::LeaderId,
    type_config::alias::{
        EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
    },
    vote::leader_id_std::CommittedLeaderId,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{
    state::{Command, Outcome, decode_command, encode_command},
    store::LogPosition,
};
use apolo_base::model::NodeId;

use super::machine::SnapshotState;

openraft::declare_raft_types!(
    /// Each term has only one leader, so a log id consists of a term and an index.
    pub(super) Types:
        D = Proposal,
        R = Outcome,
        NodeId = NodeId,
        // The log does not store addresses, because they change too often. The transport knows them.
        Node = EmptyNode,
        LeaderId = LeaderId<u64, NodeId>,
);

pub(super) type Entry = EntryOf<Types>;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Membership = StoredMembershipOf<Types>;
pub(super) type Snapshot = SnapshotOf<Types, SnapshotState>;
pub(super) type SnapshotMeta = SnapshotMetaOf<Types>;
pub(super) type Vote = VoteOf<Types>;

/// A command as the payload of a log entry. Its bytes contain the version that the state gives them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Proposal(pub(super) Command);

/// Serialized as one byte string, which can be copied at once. As a sequence, 96 KiB would be written byte by byte.
impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode_command(&self.0))
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        decode_command(&bytes).map(Self).map_err(D::Error::custom)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

pub(super) fn position(id: &LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

pub(super) fn log_id(position: LogPosition) -> LogId {
    LogId { leader_id: CommittedLeaderId::new(position.term), index: position.index }
}
