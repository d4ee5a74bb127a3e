//! Errors of the key-value store.

use thiserror::Error;

use apolo_consensus::state::kv::{Compacted, KvRefusal};

/// Why an operation failed.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum KvError {
    /// The cluster refused the operation. Nothing was changed.
    #[error("{0}")]
    Refused(#[from] KvRefusal),
    /// No leader answered in time. Nothing was changed.
    #[error(
        "no leader answered in time, so nothing was read or changed; try again. `apolo status` shows which nodes are missing"
    )]
    Unavailable,
    /// The write was sent, but its outcome is unknown.
    #[error(
        "the outcome of the write is unknown: it may have been applied, or may still be; read the key before you write it again"
    )]
    InDoubt,
    /// Too many operations are waiting on this node, or its disk is full or stalled. Nothing was changed.
    #[error(
        "too many writes are waiting on this node, or its disk is full or stalled, so nothing was changed; write less, or try again later"
    )]
    Busy,
    /// The changes that a watch asked for are no longer stored.
    #[error("{0}")]
    Compacted(#[from] Compacted),
    /// The node is stopping.
    #[error("this node is stopping, or was removed; ask another one")]
    Stopped,
}

impl KvError {
    /// Whether the operation had no effect, and may succeed if you try again.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable | Self::Busy)
    }
}
