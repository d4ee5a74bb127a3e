//! Tests random sequences of events against a model of the nodes that the message is sent to.

use std::sync::Arc;

use proptest::prelude::*;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::*;
use crate::ipc::route::ReceiverEpoch;
use apolo_base::model::{ApplicationId, BootEpoch, ClusterId, LogIndex, ShardId, ShardTotal};
use apolo_consensus::state::{ClusterConfig, Command, Outcome as Applied, ShardMove, ShardReport};

const SHARD: ShardId = ShardId(0);
const RECEIVER: Receiver = Receiver::Shard(SHARD);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The sender makes the attempts that it can.
    Look,
    /// The message gets the slot that it is queued for.
    Grant,
    /// The shard gets another owner, or none.
    Move(Option<NodeId>),
    /// The owner runs the shard, or does not run it yet.
    Run(bool),
    /// A node restarts, and forgets all messages.
    Restart(NodeId),
    /// A copy of the message reaches its node.
    Arrive(usize),
    /// The connection breaks. A copy that has left may still arrive.
    Break,
    /// The last copy does not leave the sender.
    Unsent,
    /// The sender's node has had no quorum for too long.
    NoQuorum,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let node = || prop::sample::select(NODES.to_vec());
    let event = prop_oneof![
        4 => Just(Event::Look),
        2 => Just(Event::Grant),
        2 => prop::option::weighted(0.8, node()).prop_map(Event::Move),
        1 => any::<bool>().prop_map(Event::Run),
        1 => node().prop_map(Event::Restart),
        3 => (0..4_usize).prop_map(Event::Arrive),
        2 => Just(Event::Break),
        1 => Just(Event::Unsent),
        1 => prop::bool::weighted(0.1).prop_map(|lacks_quorum| if lacks_quorum { Event::NoQuorum } else { Event::Look }),
    ];
    prop::collection::vec(event, 0..60)
}

/// The cluster, one message, and its copies in transit.
struct World {
    state: State,
    index: u64,
    runs: bool,
    progress: DeliveryProgress,
    slots: Arc<Semaphore>,
    /// Copies in transit, their destinations, and whether the sender waits for the answer.
    copies: Vec<(Address, NodeId, bool)>,
    /// The nodes that remember the message.
    remembered: BTreeSet<NodeId>,
    ran: usize,
}

impl World {
    fn new(idempotent: bool) -> Self {
        let mut progress = DeliveryProgress::new(Plane::Shards, idempotent);
        progress.add([RECEIVER].into());
        let mut world = Self {
            state: State::default(),
            index: 0,
            runs: true,
            progress,
            slots: Arc::new(Semaphore::new(1)),
            copies: Vec::new(),
            remembered: BTreeSet::new(),
            ran: 0,
        };
        world.apply(Command::Form { cluster: ClusterId(Uuid::from_u128(1)) });
        for node in NODES {
            world.start(node);
        }
        let total = ShardTotal::new(1).unwrap();
        world.apply(Command::FixClusterConfig(ClusterConfig {
            application: ApplicationId(1),
            total,
            intents: 0,
        }));
        world
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        assert_eq!(self.state.apply(LogIndex(self.index), command), Applied::Applied);
    }

    fn start(&mut self, node: NodeId) {
        let boot = self.state.nodes().get(&node).map_or(1, |known| known.boot.0 + 1);
        self.apply(Command::StartNode { node, name: node.to_string(), boot: BootEpoch(boot) });
    }

    fn owner(&self) -> Option<Location> {
        locate(Plane::Shards, &self.state, RECEIVER).unwrap()
    }

    fn apply_attempt(&mut self, outcome: Outcome) {
        self.copies.iter_mut().for_each(|(_, _, awaited)| *awaited = false);
        self.progress.apply_attempt(&self.state, RECEIVER, outcome);
    }

    fn happen(&mut self, event: Event) {
        let awaited = self.copies.iter().position(|(_, _, awaited)| *awaited);
        match event {
            Event::Look => {
                let slots = &self.slots;
                let free = self.index.is_multiple_of(2);
                let attempts = self.progress.next_attempts(&self.state, |_| {
                    free.then(|| Arc::clone(slots).try_acquire_owned().expect("one at a time"))
                });
                for (node, addresses) in attempts {
                    self.copies.extend(addresses.into_iter().map(|address| (address, node, true)));
                }
            }
            Event::Grant => {
                if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
                    self.progress.grant(RECEIVER, slot);
                }
            }
            Event::Move(to) => {
                if let Some(Location { epoch: ReceiverEpoch::Shard(epoch), .. }) = self.owner() {
                    self.apply(Command::Release(vec![ShardReport::new(SHARD, epoch)]));
                }
                if let Some(to) = to {
                    self.apply(Command::Assign(vec![ShardMove { shard: SHARD, from: None, to }]));
                }
            }
            Event::Run(runs) => self.runs = runs,
            Event::Restart(node) => {
                if awaited.is_some_and(|copy| self.copies[copy].1 == node) {
                    self.apply_attempt(Outcome::InDoubt);
                }
                self.copies.retain(|(_, to, _)| *to != node);
                self.remembered.remove(&node);
                self.start(node);
            }
            Event::Arrive(copy) if copy < self.copies.len() => {
                let (address, node, awaited) = self.copies.remove(copy);
                let outcome = self.arrive(address, node);
                if awaited {
                    self.apply_attempt(outcome);
                }
            }
            Event::Break if awaited.is_some() => self.apply_attempt(Outcome::InDoubt),
            Event::Unsent => {
                if let Some(copy) = awaited {
                    self.copies.remove(copy);
                    self.apply_attempt(Outcome::Unsent);
                }
            }
            Event::NoQuorum => self.progress.give_up_unreached(),
            Event::Arrive(_) | Event::Break => {}
        }
    }

    /// What a node does with a copy of the message.
    fn arrive(&mut self, address: Address, node: NodeId) -> Outcome {
        let boot = self.state.nodes()[&node].boot;
        if self.remembered.contains(&node) {
            return Outcome::Finished(Ok(Bytes::new()));
        }
        if address.earlier_boot.is_some_and(|earlier| earlier != boot) {
            return Outcome::Finished(Err(IpcError::OwnerLost { may_have_run: true }));
        }
        let epoch = self.owner().filter(|owner| self.runs && owner.node == node);
        if epoch.is_none_or(|owner| owner.epoch != address.epoch) {
            return Outcome::Moved;
        }
        self.ran += 1;
        self.remembered.insert(node);
        Outcome::Finished(Ok(Bytes::new()))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_048))]

    #[test]
    fn a_handler_runs_once_and_an_error_never_denies_that_it_ran(
        events in events(),
        idempotent in prop::bool::weighted(0.2),
    ) {
        let mut world = World::new(idempotent);

        events.into_iter().for_each(|event| world.happen(event));
        let progress = mem::replace(&mut world.progress, DeliveryProgress::new(Plane::Shards, idempotent));
        let mut results = progress.finish();
        for (address, node, _) in mem::take(&mut world.copies) {
            world.arrive(address, node);
        }

        let result = results.remove(&RECEIVER).expect("each receiver has a result");
        prop_assert!(results.is_empty());
        prop_assert!(idempotent || world.ran <= 1, "it ran {} times", world.ran);
        match result {
            Ok(_) => prop_assert!(world.ran > 0),
            Err(error) => prop_assert!(error.may_have_run() || world.ran == 0, "{error}"),
        }
        prop_assert_eq!(world.slots.available_permits(), 1, "its slot is free again");
    }
}

#[test]
fn a_broadcast_in_doubt_asks_a_lost_node_and_then_goes_to_the_next_owner() {
    let [paused, next, _] = NODES;
    let mut world = World::new(false);
    world.progress.ask_lost_nodes();
    for event in [Event::Move(Some(paused)), Event::Grant, Event::Look] {
        world.happen(event);
    }
    world.apply_attempt(Outcome::InDoubt);
    let loss = apolo_consensus::state::NodeLoss { node: paused, boot: BootEpoch(1), losses: 0 };
    world.apply(Command::LoseNode { loss, reports: vec![], moves: vec![] });
    world.happen(Event::Move(Some(next)));

    world.happen(Event::Look);
    assert_eq!(world.slots.available_permits(), 1, "it holds up no other message");
    world.apply_attempt(Outcome::Moved);
    world.happen(Event::Look);

    let asked: Vec<_> = world.copies.iter().map(|(_, node, _)| *node).collect();
    assert_eq!(asked, [paused, paused, next]);
}
