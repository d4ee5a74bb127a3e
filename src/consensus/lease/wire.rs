//! The messages that carry reports to the leader. Below data format 10 they also renew leases.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::state::ShardReport;
use apolo_base::codec::{self, CodecError};
use apolo_base::model::{BootEpoch, LogIndex, NodeId};

/// The version that is written.
const VERSION: u8 = 1;

/// A node's request to renew its lease. It also reports the progress of the node's shards.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LeaseRenewal {
    /// The boot epoch of the node. Its id is in its certificate.
    pub boot: BootEpoch,
    /// The progress of its shards since the last committed report.
    pub reports: Vec<ShardReport>,
}

/// The leader's answer to a renewal.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum LeaseAnswer {
    /// The lease is renewed. It counts from the moment at which the node sent the renewal, and is valid once the node
    /// has applied the log up to `index`.
    Granted {
        /// The leader's term.
        term: u64,
        /// The last entry that the leader had applied.
        index: LogIndex,
    },
    /// The node that was asked does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// The node leads, but grants no lease at the moment.
    Refused(LeaseRefusal),
}

/// Why a leader grants no lease.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum LeaseRefusal {
    /// The node's start is not committed yet.
    NotStarted,
    /// The node counts as lost. It gets a lease once its return is committed.
    Lost,
    /// The leader has lost its quorum, or is handing over the leadership.
    NotSure,
}

/// Encodes a message.
#[must_use]
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    codec::encode(VERSION, message)
}

/// Decodes a message.
///
/// # Errors
///
/// [`CodecError`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode(VERSION, bytes)
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<LeaseRenewal>(bytes);
    codec::fuzz::<LeaseAnswer>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{
        Epoch, Sequence, SessionNumber, ShardHealth, ShardId, ShardStatus, UnixMillis,
    };

    #[test]
    fn bytes_of_version_1_stay_as_they_are() {
        let renewal = LeaseRenewal { boot: BootEpoch(3), reports: Vec::new() };
        let answers = [
            LeaseAnswer::Granted { term: 2, index: LogIndex(300) },
            LeaseAnswer::NotLeader { leader: Some(NodeId(5)) },
            LeaseAnswer::Refused(LeaseRefusal::NotStarted),
            LeaseAnswer::Refused(LeaseRefusal::NotSure),
        ];

        assert_eq!(encode(&renewal), [1, 3, 0]);
        let bytes: Vec<_> = answers.iter().map(encode).collect();
        assert_eq!(bytes, [vec![1, 0, 2, 0xac, 2], vec![1, 1, 1, 5], vec![1, 2, 0], vec![1, 2, 2]]);
        for (bytes, answer) in bytes.iter().zip(answers) {
            assert_eq!(decode::<LeaseAnswer>(bytes), Ok(answer));
        }
    }

    fn line<T: Serialize + DeserializeOwned>(name: &str, message: &T) -> String {
        codec::recorded(VERSION, name, message)
    }

    #[test]
    fn every_message_of_version_1_is_still_read_and_written_the_same() {
        let epoch = Epoch { generation: 1, index: LogIndex(258) };
        let health = ShardHealth {
            status: ShardStatus::Ready,
            guild_count: 300,
            member_count: 70_000,
            ready_at: Some(UnixMillis(7)),
            last_check: Some(UnixMillis(8)),
        };
        let report = ShardReport::new(ShardId(300), epoch).at(SessionNumber(2), Sequence(9));
        let report = ShardReport { health: Some(health), ..report };
        let refusals = [LeaseRefusal::NotStarted, LeaseRefusal::Lost, LeaseRefusal::NotSure];

        let lines = [
            line("renewal", &LeaseRenewal { boot: BootEpoch(3), reports: vec![report] }),
            line("granted", &LeaseAnswer::Granted { term: 2, index: LogIndex(300) }),
            line("not-leader", &LeaseAnswer::NotLeader { leader: Some(NodeId(300)) }),
            refusals.map(|why| line("refused", &LeaseAnswer::Refused(why))).concat(),
        ];

        assert_eq!(lines.concat(), include_str!("../../../tests/data/lease/messages-v1.txt"));
    }

    #[test]
    fn an_unknown_version_is_refused_by_name() {
        assert_eq!(decode::<LeaseAnswer>(&[2, 0]), Err(CodecError::Newer(2)));
        assert!(matches!(decode::<LeaseAnswer>(&[1, 9]), Err(CodecError::Malformed(_))));
    }
}
