//! Tests that Raft confirms nothing that is not on the disk.

use std::pin::pin;

use openraft::{EntryPayload, raft::AppendEntriesRequest};

use super::*;
use crate::raft::{
    machine::SnapshotState,
    types::{Entry, Membership, SnapshotMeta, Vote, log_id},
};
use crate::state::{State, encode_state};
use crate::store::LogPosition;

/// How long an answer gets to come too early.
const TOO_EARLY_WITHIN: Duration = Duration::from_millis(500);

async fn start_blockable(path: &Path) -> (RaftHandle, &'static BarrierBlocker) {
    let blocker = BarrierBlocker::leak();
    let options = store::StoreOptions {
        barrier: Barrier::Blockable(blocker),
        ..store::StoreOptions::default()
    };
    let OpenStore { store, identity, recovered, .. } = store::open(path, &options).unwrap();
    (start(identity.node, Arc::new(store), recovered).await, blocker)
}

#[tokio::test]
async fn a_cluster_counts_as_formed_only_once_its_first_entry_is_durable() {
    let top = tempfile::tempdir().unwrap();
    let (handle, blocker) = start_blockable(top.path()).await;
    blocker.block();

    let mut formed = pin!(handle.form([handle.id()]));
    let early = timeout(TOO_EARLY_WITHIN, &mut formed).await;
    blocker.release();

    assert!(early.is_err(), "{early:?}");
    timeout(PATIENCE, formed).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_skipped_snapshot_is_confirmed_only_once_its_entries_are_durable() {
    let top = tempfile::tempdir().unwrap();
    let (handle, blocker) = start_blockable(top.path()).await;
    let vote = Vote::new_committed(1, NodeId(2));
    let at = |index| log_id(LogPosition { term: 1, index });
    let append = |index: u64| AppendEntriesRequest {
        vote,
        prev_log_id: index.checked_sub(1).map(at),
        entries: vec![Entry { log_id: at(index), payload: EntryPayload::Blank }],
        leader_commit: Some(at(index)),
    };
    handle.raft().append_entries(append(0)).await.unwrap().unwrap();
    blocker.block();
    let raft = handle.raft().clone();
    let second = append(1);
    tokio::spawn(async move { raft.append_entries(second).await });
    let waiting = handle.raft().wait(Some(PATIENCE));
    waiting.applied_index_at_least(Some(1), "it is committed").await.unwrap();

    let meta = SnapshotMeta { last_log_id: Some(at(1)), last_membership: Membership::default() };
    let state = SnapshotState::Received(encode_state(&State::default()), Arc::default());
    let mut installed = pin!(handle.install_snapshot(vote, meta, state));
    let early = timeout(TOO_EARLY_WITHIN, &mut installed).await;
    blocker.release();

    assert!(early.is_err(), "{early:?}");
    assert_eq!(timeout(PATIENCE, installed).await.unwrap().unwrap().vote, vote);
}
