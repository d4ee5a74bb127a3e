//! Measures what the nodes of a large discord.js bot cost at ordinary rates of events, beside the bot itself.
//!
//! The shards speak TLS, so they use the loopback bridge as they do with Discord.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use apolo::{
    GuildId, ShardTotal,
    simulator::{EdgeOptions, Fault, Options, RestLimits, Simulator, world::EventKind},
};
use tokio::{
    process::Child,
    runtime::Runtime,
    time::{Instant, interval, sleep},
};

use crate::{
    Failure,
    cluster::{Cluster, PROGRAM},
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

/// How long the work of the last rate may go on.
const SETTLES_FOR: Duration = Duration::from_secs(4);

/// A new cluster still moves copies of guilds a minute after its start.
const BALANCES_WITHIN: Duration = Duration::from_secs(70);

/// How long a round lasts. An idle node uses about 20 ticks of the kernel's clock in it.
const ROUND: Duration = Duration::from_secs(20);

/// The numbers of nodes, each with its rates of events.
const LOADS: [(usize, [u32; 2]); 2] = [(1, [290, 1_650]), (3, [0, 130])];

/// The goal for a single node's memory.
const RESIDENT_MB_MAX: f64 = 116.0;

/// A build's nodes, and their bot.
struct Contender {
    /// Its part of a figure's name, which is empty for this build.
    build: String,
    cluster: Cluster,
    bot: Child,
}

/// What has been used so far, or in a second of a round.
struct Usage {
    node_seconds: f64,
    bot_seconds: f64,
    written_bytes: f64,
    packets: f64,
}

/// The programs in `beside` and this build take turns.
pub(crate) fn measure(report: &mut Report, rounds: u32, beside: &[PathBuf]) -> Result<(), Failure> {
    eprintln!("the nodes of a discord.js bot with {GUILDS} guilds, {rounds} rounds");
    Runtime::new()?.block_on(async {
        for (nodes, rates) in LOADS {
            let mut contenders =
                vec![Contender::start(Path::new(PROGRAM), String::new(), nodes).await?];
            for program in beside {
                let build = format!(", {}", program.display());
                contenders.push(Contender::start(program, build, nodes).await?);
            }
            // The first moves of shards, and the copies for their standbys, are no part of the cost.
            sleep(if nodes > 1 { BALANCES_WITHIN } else { SETTLES_FOR }).await;
            for rate in rates {
                compare(report, &contenders, rate, rounds).await?;
            }
        }
        Ok(())
    })
}

async fn compare(
    report: &mut Report,
    contenders: &[Contender],
    rate: u32,
    rounds: u32,
) -> Result<(), Failure> {
    let mut usages: Vec<_> = contenders.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (contender, usages) in contenders.iter().zip(&mut usages) {
            usages.push(contender.round(rate).await?);
        }
    }
    let load = format!("nodes: {}, events: {rate}/s", contenders[0].cluster.nodes.count());
    for (Contender { build, cluster, .. }, usages) in contenders.iter().zip(&usages) {
        let name = |what| format!("{load}{build}, {what}");
        let each = |figure: fn(&Usage) -> f64| usages.iter().map(figure).collect::<Vec<_>>();
        report.add(
            name("all nodes"),
            "% of a core",
            None,
            each(|usage| usage.node_seconds * 100.0),
        );
        if rate > 0 {
            report.add(
                name("processor, to the bot's"),
                "ratio",
                None,
                each(|usage| usage.node_seconds / usage.bot_seconds),
            );
        }
        report.add(name("between the nodes"), "packets/s", None, each(|usage| usage.packets));
        // Over all rounds, because a median would leave out the rare rewrites of whole files.
        let written = each(|usage| usage.written_bytes).iter().sum::<f64>()
            / (usages.len() * cluster.nodes.count()) as f64;
        report.add(name("written by a node"), "GB/day", None, vec![written * 86_400.0 / 1e9]);
        let resident = cluster.nodes.running().map(|node| Ok(cluster.resident(node)? / 1e6));
        let resident = resident.collect::<Result<_, Failure>>()?;
        report.add(name("resident"), "MB", Some(Goal::AtMost(RESIDENT_MB_MAX)), resident);
    }
    for (Contender { build, .. }, other) in contenders.iter().zip(&usages).skip(1) {
        let ratios =
            usages[0].iter().zip(other).map(|(own, other)| own.node_seconds / other.node_seconds);
        report.add(
            format!("{load}{build}, this build's processor time to its"),
            "ratio",
            None,
            ratios.collect(),
        );
    }
    Ok(())
}

impl Contender {
    async fn start(program: &Path, build: String, nodes: usize) -> Result<Self, Failure> {
        let options = Options {
            guilds: GUILDS,
            recommended_shards: ShardTotal::new(SHARDS)?,
            event_rate: 0.0,
            ..Options::default()
        };
        let mut edge = EdgeOptions::default();
        edge.tls = true;
        let simulator = Simulator::start_behind(edge, options).await?;
        simulator.use_real_sizes();
        // Otherwise each answer to a command would cost a handshake.
        let mut limits = RestLimits::default();
        limits.keeps_alive = true;
        simulator.set_rest_limits(Some(limits));
        simulator.inject(Fault::Withhold { events: ["INTERACTION_CREATE".to_owned()].into() })?;
        let intents = format!("--intents={INTENTS}");
        let cluster =
            Cluster::start_program(program, simulator, nodes, SHARDS as usize, &[&intents]).await?;
        Ok(Self { build, bot: start_bot(&cluster).await?, cluster })
    }

    async fn round(&self, rate: u32) -> Result<Usage, Failure> {
        let Cluster { simulator, nodes, .. } = &self.cluster;
        nodes.are_whole().await;
        let guilds: Vec<_> = nodes
            .shards
            .shards()
            .flat_map(|shard| simulator.guild_ids(shard, nodes.shards))
            .collect();
        let measured = async {
            sleep(SETTLES_FOR).await;
            let before = self.usage().await?;
            sleep(ROUND).await;
            let after = self.usage().await?;
            let per_second = |figure: fn(&Usage) -> f64| {
                (figure(&after) - figure(&before)) / ROUND.as_secs_f64()
            };
            Ok(Usage {
                node_seconds: per_second(|usage| usage.node_seconds),
                bot_seconds: per_second(|usage| usage.bot_seconds),
                written_bytes: per_second(|usage| usage.written_bytes),
                packets: per_second(|usage| usage.packets),
            })
        };
        simulator.set_event_rate(rate.saturating_sub(10).into());
        let usage = tokio::select! {
            () = send_commands(simulator, &guilds), if rate > 0 => Err("the bot has no guilds".into()),
            usage = measured => usage,
        };
        simulator.set_event_rate(0.0);
        usage
    }

    async fn usage(&self) -> Result<Usage, Failure> {
        let cluster = &self.cluster;
        let bot = self.bot.id().ok_or("the bot has ended")?;
        Ok(Usage {
            packets: cluster.packets().await?,
            node_seconds: cluster.processor_time()?.as_secs_f64(),
            bot_seconds: processor_time(&bot.to_string())?.as_secs_f64(),
            written_bytes: cluster
                .nodes
                .running()
                .map(|node| written(&cluster.process(node)))
                .sum::<Result<_, _>>()?,
        })
    }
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
