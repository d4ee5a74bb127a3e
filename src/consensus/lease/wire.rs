//! The messages that carry reports to the leader.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::state::ShardReport;
use apolo_base::codec::{self, CodecError};
use apolo_base::model::BootEpoch;

/// The version that is written.
const VERSION: u8 = 1;

/// The progress of a node's shards.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeReports {
    /// The boot epoch of the node. Its id is in its certificate.
    pub boot: BootEpoch,
    /// The progress of its shards since the last committed report.
    pub reports: Vec<ShardReport>,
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

/// Reads any bytes as reports.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<NodeReports>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{
        Epoch, LogIndex, Sequence, SessionNumber, ShardHealth, ShardId, ShardStatus, UnixMillis,
    };

    #[test]
    fn the_reports_of_version_1_are_still_read_and_written_the_same() {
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

        let line = codec::recorded(
            VERSION,
            "renewal",
            &NodeReports { boot: BootEpoch(3), reports: vec![report] },
        );

        assert_eq!(line, include_str!("../../../tests/data/lease/messages-v1.txt"));
    }

    #[test]
    fn an_unknown_version_is_refused_by_name() {
        assert_eq!(decode::<NodeReports>(&[2, 0]), Err(CodecError::Newer(2)));
        assert!(matches!(decode::<NodeReports>(&[1, 9]), Err(CodecError::Malformed(_))));
    }
}
