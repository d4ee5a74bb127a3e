//! Gives any bytes to the readers of what the store writes, with and without right checksums.

use super::{
    LogPosition, StoredSnapshot, StoredVote,
    database::{Owner, Purged, decode_fact},
    frame::{self, Assembly},
    identity::{self, SLOT_BYTES},
    promise, quarantine,
    snapshot::{self, FoundSnapshot},
};
use apolo_base::model::fuzz::parts;

/// Reads the bytes as each kind of file and value.
pub fn stored(bytes: &[u8]) {
    chunks(bytes);
    facts(bytes);
    snapshots(bytes);
    identities(bytes);
    let body = bytes.get(4..).unwrap_or_default();
    for file in [bytes, &[&crc32fast::hash(body).to_le_bytes()[..], body].concat()] {
        let _ = (promise::decode(file), quarantine::decode(file));
    }
}

/// Each part is a key and a value. A record that is joined from them is the same after it was split again.
fn chunks(bytes: &[u8]) {
    let mut assembly = Assembly::default();
    for part in parts(bytes) {
        let (key, value) = part.split_at(part.len().min(size_of::<frame::ChunkKey>()));
        let _ = Assembly::default().add(key, value);
        let Ok(joined) = assembly.add(key, &sealed(key, value)) else { return };
        let Some(linked) = joined else { continue };
        let mut again = Assembly::default();
        let added = frame::encode(&linked).into_iter().map(|(key, value)| again.add(&key, &value));
        assert_eq!(added.collect::<Vec<_>>().pop(), Some(Ok(Some(linked))));
    }
    let _ = assembly.finish();
}

/// A value with a right version and checksum instead of its own.
fn sealed(key: &[u8], value: &[u8]) -> Vec<u8> {
    frame::seal_fact(key, value.get(5..).unwrap_or_default())
}

fn facts(bytes: &[u8]) {
    let value = sealed(b"fact", bytes);
    let _ = (decode_fact::<Owner>("fact", &value), decode_fact::<Purged>("fact", &value));
    let _ = decode_fact::<StoredVote>("fact", &value);
    let _ = decode_fact::<Option<LogPosition>>("fact", &value);
}

fn snapshots(bytes: &[u8]) {
    let mut file = bytes.to_vec();
    if let Some((head, rest)) = file.split_first_chunk_mut::<18>() {
        let length = u32::from_le_bytes([head[10], head[11], head[12], head[13]]) as usize;
        let sum = crc32fast::hash(&[&head[8..10], &rest[..length.min(rest.len())]].concat());
        head[14..].copy_from_slice(&sum.to_le_bytes());
    }
    let _ = snapshot::decode(file);

    let (meta, state) = bytes.split_at(bytes.len() / 4);
    let written = StoredSnapshot { last: None, meta: meta.to_vec(), state: state.to_vec() };
    let file = [&snapshot::head(&written).expect("it is short"), state].concat();
    assert_eq!(snapshot::decode(file), FoundSnapshot::Snapshot(written));
}

fn identities(bytes: &[u8]) {
    let mut slot = bytes.to_vec();
    slot.resize(SLOT_BYTES, 0);
    let length = usize::from(u16::from_le_bytes([slot[10], slot[11]])).min(SLOT_BYTES - 16);
    let sum = identity::checksum(slot[..].try_into().expect("it has that length"), length);
    slot[12..16].copy_from_slice(&sum.to_le_bytes());
    let _ = (identity::decode_slot(Some(bytes)), identity::decode_slot(Some(&slot)));
}
