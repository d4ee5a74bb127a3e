//! Decides which shards to start and stop, from the replicated state. Pure.

use std::collections::{BTreeMap, BTreeSet};

use apolo_base::model::{Epoch, NodeId, ShardId};
use apolo_consensus::state::State;

/// A step towards running exactly the shards that this node owns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ShardAction {
    /// Run a shard under this epoch.
    Start(ShardId, Epoch),
    /// Stop a shard that belongs to another node, is to be handed off, or no longer exists.
    Stop(ShardId),
    /// Release a shard that is to be handed off and does not run here.
    Release(ShardId, Epoch),
}

/// This node's running and stopping shards, as the input of a decision.
#[derive(Debug, Default)]
pub(crate) struct CurrentShards {
    /// The running shards, with their epochs.
    pub(crate) running: BTreeMap<ShardId, Epoch>,
    /// Stopped shards whose release is not committed yet, with the epochs that they ran under.
    pub(crate) releasing: BTreeMap<ShardId, Epoch>,
    /// Shards that got a fatal close code. They would get it again.
    pub(crate) resting: BTreeSet<ShardId>,
    /// Running shards whose total number of shards or intents have changed since they started.
    pub(crate) outdated: BTreeSet<ShardId>,
    /// Whether the node holds a valid lease.
    pub(crate) may_run: bool,
}

/// Returns the actions that bring the running shards in line with the state.
///
/// A shard whose epoch, total or intents have changed is stopped first. A later decision starts it again, once it has
/// ended. Without a valid lease, no shard is started; running ones are paused by their fences.
pub(crate) fn decide(state: &State, me: NodeId, doing: &CurrentShards) -> Vec<ShardAction> {
    let CurrentShards { running, releasing, resting, outdated, may_run } = doing;
    let owned: BTreeMap<ShardId, (Epoch, bool)> = state
        .all_owned_by(me)
        .filter_map(|(id, shard)| Some((id, (shard.epoch()?, shard.handoff().is_some()))))
        .collect();
    let stays =
        |shard, epoch| owned.get(shard) == Some(&(epoch, false)) && !outdated.contains(shard);
    let stops = running.iter().filter(|(shard, epoch)| !stays(shard, **epoch));
    let stops = stops.map(|(shard, _)| ShardAction::Stop(*shard));
    let idle = owned.iter().filter(|(shard, (epoch, _))| {
        !running.contains_key(shard) && releasing.get(shard) != Some(epoch)
    });
    let begins = idle.filter_map(|(shard, (epoch, handed))| match handed {
        true => Some(ShardAction::Release(*shard, *epoch)),
        false if *may_run && !resting.contains(shard) => Some(ShardAction::Start(*shard, *epoch)),
        false => None,
    });
    stops.chain(begins).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{ApplicationId, BootEpoch, ClusterId, LogIndex, ShardTotal};
    use apolo_consensus::placement;
    use apolo_consensus::state::{ClusterConfig, Command, ShardMove};

    const ME: NodeId = NodeId(1);

    pub(in crate::agent) fn state() -> (State, Epoch) {
        let total = ShardTotal::new(3).unwrap();
        let mut state = State::default();
        let boot = BootEpoch(1);
        let cluster_config = ClusterConfig { application: ApplicationId(1), total, intents: 0 };
        state.apply(LogIndex(1), Command::Form { cluster: ClusterId(Uuid::from_u128(1)) });
        state.apply(LogIndex(2), Command::StartNode { node: ME, name: "a".into(), boot });
        state.apply(LogIndex(3), Command::FixClusterConfig(cluster_config));
        let moves = placement::assign(&state);
        state.apply(LogIndex(4), Command::Assign(moves));
        (state, Epoch { generation: 1, index: LogIndex(4) })
    }

    fn doing(running: impl IntoIterator<Item = (u32, Epoch)>) -> CurrentShards {
        let running = running.into_iter().map(|(shard, epoch)| (ShardId(shard), epoch)).collect();
        CurrentShards { running, may_run: true, ..CurrentShards::default() }
    }

    #[test]
    fn every_owned_shard_is_started_once() {
        let (state, epoch) = state();

        let actions = decide(&state, ME, &doing([(1, epoch)]));

        let starts = [0, 2].map(|shard| ShardAction::Start(ShardId(shard), epoch));
        assert_eq!(actions, starts);
    }

    #[test]
    fn a_shard_of_another_epoch_is_stopped_before_it_is_started() {
        let (state, epoch) = state();
        let old = Epoch { generation: 1, index: LogIndex(2) };

        let actions = decide(&state, ME, &doing([(0, old), (1, epoch), (2, epoch)]));

        assert_eq!(actions, [ShardAction::Stop(ShardId(0))]);
    }

    #[test]
    fn a_shard_with_another_total_or_other_intents_is_stopped_before_it_is_started() {
        let (state, epoch) = state();
        let outdated = BTreeSet::from([ShardId(1)]);

        let actions = decide(
            &state,
            ME,
            &CurrentShards { outdated, ..doing([(0, epoch), (1, epoch), (2, epoch)]) },
        );

        assert_eq!(actions, [ShardAction::Stop(ShardId(1))]);
    }

    #[test]
    fn a_node_that_owns_nothing_stops_everything() {
        let (state, epoch) = state();

        assert_eq!(
            decide(&state, NodeId(9), &doing([(2, epoch)])),
            [ShardAction::Stop(ShardId(2))]
        );
    }

    #[test]
    fn a_resting_shard_is_not_started() {
        let (state, epoch) = state();
        let resting = BTreeSet::from([ShardId(1)]);

        let actions = decide(&state, ME, &CurrentShards { resting, ..doing([(0, epoch)]) });

        assert_eq!(actions, [ShardAction::Start(ShardId(2), epoch)]);
    }

    #[test]
    fn no_shard_is_started_without_a_lease() {
        let (state, epoch) = state();

        assert_eq!(
            decide(&state, ME, &CurrentShards { may_run: false, ..doing([(0, epoch)]) }),
            []
        );
    }

    #[test]
    fn a_shard_that_is_handed_off_is_stopped_and_then_released_once() {
        let (mut state, epoch) = state();
        let other = NodeId(2);
        let name = String::from("b");
        state.apply(LogIndex(5), Command::StartNode { node: other, name, boot: BootEpoch(1) });
        let step = ShardMove { shard: ShardId(0), from: Some(epoch), to: other };
        state.apply(LogIndex(6), Command::HandOff(vec![step]));

        let all = [(0, epoch), (1, epoch), (2, epoch)];
        assert_eq!(decide(&state, ME, &doing(all)), [ShardAction::Stop(ShardId(0))]);
        let rest = [(1, epoch), (2, epoch)];
        assert_eq!(decide(&state, ME, &doing(rest)), [ShardAction::Release(ShardId(0), epoch)]);
        let releasing = BTreeMap::from([(ShardId(0), epoch)]);
        assert_eq!(decide(&state, ME, &CurrentShards { releasing, ..doing(rest) }), []);
    }
}
