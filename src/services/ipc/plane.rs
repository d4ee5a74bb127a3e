//! The separate kinds of messages that a node carries.

use super::deduplication::RECEIVER_MAX;
use apolo_base::model::ShardTotal;
use apolo_consensus::state::State;
use apolo_consensus::transport::Protocol;

/// How many handlers may run for one receiver at once. Further messages for it wait, and other receivers are not
/// affected.
const HANDLERS_MAX: usize = 64;

/// A kind of messages. Each has its own handlers, limits and streams, so a flood of one kind does not queue before the
/// others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[doc(hidden)]
pub enum Plane {
    /// The bot's messages to the cluster's shards and nodes.
    Shards,
    /// The bot's messages to its processes. A shard's number here is the index of a bot shard.
    BotShards,
    /// Queries to the owners of guilds.
    Guilds,
}

impl Plane {
    /// The number of shards, once it is known.
    pub(super) fn total(self, state: &State) -> Option<ShardTotal> {
        match self {
            Self::Shards | Self::Guilds => state.cluster_config().map(|config| config.total),
            Self::BotShards => state.claims().total(),
        }
    }

    pub(super) const fn handlers_max(self) -> usize {
        match self {
            Self::Shards | Self::Guilds => HANDLERS_MAX,
            // One bot shard may be the whole bot, and its handlers cost the node nothing.
            Self::BotShards => RECEIVER_MAX,
        }
    }

    /// The protocol of streams with one message.
    pub(super) const fn protocol(self) -> Protocol {
        match self {
            Self::Shards => Protocol::Ipc,
            Self::BotShards => Protocol::BotIpc,
            Self::Guilds => Protocol::Lookup,
        }
    }

    /// The protocol of shared streams.
    pub(super) const fn shared_protocol(self) -> Protocol {
        match self {
            Self::Shards => Protocol::IpcShared,
            Self::BotShards => Protocol::BotIpcShared,
            Self::Guilds => Protocol::LookupShared,
        }
    }
}
