//! The frames between nodes, in apolo's [`codec`]. A stream carries one request frame, and then one reply frame for
//! each receiver. The data in them is JSON, so that bots in any language can use it.
//!
//! The first versions of apolo refuse a frame with more fields than they know. So a new field also needs a higher
//! [`Format::MAX`](crate::model::Format::MAX), and may only be sent once the cluster has that format.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Visitor};
use thiserror::Error;

use super::{
    error::IpcError,
    message::{MessageId, MessageKind, Receiver},
    route::ReceiverEpoch,
};
use apolo_base::codec::{self, CodecError};
use apolo_base::model::{BootEpoch, ShardId, UnixMillis};

/// The version of both frames.
const VERSION: u8 = 1;

/// The longest name of an event, in bytes.
pub(super) const EVENT_MAX: usize = 256;

/// The most receivers in one request frame: every shard of the largest bots. More receivers take several frames.
pub(super) const RECEIVERS_MAX: usize = 16_384;

/// A message for one or many receivers on one node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RequestFrame<'a> {
    pub(super) id: MessageId,
    pub(super) kind: MessageKind,
    pub(super) event: &'a str,
    /// The shard that sends it. The sending node is known from the connection's certificate.
    pub(super) sender: Option<ShardId>,
    pub(super) sent_at: UnixMillis,
    /// How long the sender waits for the answers.
    pub(super) left_ms: u32,
    pub(super) receivers: Vec<Address>,
    #[serde(borrow)]
    pub(super) data: Json<'a>,
}

/// A receiver on the node that a request goes to.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) receiver: Receiver,
    /// The receiver's epoch as the sender knows it. A node that runs the receiver in another epoch refuses the message.
    pub(super) epoch: ReceiverEpoch,
    /// Set if an earlier copy of the message may have arrived: the start of the node that it was sent to. Only this
    /// start knows whether the handler has run.
    pub(super) earlier_boot: Option<BootEpoch>,
}

/// The answer of one receiver.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReplyFrame<'a> {
    pub(super) receiver: Receiver,
    #[serde(borrow)]
    pub(super) answer: Result<Json<'a>, Failure>,
}

/// JSON. It is serialised as one piece, because postcard would otherwise write it byte by byte.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Json<'a>(pub(super) &'a [u8]);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Json<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl<'de> Visitor<'de> for Bytes {
            type Value = Json<'de>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }

            fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Json<'de>, E> {
                Ok(Json(bytes))
            }
        }
        from.deserialize_bytes(Bytes)
    }
}

/// Why there is no answer.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum Failure {
    /// The receiver does not run here under that epoch. The handler has not run, and will not.
    Moved,
    /// No handler is registered for the event.
    NoHandler,
    /// The handler returned this error.
    Failed(String),
    /// The handler panicked.
    Panicked,
    /// The answer has this many bytes, which is too much.
    TooLarge(u64),
    /// The deadline has passed. The handler may still be running.
    Late,
    /// Too many handlers are running. This one was not started.
    Overloaded,
    /// The data does not have the type that the handler expects.
    Undecodable(String),
    /// The handler may have run here earlier, but this node no longer knows.
    Forgotten,
}

impl Failure {
    /// The error for the sender, or `None` if the sender has to try the next owner.
    pub(super) fn into_error(self, event: &str) -> Option<IpcError> {
        Some(match self {
            Self::Moved => return None,
            Self::NoHandler => IpcError::NoHandler { event: event.to_owned() },
            Self::Failed(message) => IpcError::HandlerFailed { message },
            Self::Panicked => IpcError::HandlerPanicked,
            Self::TooLarge(bytes) => {
                IpcError::TooLarge { bytes: usize::try_from(bytes).unwrap_or(usize::MAX) }
            }
            Self::Late => IpcError::TimedOut { may_have_run: true },
            Self::Overloaded => IpcError::Overloaded,
            Self::Undecodable(why) => IpcError::Undecodable(why),
            Self::Forgotten => IpcError::OwnerLost { may_have_run: true },
        })
    }
}

/// Why bytes can't be read as a frame.
#[derive(Debug, Error)]
pub(super) enum WireError {
    #[error("{0}")]
    Codec(#[from] CodecError),
    #[error("a value is out of bounds")]
    Bounds,
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    codec::encode(VERSION, value)
}

pub(super) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, CodecError> {
    codec::decode(VERSION, bytes)
}

impl<'a> RequestFrame<'a> {
    /// Decodes a request frame, and checks its bounds.
    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, WireError> {
        let request: Self = decode(bytes)?;
        let fits = request.event.len() <= EVENT_MAX && request.receivers.len() <= RECEIVERS_MAX;
        if fits { Ok(request) } else { Err(WireError::Bounds) }
    }
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let _ = (RequestFrame::read(bytes), decode::<ReplyFrame<'_>>(bytes));
    super::shared_stream::fuzz(bytes);
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{Epoch, LogIndex, NodeId};

    #[test]
    fn messages_of_version_1_are_still_read_and_written_the_same() {
        let mut recorded = String::new();
        let mut note = |name: &str, bytes: Vec<u8>, again: Vec<u8>| {
            assert_eq!(again, bytes, "{name}");
            recorded.extend([name, " ", &codec::hex(&bytes), "\n"]);
        };
        let shard = Address {
            receiver: Receiver::Shard(ShardId(300)),
            epoch: ReceiverEpoch::Shard(Epoch { generation: 1, index: LogIndex(258) }),
            earlier_boot: None,
        };
        let node = Address {
            receiver: Receiver::Node(NodeId(300)),
            epoch: ReceiverEpoch::Node(BootEpoch(3)),
            earlier_boot: Some(BootEpoch(2)),
        };
        let kinds = [
            ("request", MessageKind::Request),
            ("response", MessageKind::Response),
            ("broadcast", MessageKind::Broadcast),
            ("error", MessageKind::Error),
        ];
        for (name, kind) in kinds {
            let request = encode(&RequestFrame {
                id: MessageId(Uuid::from_u128(7)),
                kind,
                event: "e",
                sender: Some(ShardId(5)),
                sent_at: UnixMillis(300),
                left_ms: 30_000,
                receivers: vec![shard, node],
                data: Json(b"[1]"),
            });
            note(name, request.clone(), encode(&RequestFrame::read(&request).unwrap()));
        }
        let failures = [
            Failure::Moved,
            Failure::NoHandler,
            Failure::Failed("x".to_owned()),
            Failure::Panicked,
            Failure::TooLarge(300),
            Failure::Late,
            Failure::Overloaded,
            Failure::Undecodable("x".to_owned()),
            Failure::Forgotten,
        ];
        let answers = failures.map(Err).into_iter().chain([Ok(Json(b"1"))]);
        for answer in answers {
            let reply = encode(&ReplyFrame { receiver: shard.receiver, answer });
            note("reply", reply.clone(), encode(&decode::<ReplyFrame<'_>>(&reply).unwrap()));
        }

        assert_eq!(recorded, include_str!("../../../tests/data/ipc/messages-v1.txt"));
    }

    #[test]
    fn fields_that_a_newer_node_adds_are_ignored() {
        let request = RequestFrame {
            id: MessageId(Uuid::from_u128(7)),
            kind: MessageKind::Request,
            event: "e",
            sender: None,
            sent_at: UnixMillis(300),
            left_ms: 30_000,
            receivers: vec![],
            data: Json(b"[1]"),
        };
        let reply =
            ReplyFrame { receiver: Receiver::Shard(ShardId(5)), answer: Err(Failure::Late) };
        let newer = |frame: Vec<u8>| [frame, vec![1, 2, 3]].concat();

        let frame = newer(encode(&request));
        let read = RequestFrame::read(&frame).unwrap();
        assert_eq!(encode(&read), encode(&request));
        let frame = newer(encode(&reply));
        let read: ReplyFrame<'_> = decode(&frame).unwrap();
        assert_eq!(encode(&read), encode(&reply));
    }
}
