//! Tests `apolo transfer-leader`.

use futures_util::future::join;
use harness::{
    DEADLINE,
    embedded::{Cluster, with_role},
    nodes::{Nodes, PATIENT, name},
    said,
};
use tokio::time::timeout;

use apolo::http::{RaftRole, StatusView};

fn owners(view: &StatusView) -> Vec<(Option<String>, Option<String>)> {
    view.shards.iter().map(|row| (row.node.clone(), row.epoch.clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_goes_where_it_is_sent_and_no_shard_moves() {
    let mut cluster = Cluster::of(3, 6).await;
    let before = cluster.sees("three voters", |view| {
        with_role(view, RaftRole::Voter).len() == 2 && with_role(view, RaftRole::Leader).len() == 1
    });
    let before = before.await;
    let leader = before.leader.clone().expect("one leads");
    let [next, asked] = <[String; 2]>::try_from(with_role(&before, RaftRole::Voter)).expect("two");
    let connects = cluster.discord.truth().connections.len();

    let output = cluster.apolo(cluster.index_of(&asked), &["transfer-leader", &next]).await;

    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    assert_eq!(said(&output), format!("{next} is now the leader; the shards stay where they are"));
    let after = cluster.sees("the next leader", |view| view.leader.as_ref() == Some(&next)).await;
    assert_eq!(owners(&after), owners(&before));

    // Transfer back without naming a node, by asking the leader itself.
    let output = cluster.apolo(cluster.index_of(&next), &["transfer-leader"]).await;
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    let after = cluster
        .sees("another leader", |view| view.leader.as_ref().is_some_and(|leads| *leads != next));
    assert_eq!(owners(&after.await), owners(&before));
    let truth = cluster.discord.truth();
    assert_eq!(truth.connections.len(), connects, "nobody connected anew; {leader} led first");
    assert!(truth.connections.iter().all(|connection| connection.end.is_none()));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
    for nth in cluster.running() {
        cluster.stop(nth).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transfer_leader_fails_with_the_reason_if_the_node_can_not_take_over() {
    let cluster = Cluster::of(2, 1).await;
    let view = cluster.whole(2).await;
    let leader = view.leader.expect("one leads");

    let already = cluster.apolo(0, &["transfer-leader", &leader]).await;
    let unknown = cluster.apolo(0, &["transfer-leader", "node-9"]).await;

    assert_eq!(already.status.code(), Some(1), "{}", said(&already));
    assert!(said(&already).contains("it is already the leader"), "{}", said(&already));
    assert_eq!(unknown.status.code(), Some(1), "{}", said(&unknown));
    assert!(said(&unknown).contains("there is no node \"node-9\""), "{}", said(&unknown));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_term_in_the_status_never_falls_during_a_transfer() {
    let nodes = Nodes::start(3, &[PATIENT]).await;

    // The cluster has no leader for a moment only, which one transfer may not show.
    for _ in 0..5 {
        let next = (nodes.leader().await + 1) % 3;
        let before = nodes.view(0).await.expect("it answers").term;
        let watch = async {
            loop {
                let view = nodes.view(0).await.expect("it answers");
                assert!(view.term >= before, "the term fell from {before} to {}", view.term);
                if view.term > before && view.leader == Some(name(next)) {
                    break;
                }
            }
        };

        let transfer = join(watch, nodes.ask("transfer-leader", next));
        timeout(DEADLINE, transfer).await.expect("the next node leads");
    }
}
