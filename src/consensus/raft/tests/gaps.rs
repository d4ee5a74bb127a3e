//! No node's log gets a gap, even if openraft asks for entries that are purged.

use futures_util::{StreamExt as _, stream};
use openraft::{
    EmptyNode, RaftLogReader as _, RaftNetworkFactory as _, RaftNetworkV2 as _,
    entry::RaftEntry as _,
    network::RPCOption,
    raft::AppendEntriesRequest,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _},
};

use super::*;
use crate::raft::types::{Entry, LogId, log_id};
use crate::store::LogPosition;

/// Sends a request to the learner as the leader's replication would. A single request has a stream of its own.
async fn is_accepted(leader: &RaftHandle, after: LogId, entries: &[Entry], times: usize) -> bool {
    let request = AppendEntriesRequest {
        vote: leader.with_log(|log| log.vote().copied()).unwrap(),
        prev_log_id: Some(after),
        entries: entries.to_vec(),
        leader_commit: None,
    };
    let mut peer = leader.network.clone().new_client(NodeId(2), &EmptyNode {}).await;
    let requests = stream::iter(vec![request; times]);
    let mut answers = peer.stream_append(requests, RPCOption::new(PATIENCE)).await.unwrap();
    matches!(answers.next().await, Some(Ok(Ok(_))))
}

async fn with_learner() -> (Cluster, RaftHandle) {
    let cluster = Cluster::formed(2, 1).await;
    let leader = cluster.leader().await;
    leader.add_learner(NodeId(2)).await.unwrap();
    cluster.settled().await;
    (cluster, leader)
}

fn last_of(node: &RaftHandle) -> LogId {
    log_id(node.with_log(|log| log.last()).unwrap())
}

#[tokio::test]
async fn a_read_that_begins_at_a_purged_entry_gets_no_later_ones() {
    let (mut log, _) = build(Arc::new(MemoryStore::default()), &Recovered::default());
    let at = |index| log_id(LogPosition { term: 1, index });
    log.blocking_append((0..6).map(|index| Entry::new_blank(at(index)))).await.unwrap();

    log.purge(at(2)).await.unwrap();

    assert_eq!(log.limited_get_log_entries(2, 6).await.unwrap().len(), 0);
    assert_eq!(log.limited_get_log_entries(3, 6).await.unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_stream_fails_if_its_next_entry_is_purged() {
    let (cluster, leader) = with_learner().await;
    let before = last_of(&leader);
    leader.propose(start_node(1)).await.unwrap();
    cluster.settled().await;
    let last = last_of(&leader);
    leader.snapshot().await.unwrap();
    let wait = leader.raft().wait(Some(PATIENCE));
    wait.snapshot(last, "a snapshot").await.unwrap();

    leader.raft().trigger().purge_log(last.index).await.unwrap();
    until("a purge", || leader.with_log(|log| Some(log.is_purged(last.index))).unwrap()).await;

    assert!(!is_accepted(&leader, before, &[], 2).await);
    assert!(is_accepted(&leader, last, &[], 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_follower_refuses_entries_after_a_gap() {
    let (cluster, leader) = with_learner().await;
    let last = last_of(&leader);
    let later = Entry::new_blank(LogId { index: last.index + 2, ..last });

    for times in [1, 2] {
        assert!(!is_accepted(&leader, last, std::slice::from_ref(&later), times).await);
    }

    assert_eq!(last_of(&cluster.handle(2)), last);
    assert!(is_accepted(&leader, last, &[], 2).await);
}
