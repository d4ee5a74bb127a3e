//! The operations on key-value data, and their outcomes.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    BATCH_OPS_MAX, BatchSender, KeyPath, NAME_BYTES_MAX, VALUE_BYTES_MAX, ValueKind, path::length,
};

/// Operations that are committed together, and applied in order. In the enums below, new variants must be added at the
/// end, because their position is stored.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct KvBatch {
    /// The node that sent the batch, and the batch's number. With these, the batch takes effect only once, however
    /// often it is proposed.
    pub sent: Option<BatchSender>,
    /// The leader's logical time, in milliseconds.
    pub now_ms: u64,
    /// The operations. At most [`BATCH_OPS_MAX`](super::BATCH_OPS_MAX).
    pub ops: Vec<KvOperation>,
}

/// One operation.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum KvOperation {
    /// Sets a value if the condition holds.
    Put {
        /// The key.
        path: KeyPath,
        /// The new value.
        value: Bytes,
        /// The time to live (TTL), in milliseconds. `None` means forever.
        ttl_ms: Option<u64>,
        /// The condition.
        condition: Condition,
    },
    /// Deletes a key of any kind if the condition holds.
    Delete {
        /// The key.
        path: KeyPath,
        /// The condition.
        condition: Condition,
    },
    /// Adds to a counter. A new counter starts at 0.
    Increment {
        /// The key.
        path: KeyPath,
        /// The number to add.
        by: i64,
        /// The TTL of a new counter, in milliseconds. An existing counter keeps its end.
        ttl_ms: Option<u64>,
    },
    /// Adds to a member's score. A new member starts at 0.
    AddScore {
        /// The key of the leaderboard.
        path: KeyPath,
        /// The name of the member.
        member: Arc<str>,
        /// The number to add.
        by: i64,
    },
    /// Sets a member's score.
    SetScore {
        /// The key of the leaderboard.
        path: KeyPath,
        /// The name of the member.
        member: Arc<str>,
        /// The new score.
        score: i64,
    },
    /// Removes a member from a leaderboard. A leaderboard without members is deleted.
    RemoveMember {
        /// The key of the leaderboard.
        path: KeyPath,
        /// The name of the member.
        member: Arc<str>,
    },
    /// Acquires a free lock. If `holder` already holds it, the lock keeps its token, and the TTL starts again.
    Acquire {
        /// The key of the lock.
        path: KeyPath,
        /// The name of the holder. Different holders must have different names.
        holder: Arc<str>,
        /// The TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// Starts the TTL of a lock again. Watches don't see this as a change.
    Renew {
        /// The key of the lock.
        path: KeyPath,
        /// The token that the holder got.
        token: u64,
        /// The new TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// Releases a lock.
    Release {
        /// The key of the lock.
        path: KeyPath,
        /// The token that the holder got.
        token: u64,
    },
}

/// A condition on a key. If it does not hold, the operation is refused.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum Condition {
    /// No condition.
    #[default]
    Always,
    /// The key does not exist.
    Absent,
    /// The key was last changed at this revision.
    Revision(u64),
    /// The key has this value. This value and the new one together must not be longer than one value may be.
    Value(Bytes),
}

impl Condition {
    fn bytes(&self) -> usize {
        match self {
            Self::Value(value) => value.len(),
            Self::Always | Self::Absent | Self::Revision(_) => 0,
        }
    }
}

/// The outcome of one operation.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum KvOutcome {
    /// Something has changed.
    Changed {
        /// The revision of the change.
        revision: u64,
    },
    /// Nothing had to be changed.
    Unchanged,
    /// The counter or the member's score has changed.
    Number {
        /// The revision of the change.
        revision: u64,
        /// The new number.
        value: i64,
    },
    /// The holder has the lock.
    Locked {
        /// The token of the lock. It is higher than all earlier ones.
        token: u64,
    },
    /// The operation was refused, and has changed nothing.
    Refused(KvRefusal),
}

/// Why an operation was refused.
#[derive(Clone, Debug, Eq, Error, PartialEq, Serialize, Deserialize)]
pub enum KvRefusal {
    /// The condition does not hold.
    #[error("{}", mismatch(*current))]
    Mismatch {
        /// The revision of the key's last change, if the key exists.
        current: Option<u64>,
    },
    /// The key has content of another kind.
    #[error("the key holds a {is}, not a {wanted}; delete it first, or use another key")]
    WrongKind {
        /// The kind of its content.
        is: ValueKind,
        /// The kind that the operation needs.
        wanted: ValueKind,
    },
    /// The sum does not fit in 64 bits.
    #[error("the sum of {value} and {by} does not fit a signed 64-bit number; nothing was added")]
    Overflow {
        /// The current number.
        value: i64,
        /// The number to add.
        by: i64,
    },
    /// The key-value store is full.
    #[error(
        "the key-value store is full: {used} of {limit} bytes are used, and {more} more are needed; delete keys, or let them expire with a TTL"
    )]
    Full {
        /// The bytes in use.
        used: u64,
        /// The maximum, in bytes.
        limit: u64,
        /// The bytes that the operation would have added.
        more: u64,
    },
    /// The leaderboard is full.
    #[error("the leaderboard has {0} members, which is the maximum; remove some first")]
    MembersMany(usize),
    /// Something is too long, or is empty but must not be.
    #[error("the {what} has {bytes} bytes; {least} to {most} are allowed")]
    Length {
        /// What it is.
        what: String,
        /// Its length, in bytes.
        bytes: usize,
        /// The minimum length.
        least: usize,
        /// The maximum length.
        most: usize,
    },
    /// The TTL is zero, or longer than ten years.
    #[error("a time to live must be between 1 ms and ten years, not {0} ms")]
    Ttl(u64),
    /// Another holder has the lock.
    #[error("{holder:?} holds the lock for another {for_ms} ms, or longer if it renews it")]
    Taken {
        /// The name of the holder.
        holder: Arc<str>,
        /// When the lock expires if it is not renewed, in milliseconds from now.
        for_ms: u64,
    },
    /// The lock is no longer held with this token.
    #[error("the lock is no longer held with token {token}: it expired, or was released")]
    NotHeld {
        /// The token in the request.
        token: u64,
    },
    /// A later batch of the same node was applied first.
    #[error("a later write of this node was applied first; nothing was changed")]
    Overtaken,
    /// The batch has too many operations.
    #[error("the batch has {0} operations; the maximum is {BATCH_OPS_MAX}")]
    OpsMany(usize),
}

fn mismatch(current: Option<u64>) -> String {
    match current {
        Some(revision) => format!(
            "the condition does not hold: the key was changed at revision {revision}; read it again before you write it"
        ),
        None => "the condition does not hold: there is no such key".to_owned(),
    }
}

impl KvOutcome {
    /// The revision of the change, if something has changed.
    #[must_use]
    pub const fn revision(&self) -> Option<u64> {
        match self {
            Self::Changed { revision } | Self::Number { revision, .. } => Some(*revision),
            Self::Unchanged | Self::Locked { .. } | Self::Refused(_) => None,
        }
    }
}

impl KvOperation {
    /// The key that the operation concerns.
    #[must_use]
    pub const fn path(&self) -> &KeyPath {
        match self {
            Self::Put { path, .. }
            | Self::Delete { path, .. }
            | Self::Increment { path, .. }
            | Self::AddScore { path, .. }
            | Self::SetScore { path, .. }
            | Self::RemoveMember { path, .. }
            | Self::Acquire { path, .. }
            | Self::Renew { path, .. }
            | Self::Release { path, .. } => path,
        }
    }

    /// Checks the length of every part. An operation that passes fits in a batch, and so in a log entry.
    ///
    /// # Errors
    ///
    /// [`KvRefusal::Length`].
    pub fn check(&self) -> Result<(), KvRefusal> {
        self.path().check()?;
        match self {
            Self::Put { value, condition, .. } => {
                length("value", value.len(), 0, VALUE_BYTES_MAX)?;
                let both = value.len() + condition.bytes();
                length("total of the new and the expected value", both, 0, VALUE_BYTES_MAX)
            }
            Self::Delete { condition, .. } => {
                length("expected value", condition.bytes(), 0, VALUE_BYTES_MAX)
            }
            Self::AddScore { member, .. }
            | Self::SetScore { member, .. }
            | Self::RemoveMember { member, .. } => {
                length("member", member.len(), 1, NAME_BYTES_MAX)
            }
            Self::Acquire { holder, .. } => length("holder", holder.len(), 1, NAME_BYTES_MAX),
            Self::Increment { .. } | Self::Renew { .. } | Self::Release { .. } => Ok(()),
        }
    }

    /// The space that the operation takes in a batch, in bytes. This is never less than its encoded length.
    #[must_use]
    pub fn bytes(&self) -> usize {
        /// Enough for all numbers, tags and lengths.
        const FRAME: usize = 48;
        let own = match self {
            Self::Put { value, condition, .. } => value.len() + condition.bytes(),
            Self::Delete { condition, .. } => condition.bytes(),
            Self::AddScore { member, .. }
            | Self::SetScore { member, .. }
            | Self::RemoveMember { member, .. } => member.len(),
            Self::Acquire { holder, .. } => holder.len(),
            Self::Increment { .. } | Self::Renew { .. } | Self::Release { .. } => 0,
        };
        FRAME + self.path().bytes() + own
    }
}
