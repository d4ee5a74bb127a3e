//! Lasting troubles, and what the bot must get while one lasts. A run with a trouble has no other fault.

use std::time::Duration;

use rand::seq::IteratorRandom as _;

use super::cluster::{Cluster, Effect};
use super::discord::{Outage, SESSION_LIFE};
use super::plan::millis;
use super::world::World;

/// Discord gives a command three seconds, and its answer needs some of them.
const IN_TIME: Duration = Duration::from_millis(2_500);

/// How long an event may wait if shards or the leadership have to move.
const MOVE_WITHIN: Duration = Duration::from_secs(6);

/// How long an event may wait if its node has to notice first that it cannot reach Discord.
const DETOUR_WITHIN: Duration = Duration::from_secs(20);

/// How long the bot may take for the events that had to wait for the end of a trouble.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);

/// The slowest sync with which the move after a leader's death has to be in time.
const ELECTION_SYNC: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Trouble {
    StalledFollower,
    StalledLeader,
    StalledDisks,
    SlowSyncs,
    SlowElection,
    SlowLinks,
    LossyLinks,
    BrokenLink,
    RefusedNode,
    DroppedPackets,
    RefusedCluster,
    NoQuorum,
}

/// What must hold during a trouble.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// An event that waits longer is late.
    pub(crate) wait_max: Duration,
    pub(crate) late_percent_max: usize,
    /// Whether the wait counts only from the end of the trouble.
    pub(crate) holds_events: bool,
    /// A shard's new owner may identify to get the guilds.
    pub(crate) may_identify: bool,
}

impl Trouble {
    pub(crate) const ALL: [(&str, Self); 12] = [
        ("stalled-follower", Self::StalledFollower),
        ("stalled-leader", Self::StalledLeader),
        ("stalled-disks", Self::StalledDisks),
        ("slow-syncs", Self::SlowSyncs),
        ("slow-election", Self::SlowElection),
        ("slow-links", Self::SlowLinks),
        ("lossy-links", Self::LossyLinks),
        ("broken-link", Self::BrokenLink),
        ("refused-node", Self::RefusedNode),
        ("dropped-packets", Self::DroppedPackets),
        ("refused-cluster", Self::RefusedCluster),
        ("no-quorum", Self::NoQuorum),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, trouble)| *trouble == self).expect("all are listed").0
    }

    pub(crate) const fn needs_peers(self) -> bool {
        !matches!(self, Self::StalledDisks | Self::SlowSyncs | Self::RefusedCluster)
    }

    pub(crate) fn span(self) -> Duration {
        match self {
            Self::RefusedCluster => Duration::from_secs(60),
            Self::NoQuorum => SESSION_LIFE + Duration::from_secs(10),
            _ => Duration::from_secs(30),
        }
    }

    pub(crate) const fn limits(self) -> Limits {
        let strict = Limits {
            wait_max: IN_TIME,
            late_percent_max: 0,
            holds_events: false,
            may_identify: false,
        };
        match self {
            Self::StalledFollower
            | Self::StalledDisks
            | Self::SlowSyncs
            | Self::SlowLinks
            | Self::LossyLinks => Limits { late_percent_max: 1, ..strict },
            Self::StalledLeader | Self::SlowElection | Self::BrokenLink => {
                Limits { wait_max: MOVE_WITHIN, may_identify: true, ..strict }
            }
            Self::RefusedNode | Self::DroppedPackets => {
                Limits { wait_max: DETOUR_WITHIN, may_identify: true, ..strict }
            }
            Self::RefusedCluster | Self::NoQuorum => {
                Limits { wait_max: CATCH_UP_WITHIN, holds_events: true, ..strict }
            }
        }
    }

    /// What is already wrong while the cluster forms.
    pub(crate) fn at_start(self) -> Option<Effect> {
        (self == Self::SlowSyncs && rand::random()).then(slow_syncs)
    }

    /// Does what happens at once, and returns what lasts.
    pub(crate) fn strike(self, world: &World, cluster: &mut Cluster) -> Vec<Effect> {
        let all = 0..world.plan.nodes;
        let leads =
            |machine: &usize| world.node(*machine).is_some_and(|node| node.probe.raft.is_leader());
        let leader = all.clone().find(leads).unwrap_or_default();
        let any = rand::random_range(all.clone());
        match self {
            Self::StalledFollower => vec![Effect::StalledDisk(other_machine(world, leader))],
            Self::StalledLeader => vec![Effect::StalledDisk(leader)],
            Self::StalledDisks => all.map(Effect::StalledDisk).collect(),
            Self::SlowSyncs => vec![slow_syncs()],
            Self::SlowElection => {
                cluster.machines[leader].kill();
                vec![Effect::SlowSyncs(ELECTION_SYNC), Effect::Down(leader)]
            }
            Self::SlowLinks => vec![slow_links()],
            Self::LossyLinks => vec![lossy_links()],
            Self::BrokenLink => broken_link(world, any),
            Self::RefusedNode => vec![Effect::NoDiscord(any, Outage::Refused)],
            Self::DroppedPackets => vec![Effect::NoDiscord(any, Outage::Dropped)],
            Self::RefusedCluster => {
                all.map(|machine| Effect::NoDiscord(machine, Outage::Refused)).collect()
            }
            Self::NoQuorum => no_links(world),
        }
    }
}

pub(crate) fn slow_syncs() -> Effect {
    Effect::SlowSyncs(millis(100, 500))
}

pub(crate) fn slow_links() -> Effect {
    Effect::Links { round_trip: millis(80, 200), loss_percent: 0 }
}

pub(crate) fn lossy_links() -> Effect {
    Effect::Links { round_trip: millis(1, 200), loss_percent: 10 }
}

/// Takes down the link from a machine to one other.
pub(crate) fn broken_link(world: &World, machine: usize) -> Vec<Effect> {
    let other = other_machine(world, machine);
    vec![Effect::Blocked(machine, other), Effect::Blocked(other, machine)]
}

pub(crate) fn no_links(world: &World) -> Vec<Effect> {
    let pairs = (0..world.plan.nodes).flat_map(|one| (0..one).map(move |other| (one, other)));
    pairs
        .flat_map(|(one, other)| [Effect::Blocked(one, other), Effect::Blocked(other, one)])
        .collect()
}

fn other_machine(world: &World, machine: usize) -> usize {
    let others = (0..world.plan.nodes).filter(|other| *other != machine);
    others.choose(&mut rand::rng()).expect("the plan has peers")
}
