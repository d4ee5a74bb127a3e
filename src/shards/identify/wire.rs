//! The messages with which a node gets identify permits from a leader on another node, encoded by apolo's [`codec`].
//!
//! A node asks for all of its waiting shards at once, again and again, and the leader lets each request wait for a moment.
//! The node counts a permit's lifetime from the time at which it sent the request. So the permit never lasts longer on
//! the node than on the leader.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use apolo_base::codec::{self, CodecError};
use apolo_base::model::ShardId;

/// The version of these messages.
const VERSION: u8 = 1;

/// A node's message to the leader.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum PermitRequest {
    /// These shards wait for permits. Shards that are not listed no longer wait.
    Waiting(Vec<ShardId>),
    /// This shard sent its IDENTIFY.
    Sent(ShardId),
    /// This shard received its READY.
    Answered(ShardId),
}

/// The leader's answer.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum PermitAnswer {
    /// These shards may identify.
    Granted(Vec<PermitGrant>),
    /// The report was received.
    Noted,
    /// The node that was asked is not the leader.
    NotLeader,
}

/// An identify permit for one shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct PermitGrant {
    /// The shard.
    pub(super) shard: ShardId,
    /// How long the permit is valid, in milliseconds from the sending of the request.
    pub(super) valid_ms: u64,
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
    codec::fuzz::<PermitRequest>(bytes);
    codec::fuzz::<PermitAnswer>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line<T: Serialize + DeserializeOwned>(name: &str, message: &T) -> String {
        codec::recorded(VERSION, name, message)
    }

    #[test]
    fn every_message_of_version_1_is_still_read_and_written_the_same() {
        let grant = PermitGrant { shard: ShardId(300), valid_ms: 500 };

        let lines = [
            line("waiting", &PermitRequest::Waiting(vec![ShardId(1), ShardId(300)])),
            line("sent", &PermitRequest::Sent(ShardId(300))),
            line("answered", &PermitRequest::Answered(ShardId(300))),
            line("granted", &PermitAnswer::Granted(vec![grant])),
            line("noted", &PermitAnswer::Noted),
            line("not-leader", &PermitAnswer::NotLeader),
        ];

        assert_eq!(lines.concat(), include_str!("../../../tests/data/identify/messages-v1.txt"));
    }
}
