//! The errors of the replicated log, and the limits that cause some of them.

use std::io;

use thiserror::Error;

use apolo_base::model::NodeId;

/// The most commands that may be in flight at once. More are refused. One tick of 448 shards needs only a few.
pub(super) const IN_FLIGHT_MAX: usize = 256;

/// The longest command, in bytes. An entry of this size still replicates within one heartbeat interval.
pub(super) const COMMAND_BYTES_MAX: usize = 128 * 1024;

/// Why Raft did not start.
#[derive(Debug, Error)]
pub enum RaftStartError {
    /// The store is intact, but this version of apolo can't read its content.
    #[error("failed to read the log: {0}")]
    Unreadable(#[from] io::Error),
    /// openraft refused to start.
    #[error("failed to start raft: {0}")]
    Raft(String),
}

/// Why a cluster was not formed.
#[derive(Debug, Error)]
pub enum FormError {
    /// The log is not empty, so this node already belongs to a cluster.
    #[error("this node is a member of a cluster already")]
    AlreadyFormed,
    /// Raft stopped.
    #[error("raft stopped: {0}")]
    Stopped(String),
}

/// Why a proposal returned no outcome.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum ProposeError {
    /// This node does not lead.
    #[error("this node is not the leader{}", leader.map_or_else(String::new, |leader| format!("; node {leader} is")))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// Too many commands are in flight. This one was not proposed.
    #[error("{IN_FLIGHT_MAX} commands are already in flight")]
    Overloaded,
    /// The command was proposed, and may or may not be committed later.
    #[error("the outcome is unknown: {why}")]
    Unknown {
        /// What interrupted it.
        why: &'static str,
    },
    /// The command is longer than an entry may be.
    #[error("the command has {bytes} bytes; the maximum is {COMMAND_BYTES_MAX}")]
    TooLong {
        /// The length of the command.
        bytes: usize,
    },
    /// Raft has stopped. The node must end.
    #[error("raft stopped: {0}")]
    Stopped(String),
}

impl ProposeError {
    /// Whether it makes sense to propose the same command again. After [`Unknown`](Self::Unknown) the command may be
    /// applied twice. The state tolerates that, because it compares epochs and growing numbers.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::NotLeader { .. } | Self::Overloaded | Self::Unknown { .. } => true,
            Self::TooLong { .. } | Self::Stopped(_) => false,
        }
    }
}
