//! The snapshot file. A new snapshot is written to another file, made durable, and then renamed over the old one.
//!
//! Snapshots are not stored in sled. They are written and read only once, and sled would move pages of this size to
//! files that it never syncs.

use std::{
    fs,
    io::{self, Write},
    path::Path,
};

use serde::{Deserialize, Serialize};

use super::{LogPosition, SnapshotWriter, StoredSnapshot, room, sync};
use apolo_base::data_dir;

const MAGIC: [u8; 8] = *b"apolo-sn";

/// The file's format.
const VERSION: u16 = 1;

/// The most bytes that one checksum covers. For longer data, 32 bits detect errors less reliably.
const CHUNK_BYTES: usize = 128 * 1024;

/// magic, version, header's length, header's checksum
const HEAD: usize = 8 + 2 + 4 + 4;

#[derive(Serialize, Deserialize)]
struct SnapshotHeader {
    last: Option<LogPosition>,
    meta: Vec<u8>,
    length: u64,
    sums: Vec<u32>,
}

/// The content of a snapshot file.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum FoundSnapshot {
    Nothing,
    Snapshot(StoredSnapshot),
    Unreadable,
    Newer(u16),
}

/// Replaces the snapshot, and returns once the new one is durable.
pub(super) fn save(directory: &Path, snapshot: &StoredSnapshot) -> io::Result<()> {
    check_room(directory, snapshot.state.len() as u64)?;
    sync::replace(&directory.join(data_dir::SNAPSHOT), &[&head(snapshot)?, &snapshot.state])
}

/// Replaces the snapshot by one whose state is produced by `state`. That function is called twice: once to compute the
/// checksums, and once to write the file. So the encoded state is never in memory as a whole.
pub(super) fn save_written(
    directory: &Path,
    last: Option<LogPosition>,
    meta: &[u8],
    state: SnapshotWriter<'_>,
) -> io::Result<()> {
    let mut sums = Sums::default();
    state(&mut sums)?;
    let length = sums.length;
    check_room(directory, length)?;
    let head =
        encode_head(&SnapshotHeader { last, meta: meta.to_vec(), length, sums: sums.finish() })?;
    sync::replace_with(&directory.join(data_dir::SNAPSHOT), |file| {
        file.write_all(&head)?;
        sync::cut()?;
        let mut noted = Noted { file, written: 0, error: None };
        let written = state(&mut noted);
        // `state` may not return the disk's error unchanged, so the original one is used.
        noted.error.map_or(written, Err)?;
        assert_eq!(noted.written, length, "a state is written the same each time");
        Ok(())
    })
}

/// Fails if a state of this many bytes would take the room that the log needs.
fn check_room(directory: &Path, bytes: u64) -> io::Result<()> {
    let fits = room::has_free(directory, bytes + room::NEEDED_BYTES);
    if fits { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

/// Deletes what an attempt to save a snapshot has left.
pub(super) fn remove_unfinished(directory: &Path) -> io::Result<()> {
    sync::remove(&directory.join(data_dir::SNAPSHOT).with_extension("new"))
}

/// Computes the checksums of everything that is written to it.
#[derive(Default)]
struct Sums {
    length: u64,
    sums: Vec<u32>,
    chunk: crc32fast::Hasher,
    chunk_bytes: usize,
}

impl Sums {
    fn finish(mut self) -> Vec<u32> {
        if self.chunk_bytes > 0 {
            self.sums.push(self.chunk.finalize());
        }
        self.sums
    }
}

impl Write for Sums {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = &bytes[..bytes.len().min(CHUNK_BYTES - self.chunk_bytes)];
        self.chunk.update(taken);
        self.chunk_bytes += taken.len();
        self.length += taken.len() as u64;
        if self.chunk_bytes == CHUNK_BYTES {
            self.sums.push(std::mem::take(&mut self.chunk).finalize());
            self.chunk_bytes = 0;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file that remembers its first error.
struct Noted<'a> {
    file: &'a mut fs::File,
    written: u64,
    error: Option<io::Error>,
}

impl Write for Noted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.file.write(bytes) {
            Ok(written) => {
                self.written += written as u64;
                Ok(written)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Err(error),
            Err(error) => {
                let kind = error.kind();
                self.error.get_or_insert(error);
                Err(kind.into())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes the part of the file that precedes the state.
pub(super) fn head(snapshot: &StoredSnapshot) -> io::Result<Vec<u8>> {
    encode_head(&SnapshotHeader {
        last: snapshot.last,
        meta: snapshot.meta.clone(),
        length: snapshot.state.len() as u64,
        sums: snapshot.state.chunks(CHUNK_BYTES).map(crc32fast::hash).collect(),
    })
}

fn encode_head(header: &SnapshotHeader) -> io::Result<Vec<u8>> {
    let header = postcard::to_stdvec(header).expect("our types serialize");
    let length = u32::try_from(header.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
    let mut head = Vec::with_capacity(HEAD + header.len());
    head.extend_from_slice(&MAGIC);
    head.extend_from_slice(&VERSION.to_le_bytes());
    head.extend_from_slice(&length.to_le_bytes());
    head.extend_from_slice(&sum(VERSION, &header).to_le_bytes());
    head.extend_from_slice(&header);
    Ok(head)
}

/// Reads the snapshot.
pub(super) fn load(directory: &Path) -> io::Result<FoundSnapshot> {
    match fs::read(directory.join(data_dir::SNAPSHOT)) {
        Ok(bytes) => Ok(decode(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(FoundSnapshot::Nothing),
        Err(error) => Err(error),
    }
}

/// Decodes a snapshot file. The buffer is reused for the state, which may be large.
pub(super) fn decode(mut bytes: Vec<u8>) -> FoundSnapshot {
    let (last, meta, state_at) = match decode_head(&bytes) {
        Ok(head) => head,
        Err(found) => return found,
    };
    bytes.drain(..state_at);
    FoundSnapshot::Snapshot(StoredSnapshot { last, meta, state: bytes })
}

/// Checks the whole file. Returns the last entry, Raft's metadata, and the offset of the state.
fn decode_head(bytes: &[u8]) -> Result<(Option<LogPosition>, Vec<u8>, usize), FoundSnapshot> {
    let (head, rest) = bytes.split_first_chunk::<HEAD>().ok_or(FoundSnapshot::Unreadable)?;
    let version = u16::from_le_bytes([head[8], head[9]]);
    let length = u32::from_le_bytes([head[10], head[11], head[12], head[13]]);
    let expected = u32::from_le_bytes([head[14], head[15], head[16], head[17]]);
    let length = usize::try_from(length).map_err(|_| FoundSnapshot::Unreadable)?;
    let (header, state) = rest.split_at_checked(length).ok_or(FoundSnapshot::Unreadable)?;
    if head[..8] != MAGIC || sum(version, header) != expected {
        return Err(FoundSnapshot::Unreadable);
    }
    if version > VERSION {
        return Err(FoundSnapshot::Newer(version));
    }
    let header: SnapshotHeader =
        postcard::from_bytes(header).map_err(|_| FoundSnapshot::Unreadable)?;
    let sums = state.chunks(CHUNK_BYTES).map(crc32fast::hash);
    if header.length != state.len() as u64 || !sums.eq(header.sums.iter().copied()) {
        return Err(FoundSnapshot::Unreadable);
    }
    Ok((header.last, header.meta, HEAD + length))
}

fn sum(version: u16, header: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&version.to_le_bytes());
    hasher.update(header);
    hasher.finalize()
}
