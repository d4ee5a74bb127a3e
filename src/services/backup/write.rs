//! Writes a backup, one chunk at a time.

use bytes::Bytes;

use super::{
    BackupCounts, BackupHeader, BackupTrailer, FRAME, FrameKind, JobCounts, JobsHeader, MAGIC,
    PREAMBLE, VERSION, VERSION_WITHOUT_JOBS, jobs::parts, seed,
};
use apolo_base::model::{ClusterId, UnixMillis};
use apolo_consensus::state::{
    jobs::JobsState,
    kv::{KvState, Value, chained},
};

/// Returns the bytes of a backup, in pieces of about a chunk. Each takes about a millisecond. The first one takes
/// longer, because all keys and jobs are counted.
pub fn frames(
    user: &KvState,
    jobs: &JobsState,
    cluster: ClusterId,
    made_at: UnixMillis,
) -> impl Iterator<Item = Bytes> {
    encode(header(user, cluster, made_at), user, jobs)
}

pub(super) fn encode(
    header: BackupHeader,
    user: &KvState,
    jobs: &JobsState,
) -> impl Iterator<Item = Bytes> {
    let jobs = job_frames(jobs, user.now_ms(), header.made_at);
    let header = postcard::to_stdvec(&header).expect("it serializes");
    let version = if jobs.is_some() { VERSION } else { VERSION_WITHOUT_JOBS };
    let mut end = Some(BackupTrailer { chunks: 0, digest: seed(&header) });
    let first = [&preamble(version)[..], &frame(FrameKind::Header, &header)].concat();
    let chunks = user.chunks().map(|chunk| (FrameKind::Chunk, chunk));
    let mut content = chunks.chain(jobs.into_iter().flatten());
    let rest = std::iter::from_fn(move || {
        let trailer = end.as_mut()?;
        let Some((kind, payload)) = content.next() else {
            let payload = postcard::to_stdvec(&end.take()?).expect("it serializes");
            return Some(frame(FrameKind::End, &payload));
        };
        trailer.digest = chained(&trailer.digest, &payload);
        trailer.chunks += u32::from(kind == FrameKind::Chunk);
        Some(frame(kind, &payload))
    });
    std::iter::once(first).chain(rest).map(Bytes::from)
}

/// The kinds and payloads of the frames about jobs. `None` if there is nothing to back up.
fn job_frames(
    jobs: &JobsState,
    now_ms: u64,
    made_at: UnixMillis,
) -> Option<impl Iterator<Item = (FrameKind, Bytes)>> {
    let mut counts = JobCounts::default();
    jobs.saved(now_ms, made_at).for_each(|item| counts.count(&item));
    let header = JobsHeader { last: jobs.last_id(), counts };
    let header = postcard::to_stdvec(&header).expect("it serializes");
    let parts = parts(jobs.saved(now_ms, made_at)).map(|part| (FrameKind::Jobs, Bytes::from(part)));
    let frames = std::iter::once((FrameKind::JobsHeader, Bytes::from(header))).chain(parts);
    (counts != JobCounts::default()).then_some(frames)
}

pub(super) fn header(user: &KvState, cluster: ClusterId, made_at: UnixMillis) -> BackupHeader {
    let mut counts = BackupCounts::default();
    let mut bytes = 0;
    let mut locks = 0;
    for (path, entry) in user.all() {
        match &entry.value {
            Value::Bytes(_) => counts.values += 1,
            Value::Counter(_) => counts.counters += 1,
            Value::Board(board) => {
                counts.leaderboards += 1;
                counts.members += board.len() as u64;
            }
            Value::Lock { .. } => {
                locks += 1;
                continue;
            }
        }
        bytes += entry.bytes(path);
    }
    let apolo = env!("CARGO_PKG_VERSION").to_owned();
    BackupHeader { cluster, made_at, apolo, revision: user.revision(), counts, bytes, locks }
}

pub(super) fn preamble(version: u32) -> [u8; PREAMBLE] {
    let mut bytes = [0; PREAMBLE];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&version.to_le_bytes());
    let sum = crc32fast::hash(&bytes[..12]);
    bytes[12..].copy_from_slice(&sum.to_le_bytes());
    bytes
}

pub(super) fn frame(kind: FrameKind, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(FRAME + payload.len());
    let length = u32::try_from(payload.len()).expect("a chunk is short");
    bytes.push(kind as u8);
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(payload).to_le_bytes());
    // A separate checksum for the first fields. Otherwise, a damaged length would look like an incomplete file.
    bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
    bytes.extend_from_slice(payload);
    bytes
}
