//! Simulates many nodes that decide for themselves, in any order and with lost messages.

use proptest::prelude::*;
use uuid::Uuid;

use super::{
    tests::{at, empty, lost, member, promised},
    *,
};

/// One simulated node.
#[derive(Debug)]
struct Node {
    lists: BTreeSet<u64>,
    standing: FormationStanding,
    known: BTreeMap<SocketAddr, HeardPeer>,
    silent: BTreeSet<SocketAddr>,
    callers: BTreeMap<NodeId, String>,
    /// Where others have found it.
    own_addresses: BTreeSet<SocketAddr>,
    looked: bool,
    kept: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct World {
    expect: usize,
    nodes: BTreeMap<u64, Node>,
    formed: Vec<Promise>,
    minted: u128,
    /// Whether no packet reaches its sender's own address, and nodes that do not exist are off instead of unlisted.
    is_behind_routers: bool,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A node asks all nodes on its list. In `deaf`, each bit is a node that does not get the question; in `mute`, one
    /// whose answer is lost.
    Look {
        node: u64,
        deaf: u8,
        mute: u8,
    },
    Ask {
        founder: u64,
        member: u64,
    },
    Restart {
        node: u64,
    },
}

impl World {
    fn view<T>(&self, node: u64, judge: impl FnOnce(&FormationStanding, &PeersView<'_>) -> T) -> T {
        let of = &self.nodes[&node];
        let name = format!("n{node}");
        let view = PeersView {
            me: NodeId(node),
            name: &name,
            expect: self.expect,
            heard: &of.known,
            silent: &of.silent,
            unresolved: &[],
            callers: &of.callers,
        };
        judge(&of.standing, &view)
    }

    fn answer(&self, node: u64) -> PeerAnswer {
        let seen: Vec<_> = self.view(node, |_, view| sees(view)).iter().map(|n| n.0).collect();
        match &self.nodes[&node].standing {
            FormationStanding::Empty => empty(node, self.expect as u64, &seen),
            FormationStanding::Promised(promise) if self.formed.contains(promise) => {
                member(node, promise.cluster)
            }
            FormationStanding::Promised(p) => promised(node, p.cluster, p.founder.0, &seen),
            FormationStanding::Lost(cluster) => lost(node, *cluster),
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Look { node, deaf, mute } if self.nodes.contains_key(&node) => {
                self.look(node, deaf, mute);
            }
            Step::Ask { founder, member } if self.nodes.contains_key(&founder) => {
                self.ask(founder, member);
            }
            Step::Restart { node } => {
                if let Some(node) = self.nodes.get_mut(&node) {
                    node.known.clear();
                    node.silent.clear();
                    node.callers.clear();
                    node.own_addresses.clear();
                    node.kept.clear();
                    node.looked = false;
                }
            }
            Step::Look { .. } | Step::Ask { .. } => {}
        }
    }

    fn look(&mut self, node: u64, deaf: u8, mute: u8) {
        let mut known = BTreeMap::new();
        let mut silent = BTreeSet::new();
        let report = answered_at(&self.nodes[&node].known);
        for other in self.nodes[&node].lists.clone() {
            let bit = 1 << (other % 8);
            if other == node || !self.nodes.contains_key(&other) {
                if self.is_behind_routers && !self.nodes[&node].own_addresses.contains(&at(other)) {
                    silent.insert(at(other));
                }
                continue;
            }
            if deaf & bit == 0 {
                let own = own_addresses(NodeId(other), &report);
                let other = self.nodes.get_mut(&other).unwrap();
                other.own_addresses.extend(own);
                other.callers.insert(NodeId(node), format!("n{node}"));
            }
            if (deaf | mute) & bit == 0 {
                known.insert(at(other), HeardPeer::Answer(self.answer(other)));
            } else {
                silent.insert(at(other));
            }
        }
        let looker = self.nodes.get_mut(&node).unwrap();
        looker.known = known;
        looker.silent = silent;
        looker.looked = true;
        match self.view(node, decide) {
            Decision::Found { members } => {
                self.minted += 1;
                let cluster = ClusterId(Uuid::from_u128(self.minted));
                let promise = Promise { cluster, founder: NodeId(node), members };
                let looker = self.nodes.get_mut(&node).unwrap();
                looker.standing = FormationStanding::Promised(promise);
            }
            Decision::Join { cluster, .. } => {
                self.nodes.get_mut(&node).unwrap().standing =
                    FormationStanding::Lost(Some(cluster));
            }
            Decision::Collect(_) | Decision::Follow(_) | Decision::Wait(_) => {}
        }
    }

    fn ask(&mut self, founder: u64, member: u64) {
        let FormationStanding::Promised(promise) = self.nodes[&founder].standing.clone() else {
            return;
        };
        let asked = promise.members.contains_key(&NodeId(member));
        if promise.founder != NodeId(founder) || !asked {
            return;
        }
        if member != founder {
            let sure = self.nodes[&member].looked
                || matches!(self.nodes[&member].standing, FormationStanding::Promised(_));
            let verdict = self
                .view(member, |standing, view| consider(standing, view, NodeId(founder), &promise));
            if !sure || verdict != PromiseVerdict::Keep {
                return;
            }
            self.nodes.get_mut(&member).unwrap().standing =
                FormationStanding::Promised(promise.clone());
        }
        let kept = &mut self.nodes.get_mut(&founder).unwrap().kept;
        kept.insert(NodeId(member));
        let all = promise.members.keys().all(|member| kept.contains(member));
        if all && !self.formed.contains(&promise) {
            self.formed.push(promise);
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let bits = || prop_oneof![6 => Just(0_u8), 1 => any::<u8>()];
    prop_oneof![
        6 => (1..7_u64, bits(), bits())
            .prop_map(|(node, deaf, mute)| Step::Look { node, deaf, mute }),
        6 => (1..7_u64, 1..7_u64).prop_map(|(founder, member)| Step::Ask { founder, member }),
        1 => (1..7_u64).prop_map(|node| Step::Restart { node }),
    ]
}

fn world(expect: usize, lists: &[BTreeSet<u64>]) -> World {
    let nodes = (1..).zip(lists).map(|(node, lists)| {
        let lists = lists.clone();
        let standing = FormationStanding::Empty;
        let looked = false;
        let known = BTreeMap::new();
        let silent = BTreeSet::new();
        let callers = BTreeMap::new();
        let kept = BTreeSet::new();
        (
            node,
            Node {
                lists,
                standing,
                known,
                silent,
                callers,
                own_addresses: BTreeSet::new(),
                looked,
                kept,
            },
        )
    });
    World { expect, nodes: nodes.collect(), ..World::default() }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn in_any_world_no_two_clusters_share_or_know_a_node(
        expect in 1..5_usize,
        lists in prop::collection::vec(prop::collection::btree_set(1..7_u64, 0..7), 1..7),
        steps in prop::collection::vec(step(), 0..200),
    ) {
        let mut world = world(expect, &lists);
        steps.into_iter().for_each(|step| world.step(step));

        let mut members = BTreeSet::new();
        for promise in &world.formed {
            prop_assert_eq!(promise.members.len(), expect);
            for member in promise.members.keys() {
                prop_assert!(members.insert(*member), "{:?} twice", member);
                for listed in &world.nodes[&member.0].lists {
                    let exists = world.nodes.contains_key(listed);
                    let inside = promise.members.contains_key(&NodeId(*listed));
                    prop_assert!(inside || !exists, "{member:?} knows {listed}");
                }
            }
        }
    }

    #[test]
    fn behind_routers_a_member_that_is_off_is_never_taken_for_an_own_address(
        lists_itself in any::<bool>(),
        steps in prop::collection::vec(step(), 0..200),
    ) {
        // Without their own addresses, the nodes have exactly one silent address each, as with them and without node 4.
        let list = |node| (1..=4).filter(|other| lists_itself || *other != node).collect();
        let mut world = world(3, &[1, 2, 3].map(list));
        world.is_behind_routers = true;

        steps.into_iter().for_each(|step| world.step(step));

        prop_assert_eq!(world.minted, 0);
    }

    #[test]
    fn where_all_name_all_exactly_the_expected_form_one(
        count in 1..6_u64,
        is_behind_routers in any::<bool>(),
        expect in 1..6_usize,
        steps in prop::collection::vec(step(), 0..150),
    ) {
        let lists = vec![(1..=count).collect(); usize::try_from(count).unwrap()];
        let mut world = world(expect, &lists);
        world.is_behind_routers = is_behind_routers && count > 1;
        steps.into_iter().for_each(|step| world.step(step));
        let fits = usize::try_from(count) == Ok(expect);
        prop_assert!(world.formed.len() <= usize::from(fits));

        // Once all nodes can reach each other again, they form the cluster.
        for _ in 0..6 {
            (1..=count).for_each(|node| world.step(Step::Look { node, deaf: 0, mute: 0 }));
            for (founder, member) in (1..=count).flat_map(|f| (1..=count).map(move |m| (f, m))) {
                world.step(Step::Ask { founder, member });
            }
        }
        prop_assert_eq!(world.formed.len(), usize::from(fits));
    }
}
