//! Runs with a written plan, for tests of an order or a deadline. All checks of the simulation hold in them too.
//!
//! A scenario gets its cluster from the [`Stage`], and lets time pass with the methods below. Times are in seconds. An event
//! that comes twice fails the run, unless a process has crashed or the scenario has allowed repeats.

/// Defines scenarios, and lists them in `ALL`.
macro_rules! scenarios {
    ($(fn $name:ident($stage:ident: &mut Stage $(,)?) $body:block)+) => {
        $(fn $name($stage: &mut Stage) $body)+
        pub(super) const ALL: &[Scenario] = &[$((concat!(module_path!(), "::", stringify!($name)), $name)),+];
    };
}

mod absence;
mod buffers;
mod client_pairs;
mod clients;
mod control;
mod copies;
mod deploys;
mod homes;
mod idle;
mod losses;
mod members;
mod moves;
mod releases;
mod reports;
mod sessions;
mod stop_delay;
mod takeovers;
mod trial;

use std::{path::PathBuf, time::Duration};

use apolo::{GuildId, ShardTotal, control::AdminRequest, supervisor::CopyPlacement};

use super::buffer::{BufferRules, WhenFull};
use super::checks::events::dropped;
use super::cluster::Effect::{self, Down, Drained, Frozen};
use super::discord::shard_of;
use super::load::process::{Habits, Process};
use super::plan::{ALLOWS_ALL, BotKind, Choices, Load, Plan};
use super::record::{self, logged};
use super::run::Run;
use super::system::now;

/// The part of the seeds that play the trial.
const TRIAL_SHARE: f64 = 0.15;

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Blocks a process until the scenario lets it go on.
const FOREVER: Duration = Duration::MAX;

/// What the leader logs when it has committed a loss.
const NODE_IS_LOST: &str = "the node is lost: its lease has expired";

pub(crate) type Scenario = (&'static str, fn(&mut Stage));

/// The scenarios with this in their name.
pub(crate) fn named(text: &str) -> impl Iterator<Item = Scenario> {
    let all = [
        absence::ALL,
        buffers::ALL,
        client_pairs::ALL,
        clients::ALL,
        control::ALL,
        copies::ALL,
        deploys::ALL,
        homes::ALL,
        idle::ALL,
        losses::ALL,
        members::ALL,
        moves::ALL,
        releases::ALL,
        reports::ALL,
        sessions::ALL,
        stop_delay::ALL,
        takeovers::ALL,
        trial::ALL,
    ];
    let short = |(name, play): Scenario| (&name[module_path!().len() + "::".len()..], play);
    all.concat().into_iter().map(short).filter(move |(name, _)| name.contains(text))
}

/// The scenario that a seed plays instead of random faults.
pub(crate) fn draw(choices: Choices) -> Option<Scenario> {
    (choices.trouble.is_none() && rand::random_bool(TRIAL_SHARE)).then_some(trial::ALL[0])
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Starts the cluster of a scenario.
pub(crate) struct Stage {
    seed: u64,
    choices: Choices,
    folder: PathBuf,
    /// The flags that come before a scenario's own.
    settings: &'static str,
    habits: Habits,
    loads: Vec<Load>,
    guilds_per_shard: u32,
    buffers: BufferRules,
    /// How many of the day's identifies are gone before the cluster starts.
    foreign_identifies: u32,
    run: Option<&'static mut Run>,
}

impl Stage {
    pub(crate) fn play(play: fn(&mut Self), seed: u64, choices: Choices, folder: PathBuf) {
        let (habits, buffers, foreign_identifies, run) = Default::default();
        let mut stage = Self {
            seed,
            choices,
            folder,
            settings: ALLOWS_ALL,
            habits,
            loads: Vec::new(),
            guilds_per_shard: 5,
            buffers,
            foreign_identifies,
            run,
        };
        play(&mut stage);
        stage.run.expect("each scenario has a cluster").finish();
    }

    /// Gives each session the largest buffer, and lets it outlast events that come faster than any heartbeat.
    const fn allow_floods(&mut self) -> &mut Self {
        (self.guilds_per_shard, self.buffers.when_full) = (47, WhenFull::Evicts);
        self
    }

    /// Nodes without a bot.
    fn nodes(&mut self, count: usize, flags: &str) -> &mut Run {
        self.start(count, BotKind::Processes { bot_shards: 0 }, flags)
    }

    /// `apolo join -- …` on three machines, or `apolo run -- …` on one. Also returns the bot, which works, and its machine.
    fn hosts(&mut self, count: usize, flags: &str) -> (&mut Run, &'static Process, usize) {
        let placement = if count == 1 { CopyPlacement::Here } else { CopyPlacement::Cluster(None) };
        // A single node's bot can't move, and the permission would let the node end it when it hangs.
        let stays = if count == 1 { "--bot-moves never" } else { "" };
        let run = self.start(count, BotKind::Supervised(placement), &format!("{stays} {flags}"));
        let bot = run.only_process(30);
        (run, bot, bot.machine().expect("a node has started it"))
    }

    fn start(&mut self, nodes: usize, bot: BotKind, flags: &str) -> &mut Run {
        let plan = Plan {
            habits: self.habits,
            flags: format!("{} {flags}", self.settings),
            guilds_per_shard: self.guilds_per_shard,
            loads: self.loads.clone(),
            voters: nodes,
            buffers: self.buffers,
            ..Plan::calm(nodes, bot, self.choices.planted)
        };
        let run = self.run.insert(Run::start(self.seed, plan, &self.folder));
        run.world.discord.lock().foreign_identifies = self.foreign_identifies;
        run.is_whole();
        run
    }
}

impl Run {
    /// Lets time pass until the condition holds. Fails if that takes longer.
    #[track_caller]
    fn within(&mut self, limit: u64, what: &str, holds: impl Fn(&Self) -> bool) {
        let late = now() + seconds(limit);
        while !holds(self) {
            assert!(now() < late && !record::has_failed(), "not within {limit} s: {what}");
            self.pass(LOOK_EVERY);
        }
        record::tell(what);
    }

    #[track_caller]
    fn logs(&mut self, limit: u64, text: &str) {
        let before = logged(text);
        self.within(limit, text, |_| logged(text) > before);
    }

    /// Waits until all nodes run, and all shards are connected.
    #[track_caller]
    fn is_whole(&mut self) {
        self.suffer([]);
        let is_whole =
            |run: &Self| run.node_problem().or_else(|| run.connection_problem()).is_none();
        self.within(30, "the cluster is whole", is_whole);
    }

    /// The events that no handler has finished, of those that Discord has sent.
    fn unhandled(&self) -> Vec<u64> {
        let discord = self.world.discord.lock();
        let ledger = self.world.events.lock();
        let all = (0..self.world.plan.shards as usize)
            .flat_map(|session| discord.owed(session, usize::MAX));
        all.filter(|event| !ledger.is_handled(*event)).collect()
    }

    /// Checks that the bot handles a message of each guild, and all earlier events.
    #[track_caller]
    fn loses_nothing(&mut self, limit: u64) {
        let last = self.guilds().into_iter().map(|guild| self.write(guild)).max();
        self.within(limit, "all events are handled", |run| {
            run.unhandled().iter().all(|event| Some(*event) > last)
        });
    }

    /// Checks that the processes have Discord's guilds, and have seen no outage and no change twice.
    #[track_caller]
    fn has_right_guilds(&mut self) {
        self.within(10, "the guilds are right", |run| run.guild_problem().is_none());
        let odd = self
            .serving()
            .into_iter()
            .map(|process| process.count("known role") + process.count("GUILD_DELETE"));
        assert_eq!(odd.sum::<usize>(), 0);
    }

    fn identifies_spent(&self) -> usize {
        self.world.discord.lock().sessions.len() - self.world.plan.shards as usize
    }

    fn id(&self, machine: usize) -> apolo::NodeId {
        self.world.node(machine).expect("it runs").probe.raft.id()
    }

    fn let_lead(&mut self, machine: usize) {
        self.ask_to_lead(machine);
        self.pass(seconds(1));
    }

    fn ask_to_lead(&mut self, machine: usize) {
        let node = self.world.node(machine).expect("it runs");
        let request = AdminRequest::TransferLeader { to: Some(node.probe.raft.id()) };
        self.cluster.machines[machine]
            .spawn(async move { drop(node.probe.admin.ask(request).await) });
    }

    fn has_shards(&self, machine: usize) -> bool {
        let shards = self.states.newest.shards();
        shards
            .values()
            .filter_map(|shard| shard.assignment())
            .any(|assignment| assignment.node == self.id(machine))
    }

    fn guilds(&self) -> Vec<GuildId> {
        self.world.discord.lock().guilds.keys().copied().collect()
    }

    fn write(&self, guild: GuildId) -> u64 {
        self.world.discord.lock().cause(guild, false)
    }

    fn set_events_per_second(&self, rate: f64) {
        self.world.discord.lock().events_per_second = rate;
    }

    /// Replaces the lasting effects.
    fn suffer(&mut self, effects: impl IntoIterator<Item = Effect>) {
        self.cluster.impair(effects.into_iter().collect());
    }

    fn allow_repeats(&self) {
        self.world.events.lock().allow_repeats(now());
    }

    /// Kills a node, and leaves it down.
    fn kill(&mut self, machine: usize) {
        self.cluster.machines[machine].kill();
        self.cluster.effects.insert(Down(machine));
    }

    /// Stops nodes in good order, and leaves them down.
    #[track_caller]
    fn stop(&mut self, machines: &[usize]) {
        self.cluster.effects.extend(machines.iter().copied().map(Down));
        machines.iter().for_each(|machine| self.cluster.machines[*machine].stop());
        self.within(60, "the stop ends", |run| {
            machines.iter().all(|machine| run.world.node(*machine).is_none())
        });
    }

    /// The machines, beginning with the leader's.
    fn leader_first(&self) -> [usize; 3] {
        let leads = |machine: &usize| {
            self.world.node(*machine).is_some_and(|node| node.probe.raft.is_leader())
        };
        [0, 1, 2].map(|nth| ((0..3).find(leads).expect("there is a leader") + nth) % 3)
    }

    /// Starts a process that no node supervises.
    fn launch(&self, machine: usize, shard: [u64; 2]) -> &'static Process {
        let process = Process::start(self.world, shard, None, self.world.plan.habits);
        *process.entry.lock() = Some(machine);
        process
    }

    /// The same, and waits until it has its guilds.
    #[track_caller]
    fn connect(&mut self, machine: usize, shard: [u64; 2]) -> &'static Process {
        let process = self.launch(machine, shard);
        self.serves(30, process);
        process
    }

    #[track_caller]
    fn serves(&mut self, limit: u64, process: &Process) {
        let what = format!("process {} serves", process.id);
        self.within(limit, &what, |run| run.serving().iter().any(|other| other.id == process.id));
    }

    /// Waits until the bot has one process, which gets events.
    #[track_caller]
    fn only_process(&mut self, limit: u64) -> &'static Process {
        let began = Some(now());
        self.within(limit, "one process works", |run| {
            let copies: Vec<_> = run.states.newest.copies().placed.values().collect();
            matches!(copies[..], [copy] if copy.report.is_ready && !copy.is_stopping)
                && matches!(run.world.living()[..], [bot] if bot.got.lock().read_at > began)
        });
        self.world.living()[0]
    }

    /// Changes the bot's code on these machines.
    fn edit(&self, machines: impl IntoIterator<Item = usize>, change: impl Fn(&mut Habits)) {
        machines.into_iter().for_each(|machine| change(&mut self.world.code.lock()[machine]));
    }

    /// Begins a deploy, and returns its first process.
    #[track_caller]
    fn deploy(&mut self) -> &'static Process {
        let next = self.world.processes.lock().len();
        self.cluster.machines[0].deploy();
        self.within(20, "a deploy begins", |run| run.world.processes.lock().len() > next);
        self.world.processes.lock()[next]
    }

    /// Waits for the end of the deploy. `apolo deploy` would print the error, and exit with 1.
    #[track_caller]
    fn deployed(&mut self, limit: u64) -> Result<(), String> {
        self.within(limit, "the deploy ends", |run| {
            run.states.newest.copies().deploying().is_none()
        });
        self.states.newest.copies().deploy_failure.clone().map_or(Ok(()), Err)
    }
}
