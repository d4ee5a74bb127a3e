//! What the parts of a run share, and the answers to the product's hooks.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use apolo::{
    agent::ShardRegistry,
    hooks::{DiscordSocket, PausePoint, PlantedFault, Simulation},
    node::simulated::NodeProbe,
};
use tokio_util::sync::CancellationToken;

use super::checks::{events::EventLedger, owners::Owners, votes::DurableVotes};
use super::discord::{self, Discord};
use super::load::{
    jobs::JobLedger,
    keys::KeyHistory,
    messages::MessageLedger,
    process::{Habits, Process},
};
use super::plan::{PAUSE_POINTS, Plan, any_span, millis};
use super::record;
use super::system::{self, now};
use super::thread::Thread;

/// The longest pause at a pause point: longer than a lease.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// A small log has this part of the usual size. That makes a snapshot every 64 entries.
const SMALL_LOG_DIVISOR: u64 = 256;

thread_local! {
    static RUNNING_MACHINE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The machine whose code is running.
pub(crate) fn running_machine() -> Option<usize> {
    RUNNING_MACHINE.get()
}

pub(crate) fn set_running_machine(machine: Option<usize>) {
    RUNNING_MACHINE.set(machine);
}

/// A value that tasks share. There is one thread, so the lock is only for the compiler.
#[derive(Debug, Default)]
pub(crate) struct Shared<T>(Mutex<T>);

impl<T> Shared<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The parts of a run, in their order.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Phase {
    Starting,
    Faults,
    /// A quorum is healthy, and has to make progress.
    Recovery,
    /// Nothing new is begun, and all work has to end.
    Settling,
}

/// A node that has started, and whose process has not ended.
#[derive(Clone, Debug)]
pub(crate) struct StartedNode {
    pub(crate) probe: Arc<NodeProbe>,
    pub(crate) registry: ShardRegistry,
    /// Cancelled when its process has ended.
    pub(crate) ended: CancellationToken,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) phase: Shared<Phase>,
    /// By machine.
    pub(crate) nodes: Shared<BTreeMap<usize, StartedNode>>,
    /// Runs the network's tasks and the bot's processes.
    pub(crate) outside: Thread,
    /// All that were ever started. The id of each is its position.
    pub(crate) processes: Shared<Vec<&'static Process>>,
    /// The bot's code on each machine.
    pub(crate) code: Shared<Vec<Habits>>,
    pub(crate) discord: Shared<Discord>,
    pub(crate) owners: Shared<Owners>,
    pub(crate) votes: Shared<DurableVotes>,
    pub(crate) events: Shared<EventLedger>,
    pub(crate) keys: Shared<KeyHistory>,
    pub(crate) jobs: Shared<JobLedger>,
    pub(crate) messages: Shared<MessageLedger>,
}

impl World {
    /// Creates the world of this process, and lets it answer the hooks.
    pub(crate) fn install(plan: Plan) -> &'static Self {
        let world = Box::leak(Box::new(Self {
            phase: Shared::new(Phase::Starting),
            nodes: Shared::default(),
            outside: Thread::new(false),
            processes: Shared::default(),
            code: Shared::new(vec![plan.habits; plan.nodes]),
            discord: Shared::new(Discord::new(&plan)),
            owners: Shared::default(),
            votes: Shared::new(DurableVotes::new(&plan)),
            events: Shared::default(),
            keys: Shared::default(),
            jobs: Shared::default(),
            messages: Shared::default(),
            plan,
        }));
        world.events.lock().forbids_repeats = world.plan.settings().get("repeats") != Some(&"on");
        let hooks = Box::leak(Box::new(Hooks(world)));
        apolo::hooks::install(hooks);
        hooks.0
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.lock()
    }

    /// The processes that have not ended, the oldest first.
    pub(crate) fn living(&self) -> Vec<&'static Process> {
        self.processes.lock().iter().copied().filter(|process| process.is_alive()).collect()
    }

    pub(crate) fn node(&self, machine: usize) -> Option<StartedNode> {
        self.nodes.lock().get(&machine).cloned()
    }
}

struct Hooks(&'static World);

impl Simulation for Hooks {
    fn pause(&self, point: PausePoint) -> Option<Duration> {
        let (_, chance) = self.0.plan.pauses.iter().find(|(on, _)| *on == point)?;
        if self.0.phase() != Phase::Faults || !rand::random_bool(*chance) {
            return None;
        }
        let (name, _) = PAUSE_POINTS.iter().find(|(_, known)| *known == point)?;
        let span = any_span(Duration::from_millis(1), PAUSE_MAX);
        record::count(name);
        record::trace(&format!("pause for {span:.3?}: {name}"));
        self.0.events.lock().allow_repeats(now() + span);
        Some(span)
    }

    fn planted(&self) -> Option<PlantedFault> {
        self.0.plan.planted
    }

    fn blocking_delay(&self) -> Duration {
        millis(1, 30)
    }

    fn uptime(&self) -> Duration {
        system::uptime()
    }

    fn log_bytes(&self, limit: u64) -> u64 {
        if self.0.plan.has_small_log { limit / SMALL_LOG_DIVISOR } else { limit }
    }

    fn discord_answer(&self, path: &str) -> String {
        self.0.discord.lock().answer(path).to_string()
    }

    fn dial_discord(&self) -> DiscordSocket {
        discord::dial(self.0, running_machine().expect("only nodes have shards"))
    }
}
