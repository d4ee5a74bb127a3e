//! The machines and their network.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use apolo::{
    UnixMillis,
    transport::{CertificateAuthority, NetworkConditions, SimulatedNetwork},
};

use super::discord::Outage;
use super::machine::{Machine, address};
use super::world::World;

/// How often threads may wake each other at one moment. After that, they go on in the next step.
const ROUNDS_MAX: usize = 8;

/// A bad network between all machines.
const SLOW_NETWORK: NetworkConditions = NetworkConditions {
    delay: Duration::from_millis(10),
    jitter: Duration::from_millis(80),
    loss: 0.05,
};

/// What a fault does for as long as it lasts. The numbers are machines.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Effect {
    /// Its node is not started again.
    Down(usize),
    Frozen(usize),
    StalledCore(usize),
    StalledBot(usize),
    SlowDisk(usize),
    StalledDisk(usize),
    /// Each sync of each disk takes this long.
    SlowSyncs(Duration),
    NoDiscord(usize, Outage),
    Drained(usize),
    /// Nothing gets from the first machine to the second.
    Blocked(usize, usize),
    SlowNetwork,
    /// The state of all links between the machines.
    Links {
        round_trip: Duration,
        loss_percent: u8,
    },
}

#[derive(Debug)]
pub(crate) struct Cluster {
    world: &'static World,
    pub(crate) machines: Vec<Machine>,
    pub(crate) effects: BTreeSet<Effect>,
    pub(crate) network: SimulatedNetwork,
}

impl Cluster {
    pub(crate) fn new(world: &'static World, folder: &Path) -> Self {
        CertificateAuthority::create(&folder.join("ca"), UnixMillis::now())
            .expect("the run's folder can be written");
        let network = {
            let _entered = world.outside.handle().enter();
            SimulatedNetwork::new(rand::random())
        };
        let machine = |number| Machine::new(world, network.clone(), number, folder);
        let machines = (0..world.plan.nodes).map(machine).collect();
        Self { world, machines, effects: BTreeSet::new(), network }
    }

    /// Lets everything run that can at this moment, and starts the nodes that should run.
    pub(crate) fn run(&mut self) {
        let first = rand::random_range(0..self.machines.len());
        self.world.outside.run();
        for round in 0..ROUNDS_MAX {
            let (late, early) = self.machines.split_at(first);
            let ran = early.iter().chain(late).filter(|machine| machine.run(round > 0)).count();
            if self.world.outside.is_woken() {
                self.world.outside.run();
            } else if ran == 0 {
                break;
            }
        }
        for machine in &mut self.machines {
            machine.reap();
            if machine.process.is_none() && !self.effects.contains(&Effect::Down(machine.number)) {
                machine.start();
            }
        }
    }

    /// Replaces the effects of all faults.
    pub(crate) fn impair(&mut self, effects: BTreeSet<Effect>) {
        for machine in &mut self.machines {
            let has = |effect: fn(usize) -> Effect| effects.contains(&effect(machine.number));
            let is_frozen = has(Effect::Frozen);
            let is_slow = has(Effect::SlowDisk);
            let is_stalled = has(Effect::StalledDisk);
            let stalled = (has(Effect::StalledCore), has(Effect::StalledBot));
            (machine.is_core_stalled, machine.is_bot_stalled) = stalled;
            machine.is_frozen = is_frozen;
            let mut disk = machine.disk.lock();
            (disk.is_slow, disk.is_stalled, disk.sync) = (is_slow, is_stalled, None);
        }
        let is_slow = effects.contains(&Effect::SlowNetwork);
        let conditions = if is_slow { SLOW_NETWORK } else { NetworkConditions::default() };
        self.network.set_conditions_everywhere(conditions);
        self.network.heal_all();
        let mut outages = BTreeMap::new();
        for effect in &effects {
            match *effect {
                Effect::Blocked(from, to) => self.network.block(address(from), address(to)),
                // QUIC runs on the core's threads, so without them no packet is sent or acknowledged.
                Effect::Frozen(silent) | Effect::StalledCore(silent) => {
                    for other in (0..self.machines.len()).filter(|other| *other != silent) {
                        self.network.partition(address(silent), address(other));
                    }
                }
                Effect::SlowSyncs(sync) => {
                    self.machines.iter().for_each(|machine| machine.disk.lock().sync = Some(sync));
                }
                Effect::NoDiscord(machine, outage) => {
                    outages.insert(machine, outage);
                }
                Effect::Links { round_trip, loss_percent } => {
                    let way = round_trip / 2;
                    let loss = f64::from(loss_percent) / 100.0;
                    let delay = way * 9 / 10;
                    let jitter = way / 10;
                    self.network.set_conditions_everywhere(NetworkConditions {
                        delay,
                        jitter,
                        loss,
                    });
                }
                _ => {}
            }
        }
        self.world.discord.lock().set_outages(outages);
        self.effects = effects;
    }

    /// Breaks the connections between two machines.
    pub(crate) fn cut(&self, one: usize, other: usize) {
        self.network.cut(address(one), address(other));
    }
}
