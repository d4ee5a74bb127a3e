//! Tests of nodes that lack a required consumer group.

use super::*;

fn present() -> NodeGroups {
    NodeGroups { present: BTreeSet::from(["bot".to_owned()]), ..NodeGroups::default() }
}

fn absent(span: Duration) -> NodeGroups {
    NodeGroups { absent: BTreeMap::from([("bot".to_owned(), span)]), ..NodeGroups::default() }
}

/// Observations with these groups for node 1, node 2, and so on.
fn seen<const N: usize>(groups: [NodeGroups; N]) -> LeaderObservations {
    LeaderObservations { groups: (1..).map(NodeId).zip(groups).collect(), ..calm() }
}

fn running(nodes: u64, shards: u32) -> World {
    let mut world = World::spread(nodes, shards);
    world.ready(|_| 10);
    world
}

#[test]
fn a_node_without_its_group_hands_off_its_shards_and_gets_them_back_with_the_group() {
    let mut world = running(3, 12);
    let early = absent(ABSENT_MAX.saturating_sub(Duration::from_millis(1)));
    assert_eq!(handoffs(&world.state, &seen([present(), early, present()])), []);

    world.hand_off(&handoffs(&world.state, &seen([present(), absent(ABSENT_MAX), present()])));

    assert_eq!([1, 2, 3].map(|node| world.owned(node)), [6, 0, 6]);
    for span in [Duration::ZERO, ABSENT_MAX] {
        assert_eq!(handoffs(&world.state, &seen([present(), absent(span), present()])), []);
    }
    world.hand_off(&handoffs(&world.state, &seen([present(), present(), present()])));
    assert_eq!([1, 2, 3].map(|node| world.owned(node)), [4, 4, 4]);
}

#[test]
fn nothing_moves_to_a_node_that_is_not_known_to_have_the_group() {
    let world = running(4, 12);

    // Node 3 does not require the group, and node 4 has not answered.
    let seen = seen([absent(ABSENT_MAX), absent(Duration::ZERO), NodeGroups::default()]);

    assert_eq!(handoffs(&world.state, &seen), []);
}

#[test]
fn a_cluster_without_any_consumer_is_balanced_as_ever() {
    let mut world = running(1, 4);
    world.start(2);

    world.hand_off(&handoffs(&world.state, &seen([absent(ABSENT_MAX), absent(ABSENT_MAX)])));

    assert_eq!([1, 2].map(|node| world.owned(node)), [2, 2]);
}

#[test]
fn a_drain_prefers_nodes_with_the_group_and_ends_without_them() {
    let mut world = running(3, 12);
    world.drain(1);

    let preferred = handoffs(&world.state, &seen([present(), absent(Duration::ZERO), present()]));
    let lacking = absent(ABSENT_MAX);
    let any = handoffs(&world.state, &seen([present(), lacking.clone(), lacking]));

    assert_eq!(by_target(&preferred), BTreeMap::from([(NodeId(3), 4)]));
    assert_eq!(by_target(&any), BTreeMap::from([(NodeId(2), 2), (NodeId(3), 2)]));
}
