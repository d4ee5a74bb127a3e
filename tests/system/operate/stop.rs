//! Tests the stop of a whole cluster, and nodes that can't start.

use std::time::Duration;

use apolo::{NodeError, ShardTotal, http::StatusView};
use harness::{embedded::Cluster, said, until};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_stops_as_a_whole_does_not_wait_for_stopped_nodes() {
    let mut cluster = Cluster::of(3, 6).await;
    let began = Instant::now();

    for (nth, ended) in cluster.stop_all().await {
        assert!(ended.is_ok(), "node {nth}: {ended:?}");
    }

    // Less than the 5 s after which a proposal without a quorum times out.
    assert!(began.elapsed() < Duration::from_millis(4_500), "{:?}", began.elapsed());
    cluster.start(vec![0, 1, 2]).await;
    cluster.whole(3).await;
    let truth = cluster.discord.truth();
    assert_eq!((truth.identifies_accepted, truth.resumes_refused), (6, 0));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_without_a_quorum_says_whom_it_waits_for() {
    let mut cluster = Cluster::of(3, 1).await;
    cluster.stop_all().await;
    let mut told = String::new();
    let says_so = async || {
        told = said(&cluster.apolo(0, &["status"]).await);
        told.contains("1 of 3 voters are in reach")
    };
    tokio::select! {
        () = until("it says so", says_so) => {}
        started = cluster.try_start(0) => panic!("{started:?}"),
    }

    assert!(told.contains("not ready"), "{told}");
    assert!(told.contains("not connected: node-2 (") && told.contains("node-3 ("), "{told}");
    assert!(!told.contains("apolo recover"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_refused_is_given_no_shards() {
    let mut cluster = Cluster::of(3, 6).await;
    let before = cluster.whole(3).await;
    let row = |view: &StatusView| view.nodes.iter().find(|node| node.name == "node-3").cloned();
    let boot = row(&before).expect("it is known").boot;
    cluster.stop(2).await;
    cluster.places[2].config.total_shards = ShardTotal::new(9).ok();

    let refused = cluster.try_start(2).await;

    assert!(matches!(refused, Err(NodeError::Facts(_))), "{refused:?}");
    // The refused node has started for a moment. Until it is lost, the other nodes must give it no shards, because it
    // would not run them.
    let told = |view: &StatusView| row(view).is_some_and(|node| node.boot > boot && node.drains);
    cluster.sees("that it stops", told).await;
    for nth in cluster.running() {
        cluster.stop(nth).await;
    }
}
