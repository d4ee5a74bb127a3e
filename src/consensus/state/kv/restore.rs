//! The steps of a restore, and their results.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The longest time that a restore may be given, in milliseconds: one hour. That is enough even for a slow link. The
/// limit ensures that the data of an unfinished restore does not take up memory forever.
pub const RESTORE_MS_MAX: u64 = 60 * 60 * 1_000;

/// The number of a restore. It is chosen at random by the client that starts it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RestoreId(pub u64);

/// A step of a restore.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// The leader's logical time, in milliseconds.
    pub now_ms: u64,
    /// What to do.
    pub step: RestoreStep,
}

/// What a step does. A step that is applied twice takes effect once.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Starts a restore. The data of an earlier unfinished one is discarded.
    Begin(RestorePlan),
    /// Adds some of the backup's data, which is not visible yet.
    Chunk {
        /// The restore that it belongs to.
        id: RestoreId,
        /// The number of the chunk. Chunks are numbered from 0, without gaps.
        number: u32,
        /// See [`KvState::chunks`](super::KvState::chunks).
        chunk: Bytes,
    },
    /// Replaces all current data with the restored data.
    Finish(RestoreId),
    /// Discards the data of the restore.
    Abandon(RestoreId),
}

/// Announces the content of a restore.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestorePlan {
    /// The restore's number.
    pub id: RestoreId,
    /// The last revision of the state that was backed up.
    pub revision: u64,
    /// The initial value of the digest.
    pub seed: [u8; 32],
    /// The digest after the last chunk, computed with [`chained`](super::chained).
    pub digest: [u8; 32],
    /// The number of chunks.
    pub chunks: u32,
    /// The number of keys in all chunks.
    pub keys: u64,
    /// Whether existing keys may be deleted.
    pub replace: bool,
    /// The deadline of the restore, in milliseconds of logical time from its start. Restored keys with a TTL may live
    /// longer by this much.
    pub within_ms: u64,
}

/// The result of a restore.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// The number of the restore.
    pub id: RestoreId,
    /// The revision of all restored keys. It is higher than every revision that either cluster has used.
    pub revision: u64,
    /// The number of restored keys.
    pub keys: u64,
    /// The number of keys that were deleted.
    pub replaced: u64,
    /// The number of locks that were held, and still are.
    pub locks: u64,
}

/// Why a step was refused. The current data has not changed.
#[derive(Clone, Debug, Eq, Error, PartialEq, Serialize, Deserialize)]
pub enum RestoreRefusal {
    /// The cluster already has keys, and the plan does not allow deleting them.
    #[error(
        "the cluster already has {keys} keys, which a restore would delete; add --replace to confirm"
    )]
    NotEmpty {
        /// The number of keys, without locks.
        keys: u64,
    },
    /// The restore has not started, or has already ended.
    #[error(
        "this restore is no longer running: it missed its deadline, or another one has started since; nothing was changed"
    )]
    NotUnderWay,
    /// An earlier chunk is missing.
    #[error("chunk {expected} of the restore is missing; nothing was changed")]
    Missing {
        /// The number of the missing chunk.
        expected: u32,
    },
    /// The received data does not match the plan.
    #[error("the received data does not match the end of the backup; nothing was changed")]
    Differs,
    /// A chunk contains invalid data.
    #[error("the backup has invalid data: {0}; nothing was changed")]
    Malformed(String),
    /// The backup is larger than the key-value store may be.
    #[error("the backup is larger than the cluster's limit of {limit} bytes; nothing was changed")]
    Full {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The deadline is not within the allowed range.
    #[error("the time for a restore must be between 1 ms and one hour, not {0} ms")]
    Within(u64),
}

impl RestoreRefusal {
    /// Whether the restore can't be completed any more.
    pub(super) const fn is_final(&self) -> bool {
        matches!(self, Self::Malformed(_) | Self::Full { .. })
    }
}
