//! Keeps the quorum while several nodes stop at once. Without it, the slowest one could not commit its last checkpoints,
//! and its events would come again after the next start.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::app::node::start::member::ClusterMember;
use apolo_base::log::warn;
use apolo_base::model::{NodeId, ShardStatus};
use apolo_consensus::state::{Drain, Shard, State};

/// How long another node may take to stop its shards. Handlers may run for 8 s, and then there are commits.
const OTHERS_WITHIN: Duration = Duration::from_secs(10);

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Waits until no connected node is stopping its shards any more, or the quorum is gone anyway.
pub(super) async fn wait_for_others(ClusterMember { raft, transport, .. }: &ClusterMember) {
    let is_needed = || {
        let peers = transport.connected();
        let states = raft.states();
        raft.reaches_quorum()
            && peers.iter().any(|peer| is_stopping_shards(&states.borrow(), peer.node))
    };
    let stopped = async {
        while is_needed() {
            sleep(LOOK_EVERY).await;
        }
    };
    if timeout(OTHERS_WITHIN, stopped).await.is_err() {
        warn!("other nodes that stop have not committed their last checkpoints in time");
    }
}

/// Whether a node stops, and has a shard whose last report is missing.
fn is_stopping_shards(state: &State, node: NodeId) -> bool {
    let runs = |shard: &Shard| {
        let health = shard.health();
        health.last_check.is_some() && health.status != ShardStatus::Disconnected
    };
    state.nodes().get(&node).is_some_and(|node| matches!(node.drain, Drain::Stopping { .. }))
        && state.shards().values().any(|shard| shard.is_owned_by(node) && runs(shard))
}
