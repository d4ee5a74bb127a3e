//! The parts of a message.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use apolo_base::model::{NodeId, ShardId};

/// The maximum size of a message's data as JSON, in bytes.
pub const DATA_MAX: usize = 512 * 1024;

/// The id of a message. It stays the same if the message is sent again.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MessageId(pub Uuid);

impl MessageId {
    /// A new id. `Uuid::new_v4` would make a system call for each.
    pub(super) fn random() -> Self {
        Self(uuid::Builder::from_random_bytes(rand::random::<u128>().to_le_bytes()).into_uuid())
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The kind of a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageKind {
    /// It expects an answer.
    Request,
    /// It answers a request.
    Response,
    /// It expects no answer.
    Broadcast,
    /// It says why a request has no answer.
    Error,
}

/// The sender of a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Sender {
    /// The node.
    pub node: NodeId,
    /// The shard that the message was sent for, if any.
    pub shard: Option<ShardId>,
}

/// The receiver that a handler runs for.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Receiver {
    /// A shard, wherever it runs.
    Shard(ShardId),
    /// A node.
    Node(NodeId),
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shard(shard) => write!(f, "shard {shard}"),
            Self::Node(node) => write!(f, "node {node}"),
        }
    }
}
