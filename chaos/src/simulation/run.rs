//! One run: the cluster starts, suffers faults, a lasting trouble or a scenario, recovers, and finishes its work.

use std::{
    collections::BTreeSet,
    io,
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use apolo::{
    GuildId,
    state::{NodePresence, claims::ClaimStatus},
};

use super::checks::{
    Condition, check,
    events::{self, DropCounter, Reader},
    kills::is_uncountable,
    service::{AFTER_TROUBLE, Service},
    states::{States, session_of},
};
use super::cluster::Cluster;
use super::discord::shard_of;
use super::faults::Faults;
use super::load::{fleet, process::Process};
use super::machine::Machine;
use super::plan::{BotKind, Choices, Load, Plan, millis};
use super::record::{self, Outcome};
use super::scenarios::{self, Stage};
use super::system::{self, now};
use super::troubles::Trouble;
use super::world::{Phase, World};

const START_WITHIN: Duration = Duration::from_secs(20);
const FAULTS_FOR: Duration = Duration::from_secs(60);

/// How long a cluster may take to form if its disks are slow.
const SLOW_START_WITHIN: Duration = Duration::from_secs(60);

/// For how long all must have worked before a trouble begins. Its limits are for established sessions and claims.
const CALM_FOR: Duration = Duration::from_secs(10);

/// How soon all shards must be connected when Discord accepts connections again.
const RETURN_WITHIN: Duration = Duration::from_secs(5);

/// How long the nodes that stop or leave at the end of the faults may take for that.
const DEPARTURES_WITHIN: Duration = Duration::from_secs(120);

const RECOVERY_WITHIN: Duration = Duration::from_secs(10);

/// How long the last work may take. A process needs two heartbeats to give up a frozen node, and each shard that has
/// lost its session or its guilds waits for a bucket.
const SETTLING_WITHIN: Duration = Duration::from_secs(180);

/// How often a run looks whether what it waits for has happened.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// If simulated time stands still for this much real time, a task spins or blocks.
const HANG_AFTER: Duration = Duration::from_secs(60);

/// Futures of debug builds are large.
const STACK_BYTES: usize = 64 << 20;

/// Runs a seed. A process can do that only once.
pub(crate) fn run(seed: u64, choices: Choices, trace: Option<&Path>) -> io::Result<Outcome> {
    record::begin(trace)?;
    metrics::set_global_recorder(DropCounter).map_err(io::Error::other)?;
    // The copies of guilds are real files, which need no disk.
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let path = folder.path().to_owned();
    let (running, ended) = mpsc::channel::<()>();
    thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        system::begin(seed);
        match choices.scenario.or_else(|| scenarios::draw(choices)) {
            Some((_, play)) => Stage::play(play, seed, choices, path),
            None => Run::start(seed, Plan::draw(seed, choices), &path).play(),
        }
        drop(running);
    })?;
    let mut seen = None;
    while ended.recv_timeout(HANG_AFTER) == Err(RecvTimeoutError::Timeout) {
        if seen.replace(now()) == Some(now()) {
            record::fail("a task never lets the time pass".to_owned());
            break;
        }
    }
    record::finish()
}

/// A condition that does not hold yet, and why.
type Problem = (Condition, String);

pub(crate) struct Run {
    pub(crate) world: &'static World,
    pub(crate) cluster: Cluster,
    pub(crate) faults: Faults,
    pub(crate) states: States,
    /// The machine that stays broken after the faults.
    broken: Option<usize>,
}

impl Run {
    /// Forms the cluster. It is leaked, because its nodes are not stopped.
    pub(crate) fn start(seed: u64, plan: Plan, folder: &Path) -> &'static mut Self {
        record::describe_run(format!("seed {seed}: {plan}\n"));
        let world = World::install(plan);
        if let BotKind::Processes { bot_shards } = world.plan.bot {
            let total = u64::from(bot_shards);
            (0..total).for_each(|index| fleet::deploy(world, [index, total], Duration::ZERO));
        }
        let cluster = Cluster::new(world, folder);
        let faults = Faults::new(world);
        let states = States::default();
        let run = Box::leak(Box::new(Self { world, cluster, faults, states, broken: None }));
        run.form();
        *world.phase.lock() = Phase::Faults;
        run
    }

    fn play(&mut self) {
        match self.world.plan.trouble {
            Some(trouble) => self.endure(trouble),
            None => self.pass(FAULTS_FOR),
        }
        self.finish();
    }

    /// Ends all faults, and checks that all work ends.
    pub(crate) fn finish(&mut self) {
        *self.world.phase.lock() = Phase::Recovery;
        if !record::has_failed() {
            self.broken = self.faults.heal(&mut self.cluster);
        }
        self.wait(DEPARTURES_WITHIN, Self::departure_problem);
        self.wait(SETTLING_WITHIN, Self::resharding_problem);
        let events = self.cause_an_event_in_each_session();
        let recovered_by = now() + RECOVERY_WITHIN;
        self.wait(RECOVERY_WITHIN, |run| {
            let why = run.node_problem().or_else(|| run.shard_problem(&events))?;
            Some((Condition::Recovery, why))
        });
        // Some more work shows whether the cluster stays healthy.
        self.pass(recovered_by.saturating_sub(now()).min(Duration::from_secs(3)));

        *self.world.phase.lock() = Phase::Settling;
        self.wait(SETTLING_WITHIN, Self::settling_problem);
        if !record::has_failed() {
            self.count_last_checks();
            record::tell(&format!(
                "all work has ended, after {} events",
                self.world.discord.lock().events
            ));
        }
    }

    fn form(&mut self) {
        let slowness = self.world.plan.trouble.and_then(Trouble::at_start);
        if let Some(effect) = slowness {
            record::tell(&format!("from the start: {effect:?}"));
            self.cluster.impair(BTreeSet::from([effect]));
        }
        let within = if slowness.is_some() { SLOW_START_WITHIN } else { START_WITHIN };
        self.wait(within, |run| Some((Condition::ClusterForms, run.node_problem()?)));
    }

    /// Waits until the bot works, causes the trouble, and checks what the bot gets meanwhile.
    fn endure(&mut self, trouble: Trouble) {
        self.wait(SETTLING_WITHIN, |run| {
            Some((
                Condition::ClusterForms,
                run.connection_problem().or_else(|| run.guild_problem())?,
            ))
        });
        self.pass(CALM_FOR);
        if record::has_failed() {
            return;
        }

        let service = Service::watch(self.world, trouble);
        let span = trouble.span();
        let effects = trouble.strike(self.world, &mut self.cluster);
        record::count(trouble.name());
        record::tell(&format!("{}, for {span:?}: {effects:?}", trouble.name()));
        self.world.events.lock().allow_repeats(now() + span);
        self.cluster.impair(effects.into_iter().collect());
        self.pass(span);

        record::tell("the trouble ends");
        self.cluster.impair(BTreeSet::new());
        service.check_connections();
        if trouble == Trouble::RefusedCluster {
            self.pass(RETURN_WITHIN);
            let problem = self.connection_problem();
            check(Condition::ShardsReturn, problem.is_none(), || problem.unwrap_or_default());
        }
        self.pass(AFTER_TROUBLE);
        while !service.is_decided() && !record::has_failed() {
            self.pass(LOOK_EVERY);
        }
        service.check();
    }

    /// Lets time pass, until the end of `span` or a failure.
    pub(crate) fn pass(&mut self, span: Duration) {
        let until = now() + span;
        let step_max_ms = self.world.plan.step_max.as_millis() as u64;
        while now() < until && !record::has_failed() {
            system::advance(millis(1, step_max_ms));
            self.faults.act(&mut self.cluster, &self.states.newest);
            self.world.discord.lock().advance(self.world.phase() < Phase::Settling);
            self.cluster.run();
            self.states.look(self.world);
        }
    }

    /// Lets time pass until there is no problem. Fails the run if that takes too long.
    fn wait(&mut self, within: Duration, problem: impl Fn(&Self) -> Option<Problem>) {
        let until = now() + within;
        while !record::has_failed() {
            match problem(self) {
                None => return,
                Some((condition, why)) if now() >= until => check(condition, false, || why),
                Some(_) => self.pass(LOOK_EVERY),
            }
        }
    }

    /// The processes that have a claim, with all its guilds.
    pub(crate) fn serving(&self) -> Vec<&'static Process> {
        let claims = self.states.newest.claims().granted();
        let living = self.world.living();
        let has = |process: &Process, id| {
            [&process.got, &process.second_got]
                .iter()
                .any(|received| received.lock().session.as_ref() == Some(id))
        };
        let with = |id| living.iter().copied().find(|process| has(process, id));
        let loaded =
            claims.filter(|claim| claim.is_resumable && claim.status == ClaimStatus::Connected);
        loaded.filter_map(|claim| with(&claim.process.session.0)).collect()
    }

    fn healthy_machines(&self) -> impl Iterator<Item = &Machine> {
        self.cluster.machines.iter().filter(|machine| Some(machine.number) != self.broken)
    }

    fn departure_problem(&self) -> Option<Problem> {
        let stops = |machine: &Machine| machine.process.is_none() || machine.is_stopping();
        let machine =
            self.healthy_machines().find(|machine| machine.is_leaving || stops(machine))?;
        Some((Condition::Recovery, format!("{} does not finish its stop", machine.name())))
    }

    fn resharding_problem(&self) -> Option<Problem> {
        let (_, attempt) = self.states.newest.resharding().pending()?;
        Some((Condition::ReshardingEnds, format!("it is still at {attempt:?}")))
    }

    pub(crate) fn node_problem(&self) -> Option<String> {
        self.healthy_machines().find_map(|machine| {
            let id = self.world.node(machine.number).map(|node| node.probe.raft.id());
            let presence =
                id.and_then(|id| self.states.newest.nodes().get(&id)).map(|node| node.presence);
            let problem = match presence {
                None => "has not started",
                Some(NodePresence::Present) if machine.has_lease() => return None,
                Some(NodePresence::Present) => "has no lease",
                Some(_) => "is not present",
            };
            Some(format!("{} {problem}", machine.name()))
        })
    }

    pub(crate) fn connection_problem(&self) -> Option<String> {
        let discord = self.world.discord.lock();
        let shards = self.states.newest.shards();
        let connected =
            shards.values().filter_map(session_of).filter(|session| discord.is_connected(*session));
        let connected = connected.count();
        let all = self.world.plan.shards as usize;
        (connected < all).then(|| format!("{connected} of {all} shards are connected"))
    }

    /// Returns each session that is committed and alive, with its new event.
    fn cause_an_event_in_each_session(&self) -> Vec<(usize, u64)> {
        let mut discord = self.world.discord.lock();
        let mut events = Vec::new();
        for session in self.states.newest.shards().values().filter_map(session_of) {
            let own = &discord.sessions[session];
            if let Some(guild) =
                discord.guilds.keys().copied().find(|guild| !own.has_ended && own.has(*guild))
            {
                events.push((session, discord.happen(guild)));
            }
        }
        events
    }

    /// Whether a process gets an event also depends on its library's timers, so only the connection is checked for it.
    fn shard_problem(&self, events: &[(usize, u64)]) -> Option<String> {
        let discord = self.world.discord.lock();
        let ledger = self.world.events.lock();
        let is_rust = matches!(self.world.plan.bot, BotKind::Rust { .. });
        let mut alive = events.iter().filter(|(session, _)| !discord.sessions[*session].has_ended);
        let (session, _) = alive.find(|(session, event)| {
            !discord.is_connected(*session) || is_rust && !ledger.was_delivered(*event)
        })?;
        Some(format!("shard {} delivers no events", discord.sessions[*session].shard))
    }

    fn settling_problem(&self) -> Option<Problem> {
        let world = self.world;
        let state = &self.states.newest;
        let lacks_reads =
            world.plan.loads.contains(&Load::Keys) && !world.keys.lock().has_last_reads;
        let of = |condition| move |why| (condition, why);
        (self.event_problem().map(of(Condition::EventsArrive)))
            .or_else(|| self.guild_problem().map(of(Condition::GuildsAreRight)))
            .or_else(|| world.jobs.lock().problem(state).map(of(Condition::JobsEndOnce)))
            .or_else(|| world.messages.lock().problem().map(of(Condition::BroadcastsReachAll)))
            .or_else(|| lacks_reads.then(|| (Condition::Recovery, "no key can be read".to_owned())))
    }

    /// Every shard must have a session. The events of a session that Discord has ended may be lost.
    pub(crate) fn event_problem(&self) -> Option<String> {
        let discord = self.world.discord.lock();
        let ledger = self.world.events.lock();
        let mut missing = Vec::new();
        let mut omitted = 0;
        for (id, shard) in self.states.newest.shards() {
            let Some(session) = session_of(shard).filter(|session| discord.is_connected(*session))
            else {
                return Some(format!("shard {id} has no connected session"));
            };
            let events = discord.owed(session, usize::MAX);
            omitted += discord.sessions[session].omitted_max as u64;
            missing.extend(events.filter(|event| !ledger.is_handled(*event)));
        }
        if events::omitted() < omitted {
            return Some(format!(
                "replays lack {omitted} events, and {} are counted",
                events::omitted()
            ));
        }
        missing.retain(|event| {
            let nth = *event as usize - 1;
            ledger.was_delivered(*event)
                || !is_uncountable(
                    &ledger.kills,
                    discord.happened_in[nth],
                    discord.happened_at[nth],
                )
        });
        let dropped = events::dropped();
        (missing.len() as u64 > dropped)
            .then(|| format!("the events {missing:?} are missing, and {dropped} are counted"))
    }

    pub(crate) fn guild_problem(&self) -> Option<String> {
        if matches!(self.world.plan.bot, BotKind::Rust { wants_guilds: false }) {
            return None;
        }
        let discord = self.world.discord.lock();
        let ledger = self.world.events.lock();
        let owner = |guild: GuildId| {
            let shards = self.states.newest.shards();
            let shard = shards.get(&shard_of(guild, shards.len()))?;
            let nodes = self.world.nodes.lock();
            let (machine, _) =
                nodes.iter().find(|(_, node)| shard.is_owned_by(node.probe.raft.id()))?;
            Some(Reader::Node(*machine))
        };
        let serving = self.serving();
        discord.guilds.iter().find_map(|(guild, roles)| {
            let process = serving.iter().find(|process| process.has(*guild));
            let reader =
                process.map(|process| Reader::Process(process.id)).or_else(|| owner(*guild));
            let known = reader.and_then(|reader| ledger.caches.get(&reader)?.get(guild));
            // A cache may lack the roles that a replay has left out.
            let sure = |roles: &BTreeSet<u64>| roles - &discord.omitted;
            (known.map(sure) != Some(sure(roles))).then(|| {
                format!("guild {guild} has the roles {roles:?}; {reader:?} knows {known:?}")
            })
        })
    }

    /// Counts the conditions that were waited for, and checks the keys.
    fn count_last_checks(&self) {
        let plan = &self.world.plan;
        let waited_for = [
            (Condition::ClusterForms, true),
            (Condition::Recovery, true),
            (Condition::EventsArrive, true),
            (Condition::ReshardingEnds, plan.reshards),
            (Condition::GuildsAreRight, !matches!(plan.bot, BotKind::Rust { wants_guilds: false })),
            (Condition::JobsEndOnce, plan.loads.contains(&Load::Jobs)),
            (Condition::BroadcastsReachAll, plan.misses_no_broadcast),
        ];
        for (condition, _) in waited_for.into_iter().filter(|(_, applies)| *applies) {
            check(condition, true, String::new);
        }
        if plan.loads.contains(&Load::Keys) {
            self.world.keys.lock().check();
        }
    }
}
