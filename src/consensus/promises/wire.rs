//! The messages to a voter, and its answers. They are encoded like those of `lease`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::raft::MembershipId;
use crate::state::NodeLoss;
use apolo_base::model::LogIndex;

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum VoterRequest {
    Renew(Renewal),
    /// The leader asks what the voter has heard of these nodes.
    Inquire(Vec<NodeLoss>),
}

/// A node's request for a promise.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Renewal {
    pub(super) life: NodeLoss,
    /// The membership whose quorum the node will count.
    pub(super) membership: MembershipId,
    /// The last entry that the node has applied.
    pub(super) applied: LogIndex,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum VoterAnswer {
    /// The voter confirms no loss of this life for the time of a lease.
    Promised,
    Refused,
    /// This life is over, and its shards have other owners.
    Ended,
    Heard(Vec<Hearing>),
}

/// What a voter knows about one life of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Hearing {
    pub(super) life: NodeLoss,
    /// The time since its last renewal. It is the longest possible time if there was none.
    pub(super) silence: Duration,
    /// For how long its renewals have lacked an entry that the voter had applied.
    pub(super) lag: Duration,
    /// If the voter promises it nothing more: how long the last promise still lasts.
    pub(super) last_promise_left: Option<Duration>,
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    apolo_base::codec::fuzz::<VoterRequest>(bytes);
    apolo_base::codec::fuzz::<VoterAnswer>(bytes);
}
