//! The format of key-value data in a backup.

use std::sync::Arc;

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{BATCH_BYTES_MAX, KeyPath, KvState, TTL_MS_MAX, Value};

/// The most items in one chunk, so that applying it takes only milliseconds. Each member of a leaderboard counts as one
/// item.
pub const CHUNK_ITEMS_MAX: usize = 1_024;

/// The most bytes of one chunk. An item with the longest value fits, and so do 256 members with the longest names.
pub const CHUNK_BYTES_MAX: usize = BATCH_BYTES_MAX;

/// The most members of a leaderboard in one item.
const MEMBERS: usize = 256;

/// A key with its content, but without its revisions, which are valid only in the original cluster. Locks are not
/// backed up, because their holders are processes of that cluster. New variants must be added at the end.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum BackupItem {
    /// A value.
    Value {
        /// The key.
        path: KeyPath,
        /// The value.
        value: Bytes,
        /// The rest of its TTL, in milliseconds.
        ttl_ms: Option<u64>,
    },
    /// A counter.
    Counter {
        /// The key.
        path: KeyPath,
        /// The number.
        value: i64,
        /// The rest of its TTL, in milliseconds.
        ttl_ms: Option<u64>,
    },
    /// Some members of a leaderboard. The items of one leaderboard follow each other.
    Members {
        /// The key of the leaderboard.
        path: KeyPath,
        /// The members with their scores.
        members: Vec<(Arc<str>, i64)>,
    },
}

/// Why a chunk is invalid.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum ChunkError {
    /// The chunk is too long.
    #[error("a chunk has {0} bytes; the maximum is {CHUNK_BYTES_MAX}")]
    Long(usize),
    /// The chunk has too many items, or none.
    #[error("a chunk has {0} items; 1 to {CHUNK_ITEMS_MAX} are allowed")]
    Items(usize),
    /// The chunk can't be decoded.
    #[error("a chunk can't be read: {0}")]
    Malformed(#[from] postcard::Error),
}

impl BackupItem {
    /// The key that the item belongs to.
    #[must_use]
    pub const fn path(&self) -> &KeyPath {
        match self {
            Self::Value { path, .. } | Self::Counter { path, .. } | Self::Members { path, .. } => {
                path
            }
        }
    }

    fn weight(&self) -> usize {
        match self {
            Self::Value { .. } | Self::Counter { .. } => 1,
            Self::Members { members, .. } => members.len().max(1),
        }
    }
}

impl KvState {
    /// All data except for locks, in the order of the keys.
    pub fn items(&self) -> impl Iterator<Item = BackupItem> {
        let now_ms = self.now_ms;
        self.all().flat_map(move |(path, entry)| {
            let path = path.clone();
            let ttl_ms = entry.expires_at.map(|at| (at - now_ms).min(TTL_MS_MAX));
            match &entry.value {
                Value::Bytes(value) => {
                    vec![BackupItem::Value { path, value: value.clone(), ttl_ms }]
                }
                Value::Counter(value) => vec![BackupItem::Counter { path, value: *value, ttl_ms }],
                Value::Lock { .. } => Vec::new(),
                Value::Board(board) => {
                    let all: Vec<_> =
                        board.ranked().map(|(name, score)| (Arc::clone(name), score)).collect();
                    let some = all.chunks(MEMBERS).map(<[_]>::to_vec);
                    some.map(|members| BackupItem::Members { path: path.clone(), members })
                        .collect()
                }
            }
        })
    }

    /// The same data in chunks. Each of them fits in one log entry.
    pub fn chunks(&self) -> impl Iterator<Item = Bytes> {
        let mut items = self.items().peekable();
        std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            let mut weight = 0;
            while let Some(item) = items.peek() {
                weight += item.weight();
                let bytes = postcard::to_stdvec(item).expect("our types serialize");
                let fits =
                    weight <= CHUNK_ITEMS_MAX && chunk.len() + bytes.len() <= CHUNK_BYTES_MAX;
                if !fits && !chunk.is_empty() {
                    break;
                }
                chunk.extend_from_slice(&bytes);
                items.next();
            }
            (!chunk.is_empty()).then(|| Bytes::from(chunk))
        })
    }
}

/// Decodes the items of a chunk.
///
/// # Errors
///
/// [`ChunkError`].
pub fn decode_chunk(mut chunk: &[u8]) -> Result<Vec<BackupItem>, ChunkError> {
    if chunk.len() > CHUNK_BYTES_MAX {
        return Err(ChunkError::Long(chunk.len()));
    }
    let mut items = Vec::new();
    let mut weight = 0;
    while !chunk.is_empty() {
        let (item, rest) = postcard::take_from_bytes::<BackupItem>(chunk)?;
        weight += item.weight();
        items.push(item);
        chunk = rest;
    }
    if (1..=CHUNK_ITEMS_MAX).contains(&weight) { Ok(items) } else { Err(ChunkError::Items(weight)) }
}

/// Computes the digest up to and including `chunk`: SHA-256 of the digest before it, followed by the chunk. Unlike the
/// internal state of a running hash, such a digest can be stored in the replicated state.
#[must_use]
pub fn chained(before: &[u8; 32], chunk: &[u8]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    context.update(before);
    context.update(chunk);
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}
