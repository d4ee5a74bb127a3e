//! The soft target for the number of shards on a node. It limits nothing, but shows which nodes exceed it.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use apolo_base::log::{info, warn};
use apolo_base::model::NodeId;
use apolo_consensus::placement::over_target;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::State;
use apolo_ports::api::{ExcessShards, ShardTarget};

/// The target, and the nodes that exceed it.
pub(in crate::app::node) fn target(state: &State, soft_target: u32) -> ShardTarget {
    let over = over_target(state, soft_target).into_iter().map(|(id, shards)| {
        let node = state.nodes().get(&id).map_or_else(|| id.to_string(), |node| node.name.clone());
        ExcessShards { node, shards }
    });
    ShardTarget { shards_per_node: soft_target, over: over.collect() }
}

/// Logs when this node exceeds its target and when it no longer does. Also publishes by how much.
pub(in crate::app::node) async fn watch(
    raft: RaftHandle,
    me: NodeId,
    soft_target: Option<u32>,
    stop: CancellationToken,
) {
    let Some(soft_target) = soft_target else { return };
    let mut states = raft.cluster_states();
    let watched = async {
        let mut told = CommittedTarget::default();
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            told.observe_shards(&state, me, soft_target);
            if states.changed().await.is_err() {
                return;
            }
        }
    };
    stop.run_until_cancelled(watched).await;
}

/// The last logged state.
#[derive(Debug, Default)]
struct CommittedTarget {
    over: bool,
}

impl CommittedTarget {
    /// Updates the state. Returns whether something was logged.
    fn observe_shards(&mut self, state: &State, me: NodeId, soft_target: u32) -> bool {
        let over = over_target(state, soft_target);
        let shards = over.into_iter().find(|(node, _)| *node == me).map(|(_, shards)| shards);
        let excess = shards.map_or(0.0, |shards| shards as f64 - f64::from(soft_target));
        metrics::gauge!("apolo_shards_over_target").set(excess);
        let over = shards.is_some();
        if std::mem::replace(&mut self.over, over) == over {
            return false;
        }
        match shards {
            Some(shards) => warn!(
                shards,
                soft_target,
                "this node runs more shards than SHARDS_PER_POD, because every shard must run; start more nodes"
            ),
            None => info!(soft_target, "this node is within SHARDS_PER_POD again"),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{ApplicationId, BootEpoch, ClusterId, LogIndex, ShardTotal};
    use apolo_consensus::state::{ClusterConfig, Command, ShardMove};

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    /// Two nodes, of which this one owns the first `mine` of the four shards.
    fn state(mine: u32) -> State {
        let mut state = State::default();
        let total = ShardTotal::new(4).unwrap();
        let cluster_config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
        let start = |node, name: &str| Command::StartNode {
            node,
            name: name.to_owned(),
            boot: BootEpoch(1),
        };
        let to = |shard| if shard < mine { ME } else { OTHER };
        let moves = total.shards().map(|shard| ShardMove { shard, from: None, to: to(shard.0) });
        let commands = [
            Command::Form { cluster: ClusterId(Uuid::from_u128(1)) },
            start(ME, "node-1"),
            start(OTHER, "node-2"),
            Command::FixClusterConfig(cluster_config),
            Command::Assign(moves.collect()),
        ];
        for (index, command) in (1..).zip(commands) {
            state.apply(LogIndex(index), command);
        }
        state
    }

    #[test]
    fn a_node_with_more_shards_than_the_target_is_named() {
        let over = vec![ExcessShards { node: "node-1".to_owned(), shards: 3 }];

        assert_eq!(target(&state(3), 2), ShardTarget { shards_per_node: 2, over });
        assert_eq!(target(&state(2), 2).over, []);
    }

    #[test]
    fn the_log_says_it_once_when_it_begins_and_once_when_it_ends() {
        let mut told = CommittedTarget::default();
        let looks = [2, 3, 4, 3, 1, 2].map(|mine| told.observe_shards(&state(mine), ME, 2));

        assert_eq!(looks, [false, true, false, false, true, false]);
    }
}
