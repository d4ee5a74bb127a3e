//! How Raft's data is encoded for the store: log entries, votes, and the metadata of snapshots.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    state::decode_command,
    store::{self, Record},
};
use apolo_base::codec::{self, CodecError};

use super::types::{Entry, LogId, SnapshotMeta, Vote, position};

/// The version that is written. The store adds the checksums.
const VERSION: u8 = 1;

pub(super) fn encode_entry(entry: &Entry) -> Record {
    Record { position: position(&entry.log_id), bytes: encode(entry) }
}

pub(super) fn decode_entry(record: &Record) -> Result<Entry, CodecError> {
    decode(&record.bytes).map_err(|error| command_of(&record.bytes).unwrap_or(error))
}

/// Returns what is wrong with the command in an entry, because postcard does not pass that error on. `Payload` has the
/// same layout as openraft's payload.
fn command_of(entry: &[u8]) -> Option<CodecError> {
    #[derive(serde::Deserialize)]
    enum Payload {
        Blank,
        Normal(Bytes),
    }
    let (_, Payload::Normal(command)) = decode::<(LogId, Payload)>(entry).ok()? else {
        return None;
    };
    decode_command(&command).err()
}

pub(super) fn encode_vote(vote: &Vote) -> store::StoredVote {
    store::StoredVote { term: vote.leader_id.term, committed: vote.committed, bytes: encode(vote) }
}

pub(super) fn decode_vote(vote: &store::StoredVote) -> Result<Vote, CodecError> {
    decode(&vote.bytes)
}

pub(super) fn encode_snapshot(meta: &SnapshotMeta, state: Vec<u8>) -> store::StoredSnapshot {
    let last = meta.last_log_id.as_ref().map(position);
    store::StoredSnapshot { last, meta: encode(meta), state }
}

pub(super) fn decode_meta(snapshot: &store::StoredSnapshot) -> Result<SnapshotMeta, CodecError> {
    decode(&snapshot.meta)
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    codec::encode(VERSION, value)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode(VERSION, bytes)
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, BTreeSet},
        fmt::Write as _,
    };

    use openraft::{EmptyNode, EntryPayload, impls::leader_id_std::LeaderId};

    use super::*;
    use crate::{
        raft::types::{Membership, Proposal, log_id},
        state::Command,
        store::LogPosition,
    };
    use apolo_base::model::{Format, NodeId};

    const NODE: NodeId = NodeId(300);

    fn at(index: u64) -> LogId {
        log_id(LogPosition { term: 3, index })
    }

    fn entry(payload: EntryPayload<Proposal, openraft::Membership<NodeId, EmptyNode>>) -> Vec<u8> {
        encode_entry(&Entry { log_id: at(258), payload }).bytes
    }

    /// One record of every kind that openraft and apolo write.
    fn one_of_each() -> Vec<(&'static str, Vec<u8>)> {
        let nodes = BTreeMap::from([(NODE, EmptyNode::default())]);
        let membership = openraft::Membership::new(vec![BTreeSet::from([NODE])], nodes).unwrap();
        let vote = Vote { leader_id: LeaderId { term: 3, voted_for: NODE }, committed: true };
        let meta = SnapshotMeta {
            last_log_id: Some(at(258)),
            last_membership: Membership::new(Some(at(1)), membership.clone()),
        };
        vec![
            ("blank", entry(EntryPayload::Blank)),
            ("normal", entry(EntryPayload::Normal(Proposal(Command::Unhalt)))),
            ("membership", entry(EntryPayload::Membership(membership))),
            ("vote", encode_vote(&vote).bytes),
            // The last byte is a field that openraft reserves and leaves empty.
            ("snapshot-meta", encode_snapshot(&meta, Vec::new()).meta),
        ]
    }

    #[test]
    fn an_entry_of_a_newer_apolo_says_which_format_it_is_of() {
        let raised = EntryPayload::Normal(Proposal(Command::RaiseFormat(Format::MAX)));
        let mut bytes = entry(raised);
        // The format's number is the last byte.
        *bytes.last_mut().unwrap() += 1;

        let refused = decode_entry(&Record { position: position(&at(258)), bytes }).unwrap_err();

        let newer = Format::MAX.0 + 1;
        let why =
            format!("format version {newer} is newer than what this apolo reads; update apolo");
        assert_eq!(refused.to_string(), why);
    }

    #[test]
    fn bytes_written_by_version_1_are_still_read_and_written_the_same() {
        let mut written = String::new();
        for (name, bytes) in one_of_each() {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            let _ = writeln!(written, "{name} {hex}");
            let read = match name {
                "vote" => decode::<Vote>(&bytes).map(|vote| encode(&vote)),
                "snapshot-meta" => decode::<SnapshotMeta>(&bytes).map(|meta| encode(&meta)),
                _ => decode::<Entry>(&bytes).map(|entry| encode(&entry)),
            };
            assert_eq!(read.unwrap(), bytes, "{name}");
        }

        assert_eq!(written, include_str!("../../../tests/data/raft/bytes-v1.txt"));
    }
}
