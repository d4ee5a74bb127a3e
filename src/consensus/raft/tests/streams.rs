//! The leader's streams of log entries.

use futures_util::stream;
use openraft::{EmptyNode, RaftNetworkFactory as _, RaftNetworkV2 as _, network::RPCOption};
use tokio::time::Instant;

use super::*;

/// openraft asks for the next stream at once.
#[tokio::test(start_paused = true)]
async fn a_stream_to_an_unknown_node_fails_only_after_a_pause() {
    let cluster = Cluster::formed(1, 1).await;
    let leader = cluster.leader().await;
    let mut peer = leader.network.clone().new_client(NodeId(9), &EmptyNode {}).await;
    let began = Instant::now();

    let opened = peer.stream_append(stream::pending(), RPCOption::new(PATIENCE)).await;

    assert!(opened.is_err());
    assert!(began.elapsed() >= Duration::from_millis(10), "after {:?}", began.elapsed());
}
