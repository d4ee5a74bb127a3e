//! How log records are stored in sled: split into chunks, each with a checksum, and linked by a chained checksum.
//!
//! sled keeps up to twenty values in one page, and moves a page of more than 128 KiB to a separate file that is never
//! synced. So no value is longer than [`CHUNK_BYTES_MAX`].
//!
//! The chained checksum of a record depends on all records before it. So it also detects an old version of a record
//! that sled has brought back, although the record's own checksum is correct.

use super::{LogPosition, Record};

/// The longest value, in bytes. Twenty of them with their keys fit in sled's limit of 128 KiB for a page.
pub(super) const CHUNK_BYTES_MAX: usize = 4096;

/// The format of a chunk.
const VERSION: u8 = 1;

/// version, checksum
const HEAD: usize = 1 + 4;

/// term, chain, number of chunks
const FIRST: usize = 8 + 4 + 2;

/// The key of a chunk: the entry's index and the chunk's number. So sled iterates over the entries in order.
pub(super) type ChunkKey = [u8; 10];

/// A record, and the chained checksum up to and including it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Linked {
    pub(super) record: Record,
    pub(super) chain: u32,
}

/// A record that is damaged or incomplete.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct BrokenRecord {
    pub(super) index: u64,
}

/// The chained checksum after `record`, if it was `chain` before.
pub(super) fn link(chain: u32, record: &Record) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&chain.to_le_bytes());
    hasher.update(&record.position.term.to_le_bytes());
    hasher.update(&record.position.index.to_le_bytes());
    hasher.update(&record.bytes);
    hasher.finalize()
}

/// The first value of the chain after a snapshot has replaced every entry up to `position`.
pub(super) fn seed(position: LogPosition) -> u32 {
    link(0, &Record { position, bytes: Vec::new() })
}

pub(super) fn key(index: u64, chunk: u16) -> ChunkKey {
    let mut key = [0; 10];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&chunk.to_be_bytes());
    key
}

/// The index in a key, or `None` if the key has another format.
pub(super) fn index_of(key: &[u8]) -> Option<u64> {
    let key: &ChunkKey = key.try_into().ok()?;
    Some(u64::from_be_bytes(*key.first_chunk()?))
}

/// The longest record, in bytes. This is eight times the longest entry that may be proposed.
pub(super) const RECORD_BYTES_MAX: usize = 1024 * 1024;

/// Splits a record into chunks.
///
/// # Panics
///
/// If the record is longer than [`RECORD_BYTES_MAX`]. The writer refuses such records earlier.
pub(super) fn encode(linked: &Linked) -> Vec<(ChunkKey, Vec<u8>)> {
    let Record { position, bytes } = &linked.record;
    let room = CHUNK_BYTES_MAX - HEAD - FIRST;
    let count = bytes.len().div_ceil(room).max(1);
    let count = u16::try_from(count).expect("the writer refuses longer records");
    (0..count)
        .map(|chunk| {
            let key = key(position.index, chunk);
            let mut value = vec![VERSION, 0, 0, 0, 0];
            if chunk == 0 {
                value.extend_from_slice(&position.term.to_le_bytes());
                value.extend_from_slice(&linked.chain.to_le_bytes());
                value.extend_from_slice(&count.to_le_bytes());
            }
            let from = usize::from(chunk) * room;
            value.extend_from_slice(&bytes[from..bytes.len().min(from + room)]);
            seal(&key, &mut value);
            (key, value)
        })
        .collect()
}

/// Joins the chunks of records as sled returns them, in order.
#[derive(Debug, Default)]
pub(super) struct Assembly {
    linked: Option<Linked>,
    chunks: u16,
    expected: u16,
}

impl Assembly {
    /// Adds the next chunk. Returns the record when it is complete.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) -> Result<Option<Linked>, BrokenRecord> {
        let index = index_of(key).unwrap_or(u64::MAX);
        let broken = BrokenRecord { index };
        let body = open(key, value).ok_or(broken)?;
        let [.., high, low] = ChunkKey::try_from(key).map_err(|_| broken)?;
        let chunk = u16::from_be_bytes([high, low]);
        let pending = self.linked.as_ref().map(|linked| linked.record.position.index);
        if chunk == 0 {
            if let Some(index) = pending {
                return Err(BrokenRecord { index });
            }
            let (head, bytes) = body.split_first_chunk::<FIRST>().ok_or(broken)?;
            let term = u64::from_le_bytes(*head.first_chunk().ok_or(broken)?);
            let chain = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
            self.expected = u16::from_le_bytes([head[12], head[13]]);
            // Reserve the whole length at once, because a growing buffer would fragment the memory.
            let more = usize::from(self.expected).saturating_sub(1) * CHUNK_BYTES_MAX;
            let mut whole = Vec::with_capacity(bytes.len() + more.min(RECORD_BYTES_MAX));
            whole.extend_from_slice(bytes);
            let record = Record { position: LogPosition { term, index }, bytes: whole };
            self.linked = Some(Linked { record, chain });
            self.chunks = 1;
        } else {
            let Some(linked) = self.linked.as_mut() else { return Err(broken) };
            if linked.record.position.index != index || chunk != self.chunks {
                return Err(BrokenRecord { index: linked.record.position.index });
            }
            linked.record.bytes.extend_from_slice(body);
            self.chunks += 1;
        }
        Ok(if self.chunks == self.expected { self.linked.take() } else { None })
    }

    /// Returns the last record if some of its chunks are missing.
    pub(super) fn finish(self) -> Option<BrokenRecord> {
        self.linked.map(|linked| BrokenRecord { index: linked.record.position.index })
    }
}

/// Encodes a small fact. Its checksum also covers its name.
pub(super) fn seal_fact(name: &[u8], bytes: &[u8]) -> Vec<u8> {
    let mut value = vec![VERSION, 0, 0, 0, 0];
    value.extend_from_slice(bytes);
    seal(name, &mut value);
    value
}

/// Returns the bytes of a fact, if the checksum matches them and `name`.
pub(super) fn open_fact<'a>(name: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    open(name, value)
}

fn seal(key: &[u8], value: &mut [u8]) {
    let sum = checksum(key, value[0], &value[HEAD..]);
    value[1..HEAD].copy_from_slice(&sum.to_le_bytes());
}

fn open<'a>(key: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    let (head, body) = value.split_first_chunk::<HEAD>()?;
    let sum = u32::from_le_bytes([head[1], head[2], head[3], head[4]]);
    (head[0] == VERSION && sum == checksum(key, head[0], body)).then_some(body)
}

fn checksum(key: &[u8], version: u8, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(&[version]);
    hasher.update(body);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn linked(index: u64, length: usize) -> Linked {
        let bytes = (0..length).map(|i| (i % 251) as u8).collect();
        let record = Record { position: LogPosition { term: 3, index }, bytes };
        let chain = link(0, &record);
        Linked { record, chain }
    }

    fn assemble(chunks: &[(ChunkKey, Vec<u8>)]) -> Result<Vec<Linked>, BrokenRecord> {
        let mut assembly = Assembly::default();
        let mut found = Vec::new();
        for (key, value) in chunks {
            found.extend(assembly.add(key, value)?);
        }
        assembly.finish().map_or(Ok(found), Err)
    }

    proptest! {
        #[test]
        fn records_come_back_whatever_their_length(lengths in prop::collection::vec(0_usize..20_000, 1..5)) {
            let records: Vec<_> =
                lengths.iter().zip(0..).map(|(length, index)| linked(index, *length)).collect();

            let chunks: Vec<_> = records.iter().flat_map(encode).collect();

            prop_assert!(chunks.iter().all(|(_, value)| value.len() <= CHUNK_BYTES_MAX));
            prop_assert!(chunks.is_sorted());
            prop_assert_eq!(assemble(&chunks), Ok(records));
        }

        #[test]
        fn a_flipped_bit_is_found(length in 0_usize..9000, at in any::<prop::sample::Index>(), bit in 0_u32..8) {
            let mut chunks = encode(&linked(5, length));
            let chunk = at.index(chunks.len());
            let byte = at.index(chunks[chunk].1.len());
            chunks[chunk].1[byte] ^= 1_u8 << bit;

            prop_assert_eq!(assemble(&chunks), Err(BrokenRecord { index: 5 }));
        }
    }

    #[test]
    fn a_key_of_another_length_is_damage_even_with_a_right_checksum() {
        for key in [&b""[..], b"vote", &[0; 11]] {
            let added = Assembly::default().add(key, &seal_fact(key, &[0; FIRST]));

            assert_eq!(added, Err(BrokenRecord { index: u64::MAX }));
        }
    }

    #[test]
    fn a_missing_or_misplaced_chunk_is_found() {
        let chunks = encode(&linked(5, 12_000));
        assert_eq!(chunks.len(), 3);
        let without = |gone: usize| {
            let mut rest = chunks.clone();
            rest.remove(gone);
            rest.extend(encode(&linked(6, 10)));
            assemble(&rest)
        };
        let mut moved = chunks.clone();
        moved[1].0 = key(5, 2);

        for gone in 0..3 {
            assert_eq!(without(gone), Err(BrokenRecord { index: 5 }), "chunk {gone}");
        }
        assert_eq!(assemble(&chunks[..2]), Err(BrokenRecord { index: 5 }));
        assert_eq!(assemble(&moved), Err(BrokenRecord { index: 5 }));
    }

    #[test]
    fn a_facts_flipped_bits_and_another_facts_value_are_found() {
        let value = seal_fact(b"vote", &[1, 2, 3]);

        assert_eq!(open_fact(b"vote", &value), Some(&[1, 2, 3][..]));
        assert_eq!(open_fact(b"purged", &value), None);
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1_u8 << (bit % 8);
            assert_eq!(open_fact(b"vote", &flipped), None, "bit {bit}");
        }
    }
}
