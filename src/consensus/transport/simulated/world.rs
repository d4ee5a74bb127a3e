//! The state of the simulated network: its nodes, and the delays, losses and partitions between them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::transport::{
    CertificateIdentity, ConnectionEnded, network::IncomingHandshake, ordered_watch::OrderedWatch,
};

use super::{SimulatedSocket, wire::Wire};
use apolo_base::model::Unpoisoned as _;

/// Delay and packet loss on the way from one node to another.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NetworkConditions {
    /// The minimum delay of every packet.
    pub delay: Duration,
    /// The maximum additional delay, chosen at random.
    pub jitter: Duration,
    /// The fraction of packets that is lost, from 0 to 1. A lost packet arrives later, as if it was sent again.
    pub loss: f64,
}

impl Default for NetworkConditions {
    /// A quiet local network.
    fn default() -> Self {
        Self { delay: Duration::from_micros(200), jitter: Duration::from_micros(100), loss: 0.0 }
    }
}

/// The shortest wait before a lost packet is sent again. On slow connections, the wait is twice the delay instead.
const REPEAT_MIN: Duration = Duration::from_millis(10);

/// After this many losses in a row, a packet gets through. To lose everything, use a partition.
const LOSSES_MAX: u32 = 8;

/// What is written within this time counts as one packet. The clock moves in whole milliseconds.
const PACKET_SPAN: Duration = Duration::from_millis(2);

/// A network in memory. Clones share the same network.
#[derive(Clone, Debug)]
pub struct SimulatedNetwork {
    world: Arc<Mutex<World>>,
    changed: Arc<OrderedWatch<u64>>,
    /// The runtime on which it was created. Its tasks must not end with the runtime of a node.
    runtime: Option<Handle>,
}

#[derive(Debug)]
struct World {
    seed: u64,
    /// Each direction has its own generator, so that traffic elsewhere does not change its random numbers.
    random: BTreeMap<(SocketAddr, SocketAddr), StdRng>,
    inboxes: BTreeMap<SocketAddr, Inbox>,
    conditions: BTreeMap<(SocketAddr, SocketAddr), NetworkConditions>,
    conditions_elsewhere: NetworkConditions,
    blocked: BTreeSet<(SocketAddr, SocketAddr)>,
    wires: Vec<Weak<Wire>>,
    /// The number of packets in each direction, and when the last one began.
    packets: BTreeMap<(SocketAddr, SocketAddr), (u64, Instant)>,
}

#[derive(Clone, Debug)]
pub(super) struct Inbox {
    pub(super) identity: CertificateIdentity,
    pub(super) arrivals: mpsc::Sender<IncomingHandshake>,
    pub(super) half_open: Arc<tokio::sync::Semaphore>,
    pub(super) idle: Duration,
}

impl SimulatedNetwork {
    /// Creates a network. `seed` determines every delay and loss.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let world = World {
            seed,
            random: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            conditions: BTreeMap::new(),
            conditions_elsewhere: NetworkConditions::default(),
            blocked: BTreeSet::new(),
            wires: Vec::new(),
            packets: BTreeMap::new(),
        };
        Self {
            world: Arc::new(Mutex::new(world)),
            changed: Arc::default(),
            runtime: Handle::try_current().ok(),
        }
    }

    /// Adds a node at `address` with this `identity`. The result is for
    /// [`TransportOptions::simulated`](crate::transport::TransportOptions::simulated).
    #[must_use]
    pub fn join(&self, address: SocketAddr, identity: CertificateIdentity) -> SimulatedSocket {
        SimulatedSocket::new(self.clone(), address, identity)
    }

    /// Sets delay and loss for all directions that have no setting of their own.
    pub fn set_conditions_everywhere(&self, conditions: NetworkConditions) {
        self.world().conditions_elsewhere = conditions;
    }

    /// Sets delay and loss from one address to another. The opposite direction is not changed.
    pub fn set_conditions(&self, from: SocketAddr, to: SocketAddr, conditions: NetworkConditions) {
        self.world().conditions.insert((from, to), conditions);
    }

    /// Blocks everything from one address to the other. Sent data waits, because QUIC would send it again.
    pub fn block(&self, from: SocketAddr, to: SocketAddr) {
        self.world().blocked.insert((from, to));
        self.wake_waiters();
    }

    /// Blocks everything between two addresses, in both directions.
    pub fn partition(&self, one: SocketAddr, other: SocketAddr) {
        self.world().blocked.extend([(one, other), (other, one)]);
        self.wake_waiters();
    }

    /// Removes all blocks between two addresses.
    pub fn heal(&self, one: SocketAddr, other: SocketAddr) {
        let mut world = self.world();
        world.blocked.remove(&(one, other));
        world.blocked.remove(&(other, one));
        drop(world);
        self.wake_waiters();
    }

    /// Removes all blocks.
    pub fn heal_all(&self) {
        self.world().blocked.clear();
        self.wake_waiters();
    }

    /// Breaks the connections between two addresses at once, on both sides. New ones can be made.
    pub fn cut(&self, one: SocketAddr, other: SocketAddr) {
        for wire in self.wires_of(one) {
            if wire.is_between(one, other) {
                wire.end_both(&ConnectionEnded::Failed { reason: "cut".to_owned() });
            }
        }
        self.wake_waiters();
    }

    /// Removes a node without telling its peers, as SIGKILL does. Another node may join at its address.
    pub fn kill(&self, address: SocketAddr) {
        self.world().inboxes.remove(&address);
        for wire in self.wires_of(address) {
            wire.end_at(address, &ConnectionEnded::Failed { reason: "killed".to_owned() });
        }
        self.wake_waiters();
    }

    /// How many small packets the streams would have needed so far, without those that only acknowledge.
    #[doc(hidden)]
    #[must_use]
    pub fn packets(&self) -> u64 {
        self.world().packets.values().map(|(count, _)| count).sum()
    }

    pub(super) fn count_write(&self, from: SocketAddr, to: SocketAddr) {
        let mut world = self.world();
        let now = Instant::now();
        let (count, began) = world.packets.entry((from, to)).or_insert((1, now));
        if now >= *began + PACKET_SPAN {
            *count += 1;
            *began = now;
        }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unpoisoned()
    }

    fn wires_of(&self, address: SocketAddr) -> Vec<Arc<Wire>> {
        let mut world = self.world();
        world.wires.retain(|wire| wire.strong_count() > 0);
        let wires = world.wires.iter().filter_map(Weak::upgrade);
        wires.filter(|wire| wire.touches(address)).collect()
    }

    /// Wakes all tasks that wait for a change of the network.
    fn wake_waiters(&self) {
        self.changed.modify(|count| {
            *count += 1;
            true
        });
        let wires: Vec<_> = self.world().wires.iter().filter_map(Weak::upgrade).collect();
        for wire in wires {
            wire.wake();
        }
    }

    /// Runs a task of the network itself. Does nothing if there is no runtime any more.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = self.runtime.clone().or_else(|| Handle::try_current().ok()) {
            runtime.spawn(task);
        }
    }

    pub(super) fn changes(&self) -> Arc<OrderedWatch<u64>> {
        self.changed.clone()
    }

    pub(super) fn open(&self, address: SocketAddr, inbox: Inbox) {
        self.world().inboxes.insert(address, inbox);
    }

    /// Removes the node's inbox, unless another node uses the address by now.
    pub(super) fn leave(&self, address: SocketAddr, arrivals: &mpsc::Sender<IncomingHandshake>) {
        let mut world = self.world();
        if world.inboxes.get(&address).is_some_and(|inbox| inbox.arrivals.same_channel(arrivals)) {
            world.inboxes.remove(&address);
        }
    }

    pub(super) fn inbox(&self, address: SocketAddr) -> Option<Inbox> {
        self.world().inboxes.get(&address).cloned()
    }

    pub(super) fn add(&self, wire: &Arc<Wire>) {
        self.world().wires.push(Arc::downgrade(wire));
    }

    pub(super) fn close_all(&self, address: SocketAddr, close: impl Fn(&Arc<Wire>)) {
        self.wires_of(address).iter().for_each(close);
    }

    pub(super) fn is_blocked(&self, from: SocketAddr, to: SocketAddr) -> bool {
        self.world().blocked.contains(&(from, to))
    }

    /// Draws how long the next packet takes.
    pub(super) fn transit(&self, from: SocketAddr, to: SocketAddr) -> Duration {
        let mut world = self.world();
        let conditions =
            world.conditions.get(&(from, to)).copied().unwrap_or(world.conditions_elsewhere);
        let seed = world.seed;
        let random = world.random.entry((from, to)).or_insert_with(|| way_random(seed, from, to));
        let mut took = conditions.delay + conditions.jitter.mul_f64(random.random_range(0.0..=1.0));
        let mut wait = (conditions.delay * 2).max(REPEAT_MIN);
        for _ in 0..LOSSES_MAX {
            if !random.random_bool(conditions.loss.clamp(0.0, 1.0)) {
                break;
            }
            took += wait;
            wait *= 2;
        }
        took
    }
}

fn way_random(seed: u64, from: SocketAddr, to: SocketAddr) -> StdRng {
    // FNV-1a gives the same hash in every build, which std's hasher does not promise.
    let text = format!("{seed} {from} {to}");
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    StdRng::seed_from_u64(hash)
}
