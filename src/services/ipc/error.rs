//! Errors of requests.

use thiserror::Error;

use super::message::DATA_MAX;
use apolo_base::model::{NodeId, ShardId};

/// Why a request has no answer.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum IpcError {
    /// The receiver's node has no handler for the event.
    #[error("no handler is registered for {event:?} where the receiver runs")]
    NoHandler {
        /// The event's name.
        event: String,
    },
    /// The handler returned an error.
    #[error("the handler failed: {message}")]
    HandlerFailed {
        /// The error as text.
        message: String,
    },
    /// The handler panicked. The shard continues.
    #[error("the handler panicked")]
    HandlerPanicked,
    /// The data or the answer is larger than [`DATA_MAX`].
    #[error("the data has {bytes} bytes; the maximum is {DATA_MAX}")]
    TooLarge {
        /// Its size as JSON.
        bytes: usize,
    },
    /// The bot has no such shard.
    #[error("there is no shard {0}")]
    UnknownShard(ShardId),
    /// The cluster has no such node.
    #[error("there is no node {0}")]
    UnknownNode(NodeId),
    /// The bot's number of shards is not known yet.
    #[error("the number of shards is not known yet")]
    Unsharded,
    /// The receiver's node was lost while the message was in progress, or no longer knows whether the handler has run.
    /// A resharding that replaces the receiver has the same effect.
    #[error("the receiver's node was lost; the handler may have run: {may_have_run}")]
    OwnerLost {
        /// Whether the handler may have run.
        may_have_run: bool,
    },
    /// No answer came within the timeout.
    #[error("no answer came in time; the handler may have run: {may_have_run}")]
    TimedOut {
        /// Whether the handler may have run.
        may_have_run: bool,
    },
    /// No node runs the receiver, and without a quorum none can start it.
    #[error("the receiver runs on no node, and without a quorum no node can start it")]
    NoQuorum,
    /// Too many messages are in progress.
    #[error("too many messages are in flight; try again later")]
    Overloaded,
    /// The data or the answer does not have the expected type.
    #[error("the data can't be read: {0}")]
    Undecodable(String),
}

impl IpcError {
    /// The error's code, for metrics and for bots in other languages.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoHandler { .. } => "noHandler",
            Self::HandlerFailed { .. } => "handlerFailed",
            Self::HandlerPanicked => "handlerPanicked",
            Self::TooLarge { .. } => "tooLarge",
            Self::UnknownShard(_) => "unknownShard",
            Self::UnknownNode(_) => "unknownNode",
            Self::Unsharded => "unsharded",
            Self::OwnerLost { .. } => "ownerLost",
            Self::TimedOut { .. } => "timedOut",
            Self::NoQuorum => "noQuorum",
            Self::Overloaded => "overloaded",
            Self::Undecodable(_) => "undecodable",
        }
    }

    /// Whether the handler may have run despite the error.
    #[must_use]
    pub const fn may_have_run(&self) -> bool {
        match self {
            Self::HandlerFailed { .. } | Self::HandlerPanicked | Self::Undecodable(_) => true,
            Self::OwnerLost { may_have_run } | Self::TimedOut { may_have_run } => *may_have_run,
            Self::NoHandler { .. }
            | Self::TooLarge { .. }
            | Self::UnknownShard(_)
            | Self::UnknownNode(_)
            | Self::Unsharded
            | Self::NoQuorum
            | Self::Overloaded => false,
        }
    }
}
