//! What a seed chooses before its run: the cluster, the load and the kinds of faults.
//!
//! Each seed uses only some faults and some pause points, because a rare bug needs the same few of them many times.

use std::{collections::BTreeMap, fmt, time::Duration};

use apolo::{
    ShardTotal,
    hooks::{PausePoint, PlantedFault},
    supervisor::CopyPlacement,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::buffer::{BufferRules, WhenFull};
use super::faults::Fault;
use super::load::process::Habits;
use super::load::second_client::SecondClient;
use super::scenarios::Scenario;
use super::troubles::Trouble;

pub(crate) const PAUSE_POINTS: [(&str, PausePoint); 6] = [
    ("between the views of the state", PausePoint::BetweenStateViews),
    ("between members and leadership", PausePoint::BetweenMembersAndLeadership),
    ("the agent has read the state", PausePoint::AgentAfterState),
    ("the renewer has read the state", PausePoint::RenewerAfterState),
    ("the dispatcher has checked the lease", PausePoint::DispatcherAfterLease),
    ("the leader has decided to switch", PausePoint::LeaderBeforeSwitch),
];

pub(crate) const PLANTED_FAULTS: [(&str, PlantedFault); 27] = [
    ("stale-ownership", PlantedFault::StaleOwnership),
    ("unchecked-return", PlantedFault::UncheckedReturn),
    ("unleased-resume", PlantedFault::UnleasedResume),
    ("early-vote", PlantedFault::EarlyVote),
    ("early-append", PlantedFault::EarlyAppend),
    ("early-takeover", PlantedFault::EarlyTakeover),
    ("minority-lease", PlantedFault::MinorityLease),
    ("unconfirmed-loss", PlantedFault::UnconfirmedLoss),
    ("promise-during-loss", PlantedFault::PromiseDuringLoss),
    ("forgotten-loss", PlantedFault::ForgottenLoss),
    ("early-checkpoint", PlantedFault::EarlyCheckpoint),
    ("unmarked-redelivery", PlantedFault::UnmarkedRedelivery),
    ("forgotten-buckets", PlantedFault::ForgottenBuckets),
    ("early-claim", PlantedFault::EarlyClaim),
    ("stale-read", PlantedFault::StaleRead),
    ("repeated-message", PlantedFault::RepeatedMessage),
    ("unskipped-events", PlantedFault::UnskippedEvents),
    ("early-switch", PlantedFault::EarlySwitch),
    ("unprobed-switch", PlantedFault::UnprobedSwitch),
    ("late-switch", PlantedFault::LateSwitch),
    ("unnamed-process", PlantedFault::UnnamedProcess),
    ("unanswered-trial", PlantedFault::UnansweredTrial),
    ("named-last-event", PlantedFault::NamedLastEvent),
    ("unpassed-checkpoint", PlantedFault::UnpassedCheckpoint),
    ("displacing-client", PlantedFault::DisplacingClient),
    ("overlapping-holders", PlantedFault::OverlappingHolders),
    ("forgotten-home", PlantedFault::ForgottenHome),
];

/// The flags of a bot that may overlap, move and get an event twice. A later flag overrides one of them.
pub(crate) const ALLOWS_ALL: &str = "--deploy start-first --bot-moves always --repeats on";

/// The part of the runs with the bot's command that have no setting.
const NO_SETTING_SHARE: f64 = 0.3;

/// The part of the runs that have one lasting trouble instead of faults.
const TROUBLE_SHARE: f64 = 0.25;

/// The part of the runs with faults in which Discord refuses a RESUME while the session's socket is open.
const REFUSING_SHARE: f64 = 0.3;

/// The part of the runs with faults in which the number of shards changes.
const RESHARDING_SHARE: f64 = 0.25;

/// The part of the runs with faults and a supervised bot in which that holds a file, and is deployed.
const HELD_FILE_SHARE: f64 = 0.4;

/// The part of the runs with processes in which these read many guilds slowly.
const SLOW_READER_SHARE: f64 = 0.25;

/// The part of the runs with a supervised bot in which it logs in twice.
const SECOND_CLIENT_SHARE: f64 = 0.4;

/// The part of the runs with faults and copies of guilds in which members change, and are requested.
const MEMBERS_SHARE: f64 = 0.5;

/// The part of the runs with faults in which Discord keeps fewer events than the nodes assume.
const SMALL_BUFFER_SHARE: f64 = 0.15;

/// What the command line chooses instead of the seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Choices {
    pub(crate) planted: Option<PlantedFault>,
    pub(crate) trouble: Option<Trouble>,
    pub(crate) scenario: Option<Scenario>,
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    pub(crate) voters: usize,
    pub(crate) shards: u32,
    pub(crate) identify_buckets: u32,
    pub(crate) bot: BotKind,
    pub(crate) habits: Habits,
    /// Settings of the nodes, each with a value.
    pub(crate) flags: String,
    pub(crate) guilds_per_shard: u32,
    pub(crate) events_per_second: f64,
    pub(crate) loads: Vec<Load>,
    pub(crate) faults: Vec<Fault>,
    /// The mean time from one fault to the next.
    pub(crate) fault_every: Duration,
    /// Whether the run has only drains and short freezes of one node, so that no broadcast may be missed.
    pub(crate) misses_no_broadcast: bool,
    /// Whether the operator changes the number of shards, again and again.
    pub(crate) reshards: bool,
    /// The pause points that are on, each with the probability of a pause.
    pub(crate) pauses: Vec<(PausePoint, f64)>,
    pub(crate) has_small_log: bool,
    /// The most time that passes between two turns of a thread.
    pub(crate) step_max: Duration,
    pub(crate) planted: Option<PlantedFault>,
    pub(crate) trouble: Option<Trouble>,
    pub(crate) format: PlannedFormat,
    /// Whether Discord refuses a RESUME while the session's socket is open. Otherwise it closes that socket.
    pub(crate) refuses_second_socket: bool,
    pub(crate) buffers: BufferRules,
}

/// The data format that the nodes allow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum PlannedFormat {
    Newest,
    /// That of the release before.
    Previous,
    /// The previous one, until a rolling restart during the faults raises it.
    Upgraded,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum BotKind {
    /// Handlers in each node.
    Rust { wants_guilds: bool },
    /// Processes on the cluster's gateway.
    Processes { bot_shards: u32 },
    /// Processes that the nodes start.
    Supervised(CopyPlacement),
}

/// What the bot does beside its events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Load {
    Keys,
    Jobs,
    Messages,
    Members,
}

impl Plan {
    /// A run in which nothing goes wrong by itself.
    pub(crate) fn calm(nodes: usize, bot: BotKind, planted: Option<PlantedFault>) -> Self {
        Self {
            nodes,
            voters: nodes.min(3),
            shards: 3,
            identify_buckets: 16,
            bot,
            habits: Habits::default(),
            flags: ALLOWS_ALL.to_owned(),
            guilds_per_shard: 2,
            events_per_second: 5.0,
            loads: Vec::new(),
            faults: Vec::new(),
            fault_every: Duration::ZERO,
            misses_no_broadcast: false,
            reshards: false,
            pauses: Vec::new(),
            has_small_log: false,
            step_max: Duration::from_millis(40),
            planted,
            trouble: None,
            format: PlannedFormat::Newest,
            refuses_second_socket: false,
            buffers: BufferRules::default(),
        }
    }

    pub(crate) fn draw(seed: u64, Choices { planted, trouble, .. }: Choices) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let nodes = one_of(random, &[1, 3, 3, 3, 3, 3, 3, 3, 5, 5]);
        let copies = ShardTotal::new(one_of(random, &[0, 0, 2, 3])).ok();
        let bot = match random.random_range(0..4) {
            0 => BotKind::Processes { bot_shards: random.random_range(1..=3) },
            1 => BotKind::Supervised(CopyPlacement::Cluster(copies)),
            kind => BotKind::Rust { wants_guilds: kind == 2 },
        };
        let mut plan = Self {
            voters: one_of(random, &[3, 5]).min(nodes),
            shards: random.random_range(3..=6),
            identify_buckets: one_of(random, &[1, 2, 16]),
            events_per_second: random.random_range(3.0..12.0),
            loads: some_of(random, &[Load::Keys, Load::Jobs, Load::Messages], 0.4),
            fault_every: Duration::from_millis(random.random_range(1_000..4_000)),
            has_small_log: random.random(),
            step_max: Duration::from_millis(one_of(random, &[5, 10, 20])),
            buffers: BufferRules {
                shortens: random.random(),
                when_full: one_of(
                    random,
                    &[WhenFull::Evicts, WhenFull::Asks, WhenFull::EndsSession],
                ),
                heartbeat_every: Duration::from_millis(one_of(
                    random,
                    &[1_000, 3_000, 10_000, 41_250],
                )),
                size_max: None,
            },
            ..Self::calm(nodes, bot, planted)
        };
        let drawn = random.random_bool(TROUBLE_SHARE).then(|| one_of(random, &Trouble::ALL).1);
        if let Some(trouble) = trouble.or(drawn) {
            plan.add_trouble(trouble);
            return plan;
        }
        plan.draw_faults(random);
        plan.draw_habits(random);
        plan.refuses_second_socket = random.random_bool(REFUSING_SHARE);
        plan.format = match random.random_range(0..6) {
            // The previous format has no homes.
            _ if matches!(bot, BotKind::Supervised(_)) => PlannedFormat::Newest,
            0 => PlannedFormat::Previous,
            1 if !plan.misses_no_broadcast => PlannedFormat::Upgraded,
            _ => PlannedFormat::Newest,
        };
        if !plan.misses_no_broadcast && random.random_bool(RESHARDING_SHARE) {
            plan.add_resharding(random);
        }
        if matches!(bot, BotKind::Supervised(_))
            && !plan.misses_no_broadcast
            && random.random_bool(HELD_FILE_SHARE)
        {
            plan.habits.holds_file = true;
            plan.flags.push_str(" --deploy stop-first");
            plan.faults.retain(|fault| *fault != Fault::Deploy);
            plan.faults.push(Fault::Deploy);
        }
        if !matches!(bot, BotKind::Rust { wants_guilds: false })
            && random.random_bool(MEMBERS_SHARE)
        {
            plan.loads.push(Load::Members);
        }
        if random.random_bool(SMALL_BUFFER_SHARE) {
            (plan.buffers.size_max, plan.buffers.when_full) = (Some(120), WhenFull::AsksAndEnds);
        }
        if matches!(bot, BotKind::Supervised(_)) && random.random_bool(NO_SETTING_SHARE) {
            plan.flags.clear();
        }
        plan
    }

    /// Each flag's name and value.
    pub(crate) fn settings(&self) -> BTreeMap<&str, &str> {
        self.flags.split("--").filter_map(|flag| flag.trim().split_once(' ')).collect()
    }

    pub(crate) fn lets_bot_move(&self) -> bool {
        self.settings().get("bot-moves") == Some(&"always")
    }

    /// The limits are those of the default settings, and long steps would add to each round trip.
    fn add_trouble(&mut self, trouble: Trouble) {
        self.trouble = Some(trouble);
        self.has_small_log = false;
        self.step_max = self.step_max.min(Duration::from_millis(10));
        // No client outlasts an outage of Discord that is longer than its buffer.
        if matches!(
            trouble,
            Trouble::RefusedCluster | Trouble::RefusedNode | Trouble::DroppedPackets
        ) {
            self.guilds_per_shard = 6;
        }
        if trouble.needs_peers() {
            (self.nodes, self.voters) = (self.nodes.max(3), self.voters.max(3));
        }
    }

    /// A switch needs ten calm seconds, so faults are rarer. With few events, a dead connection looks like a quiet one.
    fn add_resharding(&mut self, random: &mut StdRng) {
        self.reshards = true;
        self.fault_every *= 8;
        self.events_per_second *= one_of(random, &[0.1, 1.0, 4.0]);
        self.pauses
            .retain(|(point, chance)| *chance < 0.01 && *point != PausePoint::LeaderBeforeSwitch);
        self.pauses.extend(some_of(random, &[(PausePoint::LeaderBeforeSwitch, 1.0)], 0.5));
        self.faults.extend(some_of(random, &[Fault::Silence, Fault::Abort], 0.4));
    }

    fn draw_habits(&mut self, random: &mut StdRng) {
        self.habits.prepares = one_of(random, &[None, Some(2), Some(20)]).map(Duration::from_secs);
        if !matches!(self.bot, BotKind::Rust { .. }) && random.random_bool(SLOW_READER_SHARE) {
            self.guilds_per_shard = 120 / self.shards;
            self.habits.guild = Duration::from_millis(one_of(random, &[10, 50, 400]));
            self.habits.breaks = one_of(random, &[0.0, 0.01]);
        }
        if matches!(self.bot, BotKind::Supervised(_)) {
            let flags = ["--deploy stop-first", "--repeats off", "--bot-moves never"];
            self.flags = format!("{ALLOWS_ALL} {}", some_of(random, &flags, 0.25).join(" "));
            self.habits.start = Duration::from_secs(one_of(random, &[0, 0, 2, 6]));
            self.habits.cleanup = Duration::from_secs(one_of(random, &[0, 0, 1, 9]));
            self.habits.has_manager = random.random();
            let after_ready = Some(Duration::from_secs(one_of(random, &[0, 0, 3])));
            let stays = one_of(random, &[None, None, Some(Duration::from_secs(2))]);
            let client = SecondClient { after_ready, stays, ..SecondClient::default() };
            self.habits.second_client = random.random_bool(SECOND_CLIENT_SHARE).then_some(client);
        }
    }

    fn draw_faults(&mut self, random: &mut StdRng) {
        let possible: Vec<_> = Fault::ALL
            .iter()
            .map(|(_, fault)| *fault)
            .filter(|fault| fault.is_possible(self))
            .collect();
        match random.random_range(0..10) {
            0 => self.faults = possible.into_iter().filter(|fault| fault.is_orderly()).collect(),
            1 if self.nodes > 1 => {
                self.faults = vec![Fault::Drain, Fault::Freeze];
                (self.loads, self.misses_no_broadcast) = (vec![Load::Messages], true);
            }
            _ => {
                while self.faults.is_empty() {
                    self.faults = some_of(random, &possible, 0.2);
                }
                let points = some_of(random, &PAUSE_POINTS.map(|(_, point)| point), 0.25);
                let chance = |point| (point, one_of(random, &[0.005, 0.05, 0.5]));
                self.pauses = points.into_iter().map(chance).collect();
            }
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, voters, shards, bot, loads, faults, pauses, .. } = self;
        let faults: Vec<_> = faults.iter().map(|fault| fault.name()).collect();
        writeln!(
            f,
            "{nodes} nodes, {voters} voters, {shards} shards; bot: {bot:?}; load: {loads:?}"
        )?;
        if !matches!(bot, BotKind::Rust { .. }) {
            writeln!(f, "{:?} {}", self.habits, self.flags)?;
        }
        writeln!(f, "{:?}", self.buffers)?;
        if let Some(trouble) = self.trouble {
            return write!(f, "trouble: {}", trouble.name());
        }
        let second_socket = if self.refuses_second_socket { "refuses" } else { "accepts" };
        writeln!(f, "format: {:?}; Discord {second_socket} a second socket", self.format)?;
        if self.reshards {
            writeln!(f, "the operator changes the number of shards")?;
        }
        write!(f, "faults: {}\npause points: {pauses:?}", faults.join(", "))
    }
}

fn one_of<T: Copy>(random: &mut StdRng, all: &[T]) -> T {
    *all.choose(random).expect("there is a choice")
}

fn some_of<T: Copy>(random: &mut StdRng, all: &[T], chance: f64) -> Vec<T> {
    all.iter().copied().filter(|_| random.random_bool(chance)).collect()
}

/// A duration of which every order of magnitude is equally likely.
pub(crate) fn any_span(least: Duration, most: Duration) -> Duration {
    least.mul_f64(most.div_duration_f64(least).powf(rand::random()))
}

/// A duration between two numbers of milliseconds.
pub(crate) fn millis(least: u64, most: u64) -> Duration {
    Duration::from_millis(rand::random_range(least..=most))
}
