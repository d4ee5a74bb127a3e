//! Tests a change of the cluster configuration while the cluster runs.

use std::{collections::BTreeSet, sync::Arc};

use apolo::{Node, ShardTotal, bot::ClosureBot, node::Options};
use harness::{DEADLINE, embedded::Cluster};
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn one_node_changes_the_total_and_the_shards_of_all_others_follow() {
    let mut cluster = Cluster::of(3, 4).await;
    cluster.stop(0).await;
    let mut config = cluster.places[0].config.clone();
    config.total_shards = ShardTotal::new(8).ok();

    let options = Options::new(config, Arc::new(ClosureBot::default()));
    let start = Node::start(Options { reshard: true, ..options });
    let node = timeout(DEADLINE, start).await.expect("in time").expect("it starts");

    let eight = cluster.sees("eight shards ready", |view| {
        view.health.is_some_and(|health| (health.total_shards, health.ready_shards) == (8, 8))
    });
    eight.await;
    let truth = cluster.discord.truth();
    let new = truth.identifies.iter().filter(|identify| identify.total == 8);
    let begun: BTreeSet<_> = new.map(|identify| identify.shard).collect();
    assert_eq!(begun, (0..8).collect());
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
    node.shutdown().await;
    for nth in cluster.running() {
        cluster.stop(nth).await;
    }
}
