//! A machine: a disk, clocks, and the process of one node.

use std::{
    fs,
    future::pending,
    mem,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use apolo::{
    BootEpoch, GuildId, NodeError, ShardTotal, Token,
    api::ChangeRequest,
    config::{self, Config, Sources},
    lease::{Clock, OwnLease, Timing},
    model::Format,
    node::{self, host::Host},
    store::{Backend, OpenError, OpenStore, StoreOptions},
    supervisor::{BotRules, CopyRunner, Supervisor, SupervisorError},
    transport::{Credentials, SimulatedNetwork, TransportOptions},
};
use futures_util::FutureExt as _;
use tokio::{runtime::Handle, task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use super::checks::{Condition, check, kills::Kill, service::watch_status};
use super::discord::{API, TOKEN, shard_of};
use super::disk::Disk;
use super::load::{self, process::MachineLauncher};
use super::plan::{BotKind, PlannedFormat};
use super::record;
use super::system::{self, ClockError, now};
use super::thread::Thread;
use super::world::{Phase, Shared, StartedNode, World, set_running_machine};

/// How far a wall clock is wrong at most.
const WALL_ERROR_MAX_NS: i64 = 500_000_000;

/// The address at which the other nodes reach a machine.
pub(crate) fn address(machine: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, machine as u8 + 1], 7400))
}

#[derive(Debug)]
pub(crate) struct Machine {
    world: &'static World,
    network: SimulatedNetwork,
    pub(crate) number: usize,
    /// Has the cluster's CA, and the machine's data directory for the copies of guilds.
    folder: PathBuf,
    pub(crate) disk: Arc<Shared<Disk>>,
    wall_error_ns: i64,
    pub(crate) drift: Option<Drift>,
    pub(crate) process: Option<Process>,
    /// Whether its node was told to leave, and has not been replaced yet.
    pub(crate) is_leaving: bool,
    /// The newest format that its node allows.
    pub(crate) format_max: Format,
    pub(crate) is_frozen: bool,
    pub(crate) is_core_stalled: bool,
    pub(crate) is_bot_stalled: bool,
}

/// A clock that runs fast for some time and then as much too slow, or the other way round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Drift {
    pub(crate) from: Duration,
    pub(crate) until: Duration,
    pub(crate) rate: f64,
}

#[derive(Debug)]
pub(crate) struct Process {
    core: Thread,
    bot: Thread,
    host: Arc<SimulatedHost>,
    main: JoinHandle<Result<(), NodeError>>,
    /// SIGTERM.
    stop: CancellationToken,
    ended: CancellationToken,
}

impl Machine {
    pub(crate) fn new(
        world: &'static World,
        network: SimulatedNetwork,
        number: usize,
        folder: &Path,
    ) -> Self {
        Self {
            world,
            network,
            number,
            folder: folder.to_owned(),
            disk: Arc::new(Shared::new(Disk::new(world, number))),
            wall_error_ns: rand::random_range(-WALL_ERROR_MAX_NS..WALL_ERROR_MAX_NS),
            drift: None,
            process: None,
            is_leaving: false,
            format_max: Format::MAX,
            is_frozen: false,
            is_core_stalled: false,
            is_bot_stalled: false,
        }
    }

    pub(crate) fn name(&self) -> String {
        format!("node{}", self.number)
    }

    /// Starts the node, as `apolo join` does.
    pub(crate) fn start(&mut self) {
        self.format_max = match (self.world.plan.format, self.world.phase()) {
            (PlannedFormat::Previous, _) | (PlannedFormat::Upgraded, Phase::Starting) => {
                Format::MIN
            }
            _ => Format::MAX,
        };
        let config = self.config();
        // The copies of guilds are only kept beside such a file.
        fs::create_dir_all(&config.data_dir)
            .and_then(|()| fs::write(config.data_dir.join("identity"), ""))
            .expect("the run's folder can be written");
        let process = self.inside(|| {
            let core = Thread::new(false);
            let bot = Thread::new(true);
            let host = Arc::new(SimulatedHost {
                core: core.handle().clone(),
                disk: Arc::clone(&self.disk),
                network: self.network.clone(),
                lease: Shared::default(),
            });
            let stop = CancellationToken::new();
            let ended = CancellationToken::new();
            let signals = (stop.clone(), ended.clone());
            let main = run_node(self.world, self.number, config, Arc::clone(&host), signals);
            Process { main: bot.handle().spawn(main), core, bot, host, stop, ended }
        });
        self.process = Some(process);
    }

    /// Ends the process as a power failure would, but the copies of guilds stay as far as they were written.
    pub(crate) fn kill(&mut self) {
        // The check of the events adds up the counts of all nodes, although a killed node takes its own with it.
        if let Some(node) = self.world.node(self.number) {
            node.probe.publish_dropped();
            self.note_kill(&node);
        }
        // A crash runs no destructors.
        mem::forget(self.take_process());
        self.disk.lock().crash();
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn wipe(&mut self) {
        self.disk = Arc::new(Shared::new(Disk::new(self.world, self.number)));
        self.is_leaving = false;
        fs::remove_dir_all(self.folder.join(self.name())).expect("the run's folder can be written");
    }

    /// Gives the disk, the fence and both threads a turn. With `only_woken`, timers do not matter.
    pub(crate) fn run(&self, only_woken: bool) -> bool {
        let Some(process) = self.process.as_ref().filter(|_| !self.is_frozen) else { return false };
        let mut threads =
            [(&process.core, self.is_core_stalled), (&process.bot, self.is_bot_stalled)];
        if now().subsec_millis().is_multiple_of(2) {
            threads.reverse();
        }
        self.inside(|| {
            if !only_woken {
                Disk::advance(&self.disk);
                process.lease().iter().for_each(OwnLease::look);
            }
            let mut has_run = false;
            for (thread, is_stalled) in threads {
                if !is_stalled && (!only_woken || thread.is_woken()) {
                    thread.run();
                    has_run = true;
                }
            }
            has_run
        })
    }

    /// Cleans up after a process that has ended by itself.
    pub(crate) fn reap(&mut self) {
        let Some(process) = self.process.as_mut().filter(|process| process.main.is_finished())
        else {
            return;
        };
        let was_stopped = process.stop.is_cancelled();
        // A panic has already failed the run.
        let Some(Ok(exit)) = (&mut process.main).now_or_never() else { return };
        let process = self.take_process();
        self.inside(|| drop(process));
        self.disk.lock().close();
        let has_left = self.is_leaving
            && matches!((&exit, was_stopped), (Ok(()), false) | (Err(NodeError::Removed), _));
        check(Condition::NodesKeepRunning, has_left || exit.is_ok(), || {
            format!("{} has ended with {exit:?}", self.name())
        });
        if has_left {
            record::tell(&format!("{} has left, and gets an empty disk", self.name()));
            self.wipe();
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.stop.is_cancelled())
    }

    pub(crate) fn has_lease(&self) -> bool {
        let lease = self.process.as_ref().and_then(Process::lease);
        lease.is_some_and(|lease| self.inside(|| lease.holds()))
    }

    /// Asks its node for a deploy. A refusal is no failure.
    pub(crate) fn deploy(&self) {
        self.change(ChangeRequest::Deploy(apolo::api::DeployOptions::default()));
    }

    pub(crate) fn change(&self, change: ChangeRequest) {
        if let Some(api) = self.world.node(self.number).and_then(|node| node.probe.api.upgrade()) {
            self.spawn(async move { drop(api.operations().change(change).await) });
        }
    }

    /// Sends SIGTERM.
    pub(crate) fn stop(&self) {
        self.process.iter().for_each(|process| process.stop.cancel());
    }

    /// Runs a task in the node's process, if there is one.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.bot.handle().spawn(task);
        }
    }

    fn note_kill(&self, node: &StartedNode) {
        let state = Arc::clone(&node.probe.raft.states().borrow());
        let owns = |guild: &GuildId| {
            let shards = state.shards();
            let shard = shards.get(&shard_of(*guild, shards.len().max(1)));
            shard.is_some_and(|shard| shard.is_owned_by(node.probe.raft.id()))
        };
        let mut hung = self.world.living();
        // A hung process does not notice that its connection ends.
        hung.retain(|process| {
            process.is_hung()
                && process.connected_to.lock().take_if(|at| *at == self.number).is_some()
        });
        let discord = self.world.discord.lock();
        let guilds = || discord.guilds.keys().copied();
        self.world.events.lock().kills.push(Kill {
            machine: self.number,
            at: now(),
            owned: guilds().filter(owns).collect(),
            unread: guilds()
                .filter(|guild| hung.iter().any(|process| process.has(*guild)))
                .collect(),
        });
    }

    /// Ends the process's connections, as its kernel would.
    fn take_process(&mut self) -> Option<Process> {
        let process = self.process.take()?;
        self.network.kill(address(self.number));
        self.world.discord.lock().cut_machine(self.number);
        mem::forget(self.world.nodes.lock().remove(&self.number));
        process.ended.cancel();
        let bots = self
            .world
            .living()
            .into_iter()
            .filter(|process| process.machine() == Some(self.number));
        bots.for_each(|bot| bot.kill());
        Some(process)
    }

    /// Runs code that sees this machine's clocks.
    fn inside<T>(&self, code: impl FnOnce() -> T) -> T {
        let drift_ns = self.drift.map_or(0, Drift::ahead_ns);
        system::set_clock_error(ClockError { drift_ns, wall_ns: self.wall_error_ns });
        set_running_machine(Some(self.number));
        let result = code();
        set_running_machine(None);
        system::set_clock_error(ClockError::NONE);
        result
    }

    fn config(&self) -> Config {
        let plan = &self.world.plan;
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let flags = plan.settings().into_iter();
        let flags = flags.chain(
            self.world.code.lock()[self.number].release.map(|release| ("bot-release", release)),
        );
        let flags = flags.map(|(name, value)| (name, value.to_owned())).collect();
        let loaded = config::load(&Sources { flags, ..Sources::default() });
        let mut config = loaded.expect("the plan's flags are valid").config;
        config.name = self.name();
        config.data_dir = self.folder.join(self.name());
        config.ca_dir = Some(self.folder.join("ca"));
        config.quic_addr = address(self.number);
        config.peers = (0..plan.nodes).map(|peer| address(peer).to_string()).collect();
        (config.expect, config.voters) = (plan.nodes, plan.voters);
        (config.http_addr, config.gateway_addr) = (any_port, Some(any_port));
        config.bot_addr = None;
        config.discord_api = API.parse().expect("it is a URL");
        config.runs_bot = matches!(plan.bot, BotKind::Supervised(_));
        config.format_max = self.format_max;
        config.token = Token::parse(TOKEN);
        config.total_shards = ShardTotal::new(plan.shards).ok();
        config
    }
}

impl Process {
    fn lease(&self) -> Option<OwnLease> {
        self.host.lease.lock().clone()
    }
}

impl Drift {
    fn ahead_ns(self) -> i64 {
        let from_the_ends = now().saturating_sub(self.from).min(self.until.saturating_sub(now()));
        (from_the_ends.as_nanos() as f64 * self.rate) as i64
    }
}

async fn run_node(
    world: &'static World,
    machine: usize,
    config: Config,
    host: Arc<SimulatedHost>,
    (stop, ended): (CancellationToken, CancellationToken),
) -> Result<(), NodeError> {
    let rules = BotRules::of(&config);
    let options = load::node_options(world, machine, config);
    let (node, probe) = node::simulated::start(options, host).await?;
    let started = StartedNode { probe: Arc::new(probe), registry: node.registry(), ended };
    world.nodes.lock().insert(machine, started);
    load::begin(world, machine, &node);
    let BotKind::Supervised(placement) = world.plan.bot else {
        return Box::pin(node.run(stop)).await;
    };
    if world.plan.faults.is_empty() {
        tokio::spawn(watch_status(world, machine));
    }
    let supervisor = Supervisor::new(MachineLauncher(world, machine), &node, rules);
    let stop = stop.child_token();
    let end = Box::pin(CopyRunner::run(supervisor, node, placement, pending(), &stop)).await;
    end.map_err(|error| match error {
        SupervisorError::Node(error) => *error,
        SupervisorError::NotRunnable { .. } => unreachable!("simulated processes always start"),
    })
}

#[derive(Debug)]
struct SimulatedHost {
    core: Handle,
    disk: Arc<Shared<Disk>>,
    network: SimulatedNetwork,
    lease: Shared<Option<OwnLease>>,
}

impl Host for SimulatedHost {
    fn core_runtime(&self) -> Option<Handle> {
        Some(self.core.clone())
    }

    fn open_store(
        &self,
        _: &Path,
        options: &StoreOptions,
    ) -> Result<OpenStore<Arc<dyn Backend>>, OpenError> {
        Ok(Disk::open(&self.disk, options.node))
    }

    fn transport(
        &self,
        address: SocketAddr,
        credentials: Arc<Credentials>,
        boot: BootEpoch,
    ) -> TransportOptions {
        TransportOptions::simulated(self.network.join(address, *credentials.identity()), boot)
    }

    fn lease(&self, timing: Timing) -> OwnLease {
        let lease = OwnLease::new(Clock::Simulated(Instant::now()), timing);
        self.lease.lock().insert(lease).clone()
    }
}
