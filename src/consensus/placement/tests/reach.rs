//! Tests of nodes that do not reach Discord's gateway.

use super::*;

fn seen(lost: &[u64], confirmed: &[u64]) -> LeaderObservations {
    let [lost, confirmed] =
        [lost, confirmed].map(|nodes| nodes.iter().copied().map(NodeId).collect());
    LeaderObservations {
        reach: GatewayReach { lost, confirmed, ..GatewayReach::default() },
        ..calm()
    }
}

fn running() -> World {
    let mut world = World::spread(3, 12);
    world.ready(|_| 10);
    world
}

#[test]
fn a_node_without_discord_hands_off_its_shards_and_gets_none_back() {
    let mut world = running();
    let seen = seen(&[2], &[1, 3]);

    world.hand_off(&handoffs(&world.state, &seen));

    assert_eq!([1, 2, 3].map(|node| world.owned(node)), [6, 0, 6]);
    assert_eq!(handoffs(&world.state, &seen), []);
}

#[test]
fn nothing_moves_unless_another_node_is_known_to_reach_discord() {
    for lost in [&[1, 2, 3][..], &[2]] {
        assert_eq!(handoffs(&running().state, &seen(lost, &[])), []);
    }
}

#[test]
fn shards_do_not_swing_between_a_node_without_discord_and_nodes_without_the_bot() {
    let has = NodeGroups { present: ["bot".to_owned()].into(), ..NodeGroups::default() };
    let lacks =
        NodeGroups { absent: [("bot".to_owned(), ABSENT_MAX)].into(), ..NodeGroups::default() };
    let groups = (1..).map(NodeId).zip([lacks.clone(), has, lacks]).collect();

    assert_eq!(
        handoffs(&running().state, &LeaderObservations { groups, ..seen(&[2], &[1, 3]) }),
        []
    );
}
