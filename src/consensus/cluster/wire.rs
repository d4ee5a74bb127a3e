//! The messages with which nodes find each other and form a cluster. They use
//! [`Protocol::Join`](crate::transport::Protocol::Join), with one frame in each direction, encoded by apolo's
//! [`codec`]. New variants are added at the end of both enums, and new fields at the end of each variant.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use thiserror::Error;

use crate::store::Promise;
use apolo_base::{
    codec::{self, CodecError},
    model::{BootEpoch, ClusterId, NodeId},
};

/// The version of these messages.
const VERSION: u8 = 1;

/// The longest node name, in bytes, which is that of a host name.
pub(super) const NAME_BYTES_MAX: usize = 253;

/// The most nodes in one message. A frame could hold more, but the largest planned cluster has fewer.
pub(super) const NODES_MAX: usize = 4096;

/// The longest reason, in bytes.
pub(super) const REASON_BYTES_MAX: usize = 2048;

/// The node that asks. It must be the node in the certificate.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct AskingNode {
    /// The node.
    pub node: NodeId,
    /// Its name, for log lines.
    pub name: String,
    /// The boot epoch of its process.
    pub boot: BootEpoch,
}

/// A question to another node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum PeerQuestion {
    /// Asks who the node is, and to which cluster it belongs.
    WhoAreYou {
        /// The node that asks.
        from: AskingNode,
        /// The nodes that it sees, itself included.
        sees: BTreeSet<NodeId>,
    },
    /// The founder asks the node to promise that it forms this cluster.
    Promise(Promise),
}

/// The node that has answered at each address in the last search of the node that asks. It follows a
/// [`PeerQuestion::WhoAreYou`].
pub(super) type AnsweredAt = BTreeMap<SocketAddr, NodeId>;

/// A member and its address.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct MemberAddress {
    /// The node.
    pub node: NodeId,
    /// Its name, empty if it is not known.
    pub name: String,
    /// Its address.
    pub address: SocketAddr,
}

/// The answer to a question.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum PeerAnswer {
    /// The node belongs to no cluster, and has made no promise.
    Empty {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
        /// How many nodes it expects to form a cluster.
        expect: u64,
        /// The nodes that it sees, itself included.
        sees: BTreeSet<NodeId>,
    },
    /// The node has promised to form a cluster. As far as it knows, the cluster is not formed yet.
    Promised {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
        /// The cluster.
        cluster: ClusterId,
        /// The only node that may form the cluster.
        founder: NodeId,
        /// The nodes that it sees, itself included.
        sees: BTreeSet<NodeId>,
    },
    /// The node is a member of a cluster.
    Member {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
        /// The cluster.
        cluster: ClusterId,
        /// Other members and their addresses.
        peers: Vec<MemberAddress>,
    },
    /// The node belongs to a cluster, but has no data of it: it has lost the data, or is about to join.
    Lost {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
        /// The cluster, if it is known.
        cluster: Option<ClusterId>,
    },
    /// The node has stored the promise durably.
    Kept,
    /// The node has not made the promise, or did not understand the question.
    Refused {
        /// The reason, for the operator.
        reason: String,
    },
}

impl PeerAnswer {
    /// The node that answers, according to its answer.
    #[must_use]
    pub fn who(&self) -> Option<(NodeId, &str)> {
        match self {
            Self::Empty { node, name, .. }
            | Self::Promised { node, name, .. }
            | Self::Member { node, name, .. }
            | Self::Lost { node, name, .. } => Some((*node, name)),
            Self::Kept | Self::Refused { .. } => None,
        }
    }

    /// A refusal with this reason, which is cut if it is too long.
    #[must_use]
    pub fn refused(reason: impl Into<String>) -> Self {
        let mut reason = reason.into();
        if reason.len() > REASON_BYTES_MAX {
            reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        }
        Self::Refused { reason }
    }
}

/// Why a message could not be decoded.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum ClusterWireError {
    /// It has a newer version.
    #[error(
        "the message has version {found}, but this node reads version {VERSION}; update the older node"
    )]
    Version {
        /// The version.
        found: u8,
    },
    /// It is of an unknown kind, or incomplete.
    #[error("the message is malformed, or of an unknown kind")]
    Malformed,
    /// A part is larger than allowed.
    #[error("the message's {part} is too large or invalid")]
    Part {
        /// The part.
        part: &'static str,
    },
}

impl PeerQuestion {
    /// Encodes the question.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Encodes the question, and what its sender has found.
    pub(super) fn encode_with(&self, answered: &AnsweredAt) -> Vec<u8> {
        encode(&(self, answered))
    }

    /// What follows the question in these bytes. It is empty if nothing does.
    pub(super) fn answered_in(bytes: &[u8]) -> AnsweredAt {
        decode::<(Self, AnsweredAt)>(bytes).map(|(_, answered)| answered).unwrap_or_default()
    }

    /// Decodes a question.
    ///
    /// # Errors
    ///
    /// [`ClusterWireError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ClusterWireError> {
        let question = decode(bytes)?;
        match &question {
            Self::WhoAreYou { from, sees } => {
                name(&from.name)?;
                nodes(sees.len())?;
            }
            Self::Promise(promise) => {
                nodes(promise.members.len())?;
                promise.members.values().try_for_each(|member| name(member))?;
            }
        }
        Ok(question)
    }
}

impl PeerAnswer {
    /// Encodes the answer.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes an answer.
    ///
    /// # Errors
    ///
    /// [`ClusterWireError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ClusterWireError> {
        let answer = decode(bytes)?;
        if let Some((_, of)) = Self::who(&answer) {
            name(of)?;
        }
        match &answer {
            Self::Empty { sees, .. } | Self::Promised { sees, .. } => nodes(sees.len())?,
            Self::Member { peers, .. } => {
                nodes(peers.len())?;
                let named = peers.iter().filter(|peer| !peer.name.is_empty());
                named.map(|peer| &peer.name).try_for_each(|peer| name(peer))?;
            }
            Self::Refused { reason } if reason.len() > REASON_BYTES_MAX => {
                return Err(ClusterWireError::Part { part: "reason" });
            }
            Self::Lost { .. } | Self::Kept | Self::Refused { .. } => {}
        }
        Ok(answer)
    }
}

/// Names appear in log lines, so control characters are not allowed.
fn name(name: &str) -> Result<(), ClusterWireError> {
    let sound = !name.is_empty() && name.len() <= NAME_BYTES_MAX;
    if sound && !name.chars().any(char::is_control) {
        return Ok(());
    }
    Err(ClusterWireError::Part { part: "name" })
}

const fn nodes(count: usize) -> Result<(), ClusterWireError> {
    if count > NODES_MAX { Err(ClusterWireError::Part { part: "number of nodes" }) } else { Ok(()) }
}

fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    codec::encode(VERSION, message)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ClusterWireError> {
    codec::decode(VERSION, bytes).map_err(|error| match error {
        CodecError::Newer(found) => ClusterWireError::Version { found },
        CodecError::Empty | CodecError::Malformed(_) | CodecError::Trailing(_) => {
            ClusterWireError::Malformed
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;
    use apolo_base::codec::hex;

    const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0x0102_0304));

    fn sees() -> BTreeSet<NodeId> {
        [NodeId(3), NodeId(300)].into()
    }

    fn questions() -> Vec<(&'static str, PeerQuestion)> {
        let from = AskingNode { node: NodeId(3), name: "a".to_owned(), boot: BootEpoch(2) };
        let members = [(NodeId(3), "a".to_owned()), (NodeId(300), "b".to_owned())].into();
        let promise = Promise { cluster: CLUSTER, founder: NodeId(3), members };
        vec![
            ("who-are-you", PeerQuestion::WhoAreYou { from, sees: sees() }),
            ("promise", PeerQuestion::Promise(promise)),
        ]
    }

    fn answers() -> Vec<(&'static str, PeerAnswer)> {
        let node = NodeId(300);
        let name = "b".to_owned();
        let cluster = CLUSTER;
        let at = |address: &str, name: &str| MemberAddress {
            node: NodeId(3),
            name: name.to_owned(),
            address: address.parse().unwrap(),
        };
        let peers = vec![at("10.0.0.7:7400", "a"), at("[2001:db8::7]:7400", "")];
        let founder = NodeId(3);
        vec![
            ("empty", PeerAnswer::Empty { node, name: name.clone(), expect: 3, sees: sees() }),
            (
                "promised",
                PeerAnswer::Promised { node, name: name.clone(), cluster, founder, sees: sees() },
            ),
            ("member", PeerAnswer::Member { node, name: name.clone(), cluster, peers }),
            ("lost", PeerAnswer::Lost { node, name: name.clone(), cluster: Some(cluster) }),
            ("lost-unknown", PeerAnswer::Lost { node, name, cluster: None }),
            ("kept", PeerAnswer::Kept),
            ("refused", PeerAnswer::refused("no")),
        ]
    }

    #[test]
    fn bytes_of_version_1_are_still_read_and_written_the_same() {
        let mut written = String::new();
        let mut note = |name: &str, bytes: &[u8]| written.extend([name, " ", &hex(bytes), "\n"]);
        for (name, question) in questions() {
            note(name, &question.encode());
            assert_eq!(PeerQuestion::decode(&question.encode()), Ok(question));
        }
        for (name, answer) in answers() {
            note(name, &answer.encode());
            assert_eq!(PeerAnswer::decode(&answer.encode()), Ok(answer));
        }

        assert_eq!(written, include_str!("../../../tests/data/cluster/messages-v1.txt"));
    }

    #[test]
    fn a_later_version_and_a_kind_of_the_future_are_refused() {
        assert_eq!(PeerQuestion::decode(&[2, 0, 0]), Err(ClusterWireError::Version { found: 2 }));
        assert_eq!(PeerAnswer::decode(&[9]), Err(ClusterWireError::Version { found: 9 }));
        assert_eq!(PeerQuestion::decode(&[1, 2, 0, 0]), Err(ClusterWireError::Malformed));
        assert_eq!(PeerAnswer::decode(&[1, 6, 0, 0]), Err(ClusterWireError::Malformed));
        assert_eq!(PeerAnswer::decode(&[0, 4]), Err(ClusterWireError::Malformed));
        assert_eq!(PeerAnswer::decode(&[]), Err(ClusterWireError::Malformed));
    }

    #[test]
    fn fields_that_a_later_version_appends_to_a_message_are_ignored() {
        for (_, question) in questions() {
            let bytes = [question.encode(), vec![1, 2, 3]].concat();
            assert_eq!(PeerQuestion::decode(&bytes), Ok(question));
        }
    }

    #[test]
    fn no_prefix_of_a_message_is_a_message() {
        for (name, answer) in answers() {
            let bytes = answer.encode();
            for end in 0..bytes.len() {
                assert!(PeerAnswer::decode(&bytes[..end]).is_err(), "{name} {end}");
            }
        }
    }

    #[test]
    fn names_that_would_spoil_a_log_and_sets_without_end_are_refused() {
        let named = |name: &str| {
            let node = NodeId(1);
            let name = name.to_owned();
            PeerAnswer::decode(&PeerAnswer::Lost { node, name, cluster: None }.encode())
        };
        let sees = (0..=NODES_MAX as u64).map(NodeId).collect();
        let many = PeerAnswer::Empty { node: NodeId(1), name: "a".to_owned(), expect: 1, sees };

        for wrong in ["", "a\nb", "\u{1b}[2J", &"a".repeat(NAME_BYTES_MAX + 1)] {
            assert_eq!(named(wrong), Err(ClusterWireError::Part { part: "name" }), "{wrong:?}");
        }
        assert!(named("größe-1").is_ok());
        assert!(matches!(PeerAnswer::decode(&many.encode()), Err(ClusterWireError::Part { .. })));
        assert!(PeerAnswer::decode(&PeerAnswer::refused("ä".repeat(2000)).encode()).is_ok());
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let versioned = [&[VERSION], &bytes[..]].concat();
            for bytes in [&bytes, &versioned] {
                let _ = PeerQuestion::decode(bytes);
                let _ = PeerAnswer::decode(bytes);
            }
        }
    }
}
