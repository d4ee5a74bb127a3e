//! Measures what the nodes of a large discord.js bot cost at ordinary rates of events, beside the bot itself.

use std::{fs, path::Path, time::Duration};

use apolo::{
    GuildId, ShardTotal,
    simulator::{Fault, Options, Simulator, world::EventKind},
};
use tokio::{
    process::Child,
    runtime::Runtime,
    time::{Instant, interval, sleep},
};

use crate::{
    Failure,
    cluster::Cluster,
    mortal,
    report::{Goal, Report},
    usage::{processor_time, written},
};

pub(crate) const SHARDS: u32 = 10;
pub(crate) const GUILDS: u64 = 10_000;

/// Guilds, voice states, messages and their content.
pub(crate) const INTENTS: u64 = 33_409;

/// Ten of each second's events are commands, which the bot answers through its node.
const COMMAND_EVERY: Duration = Duration::from_millis(100);

/// How long the bot may take to load its guilds.
const READY_WITHIN: Duration = Duration::from_secs(300);

/// How long the work of a start or of a new rate may go on.
const SETTLES_FOR: Duration = Duration::from_secs(10);

/// A new cluster still moves copies of guilds a minute after its start.
const BALANCES_WITHIN: Duration = Duration::from_secs(70);

/// How long a round lasts. The kernel writes back changed files this often.
const ROUND: Duration = Duration::from_secs(30);

/// A rate of events, and the goals for it.
struct Load {
    per_second: u32,
    /// The processor time of all nodes, to the bot's.
    ratio_max: f64,
    /// What each node writes.
    daily_gb_max: f64,
}

const ONE_NODE: [Load; 2] = [
    Load { per_second: 290, ratio_max: 0.28, daily_gb_max: 2.0 },
    Load { per_second: 1_650, ratio_max: 0.30, daily_gb_max: 10.0 },
];
const THREE_NODES: [Load; 1] = [Load { per_second: 130, ratio_max: 1.0, daily_gb_max: 2.0 }];

/// The goal for a single node's memory.
const RESIDENT_MB_MAX: f64 = 116.0;

/// What has been used so far.
struct Usage {
    nodes: Duration,
    bot: Duration,
    written: Vec<f64>,
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("the nodes of a discord.js bot with {GUILDS} guilds, {rounds} rounds");
    let runtime = Runtime::new()?;
    runtime.block_on(observe(report, 1, &ONE_NODE, rounds))?;
    runtime.block_on(observe(report, 3, &THREE_NODES, rounds))
}

async fn observe(
    report: &mut Report,
    nodes: usize,
    loads: &[Load],
    rounds: u32,
) -> Result<(), Failure> {
    let total = ShardTotal::new(SHARDS)?;
    let options = Options {
        guilds: GUILDS,
        recommended_shards: total,
        event_rate: 0.0,
        ..Options::default()
    };
    let simulator = Simulator::start(options).await?;
    simulator.use_real_sizes();
    simulator.inject(Fault::Withhold { events: ["INTERACTION_CREATE".to_owned()].into() })?;
    let cluster =
        Cluster::start(simulator, nodes, SHARDS as usize, &[&format!("--intents={INTENTS}")])
            .await?;
    let bot = start_bot(&cluster).await?;
    // The first moves of shards, and the copies for their standbys, are no part of the cost.
    if nodes > 1 {
        sleep(BALANCES_WITHIN).await;
    }
    cluster.nodes.are_whole().await;
    let process = bot.id().ok_or("the bot has ended")?.to_string();
    let guilds: Vec<_> =
        total.shards().flat_map(|shard| cluster.simulator.guild_ids(shard, total)).collect();
    for load in loads {
        cluster.simulator.set_event_rate(f64::from(load.per_second - 10));
        tokio::select! {
            () = send_commands(&cluster.simulator, &guilds) => {}
            done = measure_load(report, &cluster, &process, load, rounds) => done?,
        }
    }
    Ok(())
}

/// Starts the bot at the first node, and waits until it has its guilds.
async fn start_bot(cluster: &Cluster) -> Result<Child, Failure> {
    let log = cluster.nodes.file(0, "bot");
    let bot = mortal::command("node", &log)?
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries/large.mjs"))
        .env("API", format!("http://{}/api", cluster.nodes.gateway(0)))
        .env("DISCORD_TOKEN", "a.benchmark.token")
        .spawn()?;
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let said = fs::read_to_string(&log)?;
        if said.contains("ready with") {
            return Ok(bot);
        }
        if Instant::now() >= deadline {
            return Err(format!("the bot did not get ready: {said}").into());
        }
        sleep(COMMAND_EVERY).await;
    }
}

async fn send_commands(simulator: &Simulator, guilds: &[GuildId]) {
    let mut ticks = interval(COMMAND_EVERY);
    // A step that is prime to the number of guilds visits all shards soon.
    for guild in guilds.iter().cycle().step_by(997) {
        ticks.tick().await;
        // The bot may have left the guild.
        let _ = simulator.happen(*guild, EventKind::InteractionCreate);
    }
}

async fn measure_load(
    report: &mut Report,
    cluster: &Cluster,
    bot: &str,
    load: &Load,
    rounds: u32,
) -> Result<(), Failure> {
    sleep(SETTLES_FOR).await;
    let mut usages = vec![usage(cluster, bot)?];
    for _ in 0..rounds {
        sleep(ROUND).await;
        usages.push(usage(cluster, bot)?);
    }
    let count = cluster.nodes.count();
    let name = |what| format!("nodes: {count}, events: {}/s, {what}", load.per_second);
    let spans = || usages.windows(2).map(|it| (it[1].nodes - it[0].nodes, it[1].bot - it[0].bot));
    let percent = |time: Duration| time.div_duration_f64(ROUND) * 100.0;
    let ratios = spans().map(|(nodes, bot)| nodes.div_duration_f64(bot)).collect();
    let goal = Some(Goal::AtMost(load.ratio_max));
    report.add(name("processor, to the bot's"), "ratio", goal, ratios);
    report.add(name("all nodes"), "% of a core", None, spans().map(|it| percent(it.0)).collect());
    report.add(name("the bot"), "% of a core", None, spans().map(|it| percent(it.1)).collect());
    // Over all rounds, because a median would leave out the rare rewrites of whole files.
    let to_daily_gb = Duration::from_hours(24).div_duration_f64(ROUND * rounds) / 1e9;
    let ends = usages[0].written.iter().zip(&usages[rounds as usize].written);
    let daily = ends.map(|(first, last)| (last - first) * to_daily_gb).collect();
    report.add(name("written by a node"), "GB/day", Some(Goal::AtMost(load.daily_gb_max)), daily);
    let resident = cluster.nodes.running().map(|node| Ok(cluster.resident(node)? / 1e6));
    let resident = resident.collect::<Result<_, Failure>>()?;
    report.add(name("resident"), "MB", Some(Goal::AtMost(RESIDENT_MB_MAX)), resident);
    Ok(())
}

fn usage(cluster: &Cluster, bot: &str) -> Result<Usage, Failure> {
    let written = cluster.nodes.running().map(|node| written(&cluster.process(node)));
    Ok(Usage {
        nodes: cluster.processor_time()?,
        bot: processor_time(bot)?,
        written: written.collect::<Result<_, _>>()?,
    })
}
