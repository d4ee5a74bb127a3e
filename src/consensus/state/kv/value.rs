//! The content of a key.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{KeyPath, Scores, limits::ENTRY_BYTES};

/// The content of a key. Its kind never changes until the key is deleted.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Value {
    /// Bytes.
    Bytes(Bytes),
    /// A number that can be incremented.
    Counter(i64),
    /// Members with their scores.
    Board(Scores),
    /// A lock that is held. A free lock has no key.
    Lock {
        /// The name of the holder.
        holder: Arc<str>,
    },
}

/// The kind of a key's content.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ValueKind {
    /// Bytes.
    Value,
    /// A number that can be incremented.
    Counter,
    /// Members with their scores.
    Leaderboard,
    /// A lock.
    Lock,
}

/// The content of a key, with its revisions.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct KeyEntry {
    /// The content.
    pub value: Value,
    /// The revision that created the key. For a lock, this is its token.
    pub created: u64,
    /// The revision of the last change.
    pub modified: u64,
    /// The logical time at which the key expires, in milliseconds.
    pub expires_at: Option<u64>,
}

impl Value {
    /// The kind of this value.
    #[must_use]
    pub const fn kind(&self) -> ValueKind {
        match self {
            Self::Bytes(_) => ValueKind::Value,
            Self::Counter(_) => ValueKind::Counter,
            Self::Board(_) => ValueKind::Leaderboard,
            Self::Lock { .. } => ValueKind::Lock,
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Counter(_) => 8,
            Self::Board(board) => board.bytes(),
            Self::Lock { holder } => holder.len() as u64,
        }
    }
}

impl KeyEntry {
    /// How much the entry counts towards [`TOTAL_BYTES_MAX`](super::TOTAL_BYTES_MAX) at `path`, in bytes.
    #[must_use]
    pub fn bytes(&self, path: &KeyPath) -> u64 {
        ENTRY_BYTES + path.bytes() as u64 + self.value.bytes()
    }

    /// Whether the key has expired.
    #[must_use]
    pub fn is_over(&self, now_ms: u64) -> bool {
        self.expires_at.is_some_and(|at| at <= now_ms)
    }
}

impl fmt::Display for ValueKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Value => "value",
            Self::Counter => "counter",
            Self::Leaderboard => "leaderboard",
            Self::Lock => "lock",
        })
    }
}
