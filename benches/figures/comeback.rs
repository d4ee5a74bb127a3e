//! Measures how soon an unchanged bot with many shards serves all its guilds again, after a crash or a lost machine.
//!
//! A shard is served once the bot has handled one of its messages, which come after all its guilds.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator, world::EventKind},
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::{
    runtime::Runtime,
    time::{Instant, sleep},
};

use crate::{
    Failure,
    cluster::{Cluster, NODES, age},
    copy_writes::add_aged,
    mortal,
    report::{Goal, Report},
    usage::processor_time,
};

/// How often each row is measured at most. A round of all rows takes about eight minutes.
const ROUNDS_MAX: u32 = 3;

const EVENTS_PER_SECOND: f64 = 100.0;

/// How often a message is written on each shard that is not served yet.
const WRITE_EVERY: Duration = Duration::from_millis(100);

/// After this time, the bot's events count as handled.
const SETTLED: Duration = Duration::from_secs(3);

/// The time limit of a start.
const PATIENCE: Duration = Duration::from_secs(300);

const CRASH: Row = Row {
    name: "discord.py's AutoShardedClient crashes",
    library: Library::DiscordPy,
    shards: 10,
    guilds: 10_000,
    loses_machine: false,
    goal_seconds: Some(20.0),
};

const SMALL: Row = Row {
    name: "eight small shards lose their machine",
    shards: 8,
    guilds: 80,
    loses_machine: true,
    goal_seconds: Some(6.0),
    ..CRASH
};

const ROWS: [Row; 4] = [
    CRASH,
    Row {
        name: "the machine of a ShardingManager is lost",
        library: Library::ShardingManager,
        loses_machine: true,
        ..CRASH
    },
    SMALL,
    Row { name: "one small shard loses its machine", shards: 1, goal_seconds: None, ..SMALL },
];

#[derive(Clone, Copy, Debug)]
struct Row {
    name: &'static str,
    library: Library,
    shards: u32,
    guilds: u64,
    /// Whether the bot's node is killed, as one of three. Otherwise only the bot is, at a single node.
    loses_machine: bool,
    goal_seconds: Option<f64>,
}

#[derive(Clone, Copy, Debug)]
enum Library {
    ShardingManager,
    DiscordJs,
    DiscordPy,
}

/// A start of the bot that has served all shards.
struct Start {
    took: Duration,
    /// The processor time of all its processes.
    used: Duration,
    /// The node that has started it, and one of its processes.
    node: String,
    process: i32,
}

/// Nodes that run the bot.
struct Hosted {
    cluster: Cluster,
    notes: NamedTempFile,
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let runtime = Runtime::new()?;
    let rounds = rounds.min(ROUNDS_MAX);
    for row in ROWS {
        eprintln!("{}: {} guilds, {rounds} rounds", row.name, row.guilds);
        let mut through_apolo = Vec::new();
        let mut alone = Vec::new();
        for _ in 0..rounds {
            let mut hosted = runtime.block_on(row.host(true))?;
            through_apolo.push(runtime.block_on(row.come_back(&mut hosted))?);
            drop(hosted);
            alone.push(runtime.block_on(row.start_alone())?);
        }
        let goal = row.goal_seconds.map(Goal::AtMost);
        for (what, goal, starts) in [("", goal, through_apolo), (", a start alone", None, alone)] {
            let name = format!("{}{what}", row.name);
            let took = starts.iter().map(|start| start.took.as_secs_f64()).collect();
            let used = starts.iter().map(|start| start.used.as_secs_f64()).collect();
            report.add(format!("{name}: until all guilds are served"), "s", goal, took);
            report.add(format!("{name}: the bot's processor time"), "s", None, used);
        }
    }
    Ok(())
}

/// Two nodes take turns: one with new copies of the guilds, and one with aged ones.
pub(crate) fn with_aged_guilds(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let row = Row { name: "discord.js crashes", library: Library::DiscordJs, ..CRASH };
    eprintln!("{}: {} guilds, {rounds} rounds", row.name, row.guilds);
    Runtime::new()?.block_on(async {
        let mut aged = row.host(true).await?;
        let mut new = row.host(false).await?;
        let mut pairs = Vec::new();
        for _ in 0..rounds {
            let starts = [row.come_back(&mut new).await?, row.come_back(&mut aged).await?];
            pairs.push(starts.map(|start| start.took.as_secs_f64()).into());
        }
        add_aged(report, row.name, 1.15, &pairs);
        Ok(())
    })
}

impl Row {
    /// Lets the nodes start the bot.
    async fn host(self, is_aged: bool) -> Result<Hosted, Failure> {
        let notes = NamedTempFile::new()?;
        let command = self.command(notes.path())?;
        let flags = ["--bot-moves=always", "--repeats=on", "--"];
        let flags: Vec<&str> =
            flags.into_iter().chain(command.iter().map(String::as_str)).collect();
        let count = if self.loses_machine { NODES } else { 1 };
        let simulator = self.simulator().await?;
        let cluster = Cluster::start(simulator, count, self.shards as usize, &flags).await?;
        if is_aged {
            self.served(&cluster.simulator, notes.path()).await?;
            notes.as_file().set_len(0)?;
            age(&cluster.nodes, self.guilds, EVENTS_PER_SECOND).await?;
        }
        Ok(Hosted { cluster, notes })
    }

    /// Kills the bot or its node.
    async fn come_back(self, Hosted { cluster, notes }: &mut Hosted) -> Result<Start, Failure> {
        let first = self.served(&cluster.simulator, notes.path()).await;
        let first = first.map_err(|error| format!("{error}\n{}", cluster.nodes.last_lines()))?;
        if self.loses_machine {
            cluster.until_zero("apolo_guild_copies_alone").await?;
        }
        sleep(SETTLED).await;

        notes.as_file().set_len(0)?;
        if self.loses_machine {
            let host = cluster.nodes.index_of(&first.node).ok_or("no node has started the bot")?;
            cluster.kill(host);
        } else {
            kill_process(Pid::from_raw(first.process).ok_or("no process")?, Signal::KILL)?;
        }
        let second = self.served(&cluster.simulator, notes.path()).await;
        let second = second.map_err(|error| format!("{error}\n{}", cluster.nodes.last_lines()))?;

        let identifies = cluster.simulator.truth().identifies_accepted;
        if identifies > u64::from(self.shards) {
            eprintln!("  {identifies} identifies for {} shards", self.shards);
        }
        Ok(second)
    }

    /// Starts the bot at the simulator. After a crash, it needs at least this long.
    async fn start_alone(self) -> Result<Start, Failure> {
        let notes = NamedTempFile::new()?;
        let log = NamedTempFile::new()?;
        let simulator = self.simulator().await?;
        let command = self.command(notes.path())?;
        let _bot = mortal::command(&command[0], log.path())?
            .args(&command[1..])
            .args([simulator.api_url(), simulator.gateway_url()])
            .env("DISCORD_TOKEN", "a.benchmark.token")
            .spawn()?;
        let start = self.served(&simulator, notes.path()).await;
        let said = fs::read_to_string(log.path())?;
        start.map_err(|error| format!("{error}\n{said}").into())
    }

    async fn simulator(self) -> Result<Simulator, Failure> {
        let options = Options {
            guilds: self.guilds,
            recommended_shards: ShardTotal::new(self.shards)?,
            event_rate: EVENTS_PER_SECOND,
            ..Options::default()
        };
        let simulator = Simulator::start(options).await?;
        simulator.use_real_sizes();
        Ok(simulator)
    }

    /// The bot's command, with full paths, because the nodes have no `PATH`.
    fn command(self, notes: &Path) -> Result<Vec<String>, Failure> {
        let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries");
        let (program, file, needs) = match self.library {
            Library::ShardingManager => (find_node()?, "returns_discordjs.mjs", "node_modules"),
            Library::DiscordJs => (find_node()?, "returns_one_process.mjs", "node_modules"),
            Library::DiscordPy => (place.join(".venv/bin/python"), "returns_discordpy.py", ".venv"),
        };
        if !place.join(needs).exists() {
            return Err(format!("there is no tests/libraries/{needs}: see tests/install").into());
        }
        let paths = [program, place.join(file), notes.to_owned()];
        let words = paths.iter().map(|path| path.display().to_string());
        Ok(words.chain([self.shards.to_string()]).collect())
    }

    /// Writes messages until the bot has noted one on each shard. A note names a node, a process and a shard.
    async fn served(self, simulator: &Simulator, notes: &Path) -> Result<Start, Failure> {
        let began = Instant::now();
        let total = ShardTotal::new(self.shards)?;
        loop {
            let text = fs::read_to_string(notes)?;
            let noted: Vec<Vec<&str>> =
                text.lines().map(|line| line.split(' ').collect()).collect();
            let is_served = |shard: u32| noted.iter().any(|note| note[2] == shard.to_string());
            let waiting: Vec<_> = total.shards().filter(|shard| !is_served(shard.0)).collect();
            if waiting.is_empty() {
                let took = began.elapsed();
                let processes: BTreeSet<&str> = noted.iter().map(|note| note[1]).collect();
                let used =
                    processes.into_iter().map(processor_time).sum::<Result<Duration, Failure>>()?;
                let node = noted[0][0].to_owned();
                let process = noted[0][1].parse()?;
                return Ok(Start { took, used, node, process });
            }
            if began.elapsed() >= PATIENCE {
                return Err(
                    format!("{}: {} shards are not served", self.name, waiting.len()).into()
                );
            }
            for shard in waiting {
                // A shard has no guilds before its first IDENTIFY.
                let mut guilds = simulator.guild_ids(shard, total).into_iter();
                let _ =
                    guilds.any(|guild| simulator.happen(guild, EventKind::MessageCreate).is_ok());
            }
            sleep(WRITE_EVERY).await;
        }
    }
}

pub(crate) fn find_node() -> Result<PathBuf, Failure> {
    let folders = env::var_os("PATH").unwrap_or_default();
    let found =
        env::split_paths(&folders).map(|folder| folder.join("node")).find(|path| path.is_file());
    found.ok_or_else(|| "Node.js is not installed".into())
}
