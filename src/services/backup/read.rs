//! Reads and checks a backup file.

use serde::de::DeserializeOwned;
use thiserror::Error;

use super::{
    BackupCounts, BackupHeader, BackupJobs, BackupTrailer, FILE_BYTES_MAX, FRAME, FrameKind,
    JobCounts, MAGIC, PREAMBLE, SHORT_BYTES_MAX, VERSION, VERSION_WITHOUT_JOBS, decode_jobs,
    jobs::PART_BYTES_MAX, seed,
};
use apolo_consensus::state::kv::{BackupItem, CHUNK_BYTES_MAX, KeyPath, chained, decode_chunk};

/// A complete and intact backup.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Backup<'a> {
    /// The description of the backup.
    pub header: BackupHeader,
    /// The start value of the digest.
    pub seed: [u8; 32],
    /// The digest of the header and the chunks.
    pub digest: [u8; 32],
    /// The items, in the same encoding as the log entries of a restore.
    pub chunks: Vec<&'a [u8]>,
    /// The job queue, unless it was empty or the backup is of version 1.
    pub jobs: Option<BackupJobs<'a>>,
}

/// Why a file can't be used as a backup.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum BackupError {
    /// It was made by another program.
    #[error("this is not an apolo backup, or its first bytes are damaged")]
    Foreign,
    /// It was made by a newer version of apolo.
    #[error(
        "the backup has format version {0}, but this apolo reads versions up to {VERSION}; use the version of apolo that made it, or a later one"
    )]
    Newer(u32),
    /// It is incomplete.
    #[error(
        "the backup is incomplete: it ends after byte {at}; copy it again, or use an earlier backup"
    )]
    Truncated {
        /// The size of the file.
        at: usize,
    },
    /// Its content has changed.
    #[error("the backup is damaged after byte {at}; copy it again, or use an earlier backup")]
    Damaged {
        /// Where the damaged part starts.
        at: usize,
    },
    /// It is intact, but can't have been written by apolo.
    #[error(
        "the backup is intact, but invalid after byte {at}, so it was not made by apolo: {why}"
    )]
    Malformed {
        /// Where the invalid part starts.
        at: usize,
        /// What is invalid.
        why: String,
    },
    /// There is more data after its end.
    #[error("the file has {0} more bytes after the end of the backup; copy it again")]
    Trailing(usize),
    /// It is longer than a backup can be.
    #[error("the file has {0} bytes, but a backup has at most {FILE_BYTES_MAX}")]
    Long(usize),
}

/// Reads a file, and checks everything in it.
///
/// # Errors
///
/// [`BackupError`].
pub fn read(bytes: &[u8]) -> Result<Backup<'_>, BackupError> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(BackupError::Long(bytes.len()));
    }
    let version = preamble(bytes)?;
    let mut rest = UnreadBytes { bytes, at: PREAMBLE, version };
    let (at, payload) = rest.frame(FrameKind::Header)?;
    let header: BackupHeader = decode(at, payload)?;
    let seed = seed(payload);
    let mut digest = seed;
    let mut chunks = Vec::new();
    let mut seen = ItemsRead::default();
    while rest.is_at(FrameKind::Chunk) {
        let (at, payload) = rest.frame(FrameKind::Chunk)?;
        let items = decode_chunk(payload).map_err(|error| malformed(at, &error))?;
        items.into_iter().for_each(|item| seen.count(item));
        digest = chained(&digest, payload);
        chunks.push(payload);
    }
    let mut whole = digest;
    let mut seen_jobs = JobCounts::default();
    let has_jobs = version != VERSION_WITHOUT_JOBS;
    let jobs =
        if has_jobs { Some(read_jobs(&mut rest, &mut whole, &mut seen_jobs)?) } else { None };
    let (at, payload) = rest.frame(FrameKind::End)?;
    let end: BackupTrailer = decode(at, payload)?;
    if end.digest != whole || end.chunks as usize != chunks.len() {
        return Err(BackupError::Damaged { at });
    }
    if seen.counts != header.counts
        || jobs.as_ref().is_some_and(|jobs| jobs.header.counts != seen_jobs)
    {
        return Err(malformed(at, &"its header does not match its content"));
    }
    match rest.bytes.len() - rest.at {
        0 => Ok(Backup { header, seed, digest, chunks, jobs }),
        more => Err(BackupError::Trailing(more)),
    }
}

/// Reads the frames about jobs. They are added to `digest`, and their items to `seen`.
fn read_jobs<'a>(
    rest: &mut UnreadBytes<'a>,
    digest: &mut [u8; 32],
    seen: &mut JobCounts,
) -> Result<BackupJobs<'a>, BackupError> {
    let (at, payload) = rest.frame(FrameKind::JobsHeader)?;
    let mut jobs = BackupJobs { header: decode(at, payload)?, parts: Vec::new() };
    *digest = chained(digest, payload);
    while rest.is_at(FrameKind::Jobs) {
        let (at, payload) = rest.frame(FrameKind::Jobs)?;
        let items = decode_jobs(payload).map_err(|why| malformed(at, &why))?;
        items.iter().for_each(|item| seen.count(item));
        *digest = chained(digest, payload);
        jobs.parts.push(payload);
    }
    Ok(jobs)
}

/// Returns the version of the file.
fn preamble(bytes: &[u8]) -> Result<u32, BackupError> {
    let shown = bytes.len().min(MAGIC.len());
    if bytes[..shown] != MAGIC[..shown] {
        return Err(BackupError::Foreign);
    }
    let preamble = bytes.get(..PREAMBLE).ok_or(BackupError::Truncated { at: bytes.len() })?;
    let number = |at: usize| u32_at(preamble, at);
    if number(12) != crc32fast::hash(&preamble[..12]) {
        return Err(BackupError::Damaged { at: 0 });
    }
    match number(8) {
        version @ (VERSION_WITHOUT_JOBS | VERSION) => Ok(version),
        other => Err(BackupError::Newer(other)),
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

/// The position of a frame, and its payload.
type FramePayload<'a> = (usize, &'a [u8]);

struct UnreadBytes<'a> {
    bytes: &'a [u8],
    at: usize,
    version: u32,
}

impl<'a> UnreadBytes<'a> {
    /// Whether the next frame claims to be of this kind.
    fn is_at(&self, kind: FrameKind) -> bool {
        self.bytes.get(self.at) == Some(&(kind as u8))
    }

    /// Reads the next frame, which must be of the kind `wanted`.
    fn frame(&mut self, wanted: FrameKind) -> Result<FramePayload<'a>, BackupError> {
        let Self { bytes: all, at, version } = *self;
        let truncated = || BackupError::Truncated { at: all.len() };
        let head = all.get(at..at + FRAME).ok_or_else(truncated)?;
        if u32_at(head, 9) != crc32fast::hash(&head[..9]) {
            return Err(BackupError::Damaged { at });
        }
        let kind = head[0];
        let length = u32_at(head, 1) as usize;
        let most = match wanted {
            FrameKind::Chunk => CHUNK_BYTES_MAX,
            FrameKind::Jobs => PART_BYTES_MAX,
            FrameKind::Header | FrameKind::JobsHeader | FrameKind::End => SHORT_BYTES_MAX,
        };
        if kind != wanted as u8 || length > most {
            return Err(malformed(
                at,
                &format!(
                    "format version {version} has no part of kind {kind} with {length} bytes here"
                ),
            ));
        }
        let begin = at + FRAME;
        let payload = all.get(begin..begin + length).ok_or_else(truncated)?;
        if u32_at(head, 5) != crc32fast::hash(payload) {
            return Err(BackupError::Damaged { at });
        }
        self.at = begin + length;
        Ok((at, payload))
    }
}

fn decode<T: DeserializeOwned>(at: usize, payload: &[u8]) -> Result<T, BackupError> {
    match postcard::take_from_bytes(payload) {
        Ok((value, [])) => Ok(value),
        Ok((_, more)) => Err(malformed(at, &format!("{} unexpected bytes at the end", more.len()))),
        Err(error) => Err(malformed(at, &error)),
    }
}

fn malformed(at: usize, why: &(impl ToString + ?Sized)) -> BackupError {
    BackupError::Malformed { at, why: why.to_string() }
}

/// Counts the items that have been read.
#[derive(Default)]
struct ItemsRead {
    counts: BackupCounts,
    /// The leaderboard that the last members belong to. Its members may be spread over several items.
    board: Option<KeyPath>,
}

impl ItemsRead {
    fn count(&mut self, item: BackupItem) {
        match item {
            BackupItem::Value { .. } => self.counts.values += 1,
            BackupItem::Counter { .. } => self.counts.counters += 1,
            BackupItem::Members { path, members } => {
                self.counts.members += members.len() as u64;
                if self.board.as_ref() != Some(&path) {
                    self.counts.leaderboards += 1;
                    self.board = Some(path);
                }
            }
        }
    }
}
