//! Delays the first shards of a new cluster until all of its nodes have started, or have had enough time.

use std::time::Duration;

use apolo_base::log::{info, warn};
use apolo_base::model::NodeId;
use apolo_consensus::lease::Moment;
use apolo_consensus::placement;
use apolo_consensus::state::State;

/// How long the first shards wait for nodes that have not started yet. The nodes have just agreed to form the cluster,
/// so they start within seconds of each other, even on a slow machine.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The delay of a new cluster's first shards, in one term.
#[derive(Debug, Default)]
pub(super) struct FirstShards {
    /// When the first shards could have been assigned for the first time.
    since: Option<Moment>,
    /// Whether the log already says that some nodes have not started in time.
    gave_up: bool,
}

impl FirstShards {
    /// Whether shards without an owner should wait. This happens only in a new cluster.
    pub(super) fn wait(
        &mut self,
        now: Moment,
        state: &State,
        members: impl IntoIterator<Item = NodeId>,
    ) -> bool {
        let missing = placement::missing_at_first(state, members);
        if missing.is_empty() {
            return false;
        }
        let begins = self.since.is_none();
        let waits = now.since(*self.since.get_or_insert(now)) < WAIT_MAX;
        let ids: Vec<_> = missing.iter().map(ToString::to_string).collect();
        let started = state.nodes().len();
        let missing = ids.join(", ");
        if waits && begins {
            info!(started, missing, "the first shards are assigned once every node has started");
        } else if !waits && !self.gave_up {
            self.gave_up = true;
            warn!(
                started,
                missing,
                "some nodes have not started in time; assigning the first shards to the others"
            );
        }
        waits
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{ApplicationId, BootEpoch, ClusterId, LogIndex, ShardTotal};
    use apolo_consensus::state::{ClusterConfig, Command};

    /// A cluster of three nodes, of which the first `started` have started, with four shards that have no owner.
    fn new_cluster(started: u64) -> State {
        let start = |id: u64| Command::StartNode {
            node: NodeId(id),
            name: format!("node-{id}"),
            boot: BootEpoch(1),
        };
        let total = ShardTotal::new(4).unwrap();
        let cluster_config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
        let form = Command::Form { cluster: ClusterId(Uuid::from_u128(1)) };
        let commands = [form].into_iter().chain((1..=started).map(start));
        let mut state = State::default();
        for (index, command) in
            (1..).zip(commands.chain([Command::FixClusterConfig(cluster_config)]))
        {
            state.apply(LogIndex(index), command);
        }
        state
    }

    fn waits(first: &mut FirstShards, after: Duration, state: &State) -> bool {
        first.wait(Moment::NEVER + Duration::from_secs(9) + after, state, (1..=3).map(NodeId))
    }

    #[test]
    fn the_first_shards_wait_for_all_nodes_but_not_for_ever() {
        let mut first = FirstShards::default();

        assert!(waits(&mut first, Duration::ZERO, &new_cluster(1)));
        assert!(waits(&mut first, WAIT_MAX - Duration::from_millis(1), &new_cluster(2)));
        assert!(!waits(&mut first, WAIT_MAX, &new_cluster(2)), "one node never starts");
    }

    #[test]
    fn once_all_nodes_have_started_nothing_waits() {
        assert!(!waits(&mut FirstShards::default(), Duration::ZERO, &new_cluster(3)));
    }
}
