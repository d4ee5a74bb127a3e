//! How a node without a cluster forms or joins one, and how members find each other again.
//!
//! ```text
//!  peers, discover ─▶ addresses ─▶ look ─▶ decide ─▶ join, or found ─▶ promises of all nodes ─▶ formed
//!                                   ▲                                       │
//!        formation: answers other nodes' questions ◀── stored promise ◀─────┘
//!  directory: on a member, finds the present address of each other member
//! ```
//!
//! # When a cluster is formed
//!
//! A node forms a cluster only if all of this is true:
//!
//! - Every address that it was given has answered, or another node reports that this node has answered there.
//! - The nodes that answered and itself are exactly the N nodes of `--expect N`.
//! - All of them say that they are empty, expect N nodes, and see exactly these nodes.
//! - Each has a name of its own, and this node's name is the lowest.
//!
//! Then all N nodes durably promise to form this cluster with this founder, and only after that does the founder form
//! it. With `--expect 1` and no peers, this happens at once.
//!
//! # Promises
//!
//! - A node never becomes a founding member of two clusters.
//! - A node that has lost the data of its cluster joins that cluster again, or none.
//! - If members of two clusters answer, a node without a cluster joins neither of them.
//!
//! There is no majority vote and no timeout. A node that can't be sure waits, and tells its operator why. Two groups of
//! nodes that are not told about each other form two clusters, because neither can know of the other.
//!
//! # Use
//!
//! [`Seek::run`] returns when the node has formed a cluster or knows which one to join. The caller then starts Raft,
//! which this folder does not know, and [`Directory::start`], which keeps the members connected.
//!
//! A node joins as a learner, and asks until it knows that its admission is committed (`raft/members.rs`). The leader
//! then promotes learners until there are as many voters as `--voters` says (`control/autopilot.rs`).

mod address_book;
mod decide;
pub mod directory;
mod discover;
mod formation;
mod look;
mod peers;
mod seek;
mod waiting;
mod wire;

pub use decide::{
    Decision, FormationStanding, HeardPeer, PeersView, PromiseVerdict, consider, decide, sees,
};
pub use directory::Directory;
pub use discover::{Candidates, Resolution};
pub use look::members;
pub use peers::{Discover, PORT, PeerAddress, PeerError};
pub use seek::{Seek, SeekError, SeekOutcome};
pub use waiting::Waiting;
pub use wire::{AskingNode, ClusterWireError, MemberAddress, PeerAnswer, PeerQuestion};
