//! The identity file: says which node the directory belongs to, and what that node has acknowledged.
//!
//! sled may lose its latest data and still open without an error. This file is outside sled, so that the loss is
//! noticed. It has two slots in different blocks of the disk, which are written in turn. So a torn write can damage
//! only the older one.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
};

use serde::{Deserialize, Serialize};

use apolo_base::data_dir;
use apolo_base::model::{BootEpoch, ClusterId, NodeId};

use super::{
    LogPosition, StoredVote,
    sync::{self, FILE_MODE},
};

/// The newest data directory format that this version of apolo reads. It also writes this one.
pub(super) const FORMAT: u16 = 1;

const MAGIC: [u8; 8] = *b"apolo-id";

/// The size of a slot, in bytes. It is one sector, which disks write atomically.
pub(super) const SLOT_BYTES: usize = 512;

/// The distance between the two slots, in bytes. It is one block, so that no write affects both.
const SLOT_DISTANCE: u64 = 4096;

/// magic, format, length, checksum
const HEAD: usize = 8 + 2 + 2 + 4;

/// The owner of a data directory, and what it has acknowledged.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct DirectoryIdentity {
    /// The cluster, if it is known.
    pub cluster: Option<ClusterId>,
    /// The id of the node.
    pub node: NodeId,
    /// Counts the starts of this directory.
    pub boot: BootEpoch,
    /// The highest vote that was acknowledged.
    pub vote: Option<StoredVote>,
    /// The last entry that was acknowledged.
    pub last: Option<LogPosition>,
    /// The chained checksum up to that entry.
    pub(super) chain: u32,
    /// Whether the database had been created when this was written. Before that, nothing was acknowledged.
    pub(super) ready: bool,
    /// If the last change was a truncation: the end of the log before it. This is known from the older slot.
    #[serde(skip)]
    pub(super) truncated: Option<LogPosition>,
}

impl DirectoryIdentity {
    /// The identity of a new directory.
    #[must_use]
    pub const fn new(node: NodeId, cluster: Option<ClusterId>) -> Self {
        Self {
            cluster,
            node,
            boot: BootEpoch(0),
            vote: None,
            last: None,
            chain: 0,
            ready: false,
            truncated: None,
        }
    }

    /// Whether the acknowledged log ends before this index.
    pub(super) fn ends_before(&self, index: u64) -> bool {
        self.last.is_none_or(|last| last.index < index)
    }
}

/// The content of an identity file.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum FoundIdentity {
    /// There is no such file.
    Nothing,
    /// The newest intact slot.
    Identity { identity: DirectoryIdentity, sequence: u64 },
    /// Neither slot is intact.
    Unreadable,
    /// It was written by a newer version of apolo. Contains the format.
    Newer(u16),
}

/// The open file.
#[derive(Debug)]
pub(super) struct IdentityFile {
    file: File,
    sequence: u64,
    /// The content of the last write.
    written: Option<DirectoryIdentity>,
}

impl IdentityFile {
    /// Creates the file with `identity` in both slots, and returns once it is durable.
    pub(super) fn create(directory: &Path, identity: &DirectoryIdentity) -> io::Result<Self> {
        let slot = encode(identity, 1);
        let gap = [0; SLOT_DISTANCE as usize - SLOT_BYTES];
        let path = directory.join(data_dir::IDENTITY);
        sync::replace(&path, &[&slot, &gap, &slot])?;
        Self::open(&path, 1)
    }

    /// Reads the file.
    pub(super) fn read(directory: &Path) -> io::Result<FoundIdentity> {
        match std::fs::read(directory.join(data_dir::IDENTITY)) {
            Ok(bytes) => Ok(decode(&bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(FoundIdentity::Nothing),
            Err(error) => Err(error),
        }
    }

    /// Opens a file that was read before. The next write gets the number after `sequence`.
    pub(super) fn resume(directory: &Path, sequence: u64) -> io::Result<Self> {
        Self::open(&directory.join(data_dir::IDENTITY), sequence)
    }

    fn open(path: &Path, sequence: u64) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).mode(FILE_MODE).open(path)?;
        Ok(Self { file, sequence, written: None })
    }

    /// Writes `identity` to the older slot, and returns once it is durable. An unchanged identity is not written
    /// again, so the two slots always show the last change.
    pub(super) fn write(&mut self, identity: &DirectoryIdentity) -> io::Result<()> {
        sync::cut()?;
        if self.written.as_ref() == Some(identity) {
            return Ok(());
        }
        self.sequence += 1;
        let offset = (self.sequence % 2) * SLOT_DISTANCE;
        self.file.write_all_at(&encode(identity, self.sequence), offset)?;
        self.file.sync_data()?;
        self.written = Some(identity.clone());
        Ok(())
    }
}

/// Encodes one slot.
pub(super) fn encode(identity: &DirectoryIdentity, sequence: u64) -> [u8; SLOT_BYTES] {
    let body = postcard::to_stdvec(&(sequence, identity)).expect("our types serialize");
    let mut slot = [0; SLOT_BYTES];
    let length = u16::try_from(body.len()).expect("a vote has at most Vote::BYTES_MAX bytes");
    slot[..8].copy_from_slice(&MAGIC);
    slot[8..10].copy_from_slice(&FORMAT.to_le_bytes());
    slot[10..12].copy_from_slice(&length.to_le_bytes());
    slot[HEAD..HEAD + body.len()].copy_from_slice(&body);
    let sum = checksum(&slot, body.len());
    slot[12..HEAD].copy_from_slice(&sum.to_le_bytes());
    slot
}

fn decode(bytes: &[u8]) -> FoundIdentity {
    let distance = usize::try_from(SLOT_DISTANCE).unwrap_or(usize::MAX);
    let mut slots = [0, distance].map(|offset| decode_slot(bytes.get(offset..offset + SLOT_BYTES)));
    slots.sort_by_key(FoundIdentity::precedence);
    let [older, mut newer] = slots;
    if let FoundIdentity::Identity { identity: before, .. } = older
        && let FoundIdentity::Identity { identity, .. } = &mut newer
    {
        identity.truncated = before.last.filter(|end| identity.ends_before(end.index));
    }
    newer
}

impl FoundIdentity {
    /// A slot in a newer format wins, because the other slot may then be outdated. Otherwise the highest sequence
    /// number wins.
    const fn precedence(&self) -> (u8, u64) {
        match self {
            Self::Newer(_) => (3, 0),
            Self::Identity { sequence, .. } => (2, *sequence),
            Self::Unreadable => (1, 0),
            Self::Nothing => (0, 0),
        }
    }
}

/// Decodes one slot.
pub(super) fn decode_slot(slot: Option<&[u8]>) -> FoundIdentity {
    let Some(slot) = slot.and_then(|slot| <&[u8; SLOT_BYTES]>::try_from(slot).ok()) else {
        return FoundIdentity::Unreadable;
    };
    let format = u16::from_le_bytes([slot[8], slot[9]]);
    let length = usize::from(u16::from_le_bytes([slot[10], slot[11]]));
    let sum = u32::from_le_bytes([slot[12], slot[13], slot[14], slot[15]]);
    if slot[..8] != MAGIC || length > SLOT_BYTES - HEAD || sum != checksum(slot, length) {
        return FoundIdentity::Unreadable;
    }
    if format > FORMAT {
        return FoundIdentity::Newer(format);
    }
    match postcard::from_bytes(&slot[HEAD..HEAD + length]) {
        Ok((sequence, identity)) => FoundIdentity::Identity { identity, sequence },
        Err(_) => FoundIdentity::Unreadable,
    }
}

pub(super) fn checksum(slot: &[u8; SLOT_BYTES], length: usize) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&slot[..12]);
    hasher.update(&slot[HEAD..HEAD + length]);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(term: u64) -> DirectoryIdentity {
        let vote = StoredVote { term, committed: true, bytes: vec![7; StoredVote::BYTES_MAX] };
        let last = Some(LogPosition { term, index: u64::MAX });
        let cluster = Some(ClusterId::mint());
        let new = DirectoryIdentity::new(NodeId(u64::MAX), cluster);
        DirectoryIdentity {
            boot: BootEpoch(u64::MAX),
            vote: Some(vote),
            last,
            chain: u32::MAX,
            ..new
        }
    }

    #[test]
    fn the_later_slot_is_read_and_the_earlier_one_if_it_is_torn() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = IdentityFile::create(directory.path(), &identity(1)).unwrap();
        let second = identity(2);
        let third = identity(3);
        file.write(&second).unwrap();
        file.write(&third).unwrap();

        let found = IdentityFile::read(directory.path()).unwrap();
        file.file.write_all_at(&[0xff; 100], SLOT_DISTANCE + 200).unwrap();
        let found_torn = IdentityFile::read(directory.path()).unwrap();

        assert_eq!(found, FoundIdentity::Identity { identity: third, sequence: 3 });
        assert_eq!(found_torn, FoundIdentity::Identity { identity: second, sequence: 2 });
    }

    #[test]
    fn every_flipped_bit_of_a_slot_is_found() {
        let identity = identity(1);
        let slot = encode(&identity, 1);
        let used = HEAD + postcard::to_stdvec(&(1_u64, &identity)).unwrap().len();

        for bit in 0..used * 8 {
            let mut flipped = slot;
            flipped[bit / 8] ^= 1 << (bit % 8);

            assert_eq!(decode_slot(Some(&flipped)), FoundIdentity::Unreadable, "bit {bit}");
        }
    }

    #[test]
    fn a_newer_format_is_told_from_damage() {
        let mut slot = encode(&identity(1), 9);
        slot[8..10].copy_from_slice(&(FORMAT + 1).to_le_bytes());
        let length = usize::from(u16::from_le_bytes([slot[10], slot[11]]));
        let sum = checksum(&slot, length);
        slot[12..HEAD].copy_from_slice(&sum.to_le_bytes());

        assert_eq!(decode_slot(Some(&slot)), FoundIdentity::Newer(FORMAT + 1));
    }
}
