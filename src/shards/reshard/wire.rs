//! What nodes ask each other during a resharding. New variants are added at the end of each enum.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::agent::ShardActivity;
use apolo_base::codec::{self, CodecError};
use apolo_base::model::{Checkpoint, Epoch, GuildId, Sequence, ShardId};

const VERSION: u8 = 1;

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum NodeRequest {
    /// The answer is [`NodeFacts`].
    Facts,
    /// Keeps the places of the later variants.
    Unused,
    /// The answer is [`NamedSample`].
    NamedSample(SampleRequest),
    /// The answer is an `Option<String>`: why the shards must not change by themselves.
    Objection,
}

/// A sample, and the types of its events.
pub(super) type NamedSample = (NodeSample, BTreeSet<String>);

/// What decides whether a node can take part in a resharding.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeFacts {
    pub free_bytes: Option<u64>,
    /// The size of its copies of guilds.
    pub copy_bytes: u64,
    /// Whether it was started with `--new-sessions`.
    pub renews_sessions: bool,
    /// Always sent empty, and ignored. A node of 0.7.0 can't read the message without this list.
    pub retired: Vec<(u32, u64)>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct SampleRequest {
    /// How far the checkpoints of these runs of side shards may go.
    pub(super) passed: Vec<(u64, Checkpoint)>,
    /// Asks each shard to prove that its connection works, once for each number.
    pub(super) probe: Option<u64>,
    /// Guilds that the new shards have not got. Asks whether a live shard has one of them.
    pub(super) doubted: Vec<GuildId>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeSample {
    pub(super) shards: Vec<ShardSample>,
    /// One of the doubted guilds that has no outage.
    pub(super) available: Option<GuildId>,
}

/// What a shard has done since the last sample.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct ShardSample {
    pub(super) shard: ShardId,
    pub(super) epoch: Epoch,
    /// Changes when the shard starts again.
    pub(super) run: u64,
    /// How many events of this run came before these. It shows whether a sample was lost.
    pub(super) before: u64,
    pub(super) events: Vec<SampledEvent>,
    pub(super) taken: Checkpoint,
    pub(super) activity: ShardActivity,
    /// The last probe that Discord has answered.
    pub(super) probed: Option<u64>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct SampledEvent {
    pub(super) fingerprint: u64,
    pub(super) sequence: Sequence,
    /// How long before the sample the shard has taken it.
    pub(super) age_ms: u16,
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
    codec::fuzz::<NodeRequest>(bytes);
    codec::fuzz::<NodeFacts>(bytes);
    codec::fuzz::<NodeSample>(bytes);
    codec::fuzz::<NamedSample>(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_keep_their_bytes() {
        let facts = NodeFacts { free_bytes: Some(5), copy_bytes: 7, ..NodeFacts::default() };

        assert_eq!(encode(&facts), [1, 1, 5, 7, 0, 0]);
        assert_eq!(decode::<NodeFacts>(&[1, 1, 5, 7, 0, 1, 2, 3]).unwrap().copy_bytes, 7);
    }
}
