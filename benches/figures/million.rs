//! The copies of up to a million guilds on three nodes, with a bot on the gateway of one.

use std::{fs, thread::available_parallelism, time::Duration};

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator},
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    time::Instant,
};

use crate::{
    Failure,
    cluster::{Cluster, NODES, established, until},
    gateway_client::{Arrivals, Client},
    report::{Goal, Report},
    usage::processor_time,
};

/// The guilds and the shards of one bot shard. A million guilds have 64 bot shards, and 448 shards.
const BOT_SHARD: (u32, u32) = (15_625, 7);

/// The node that has the connections of the bot. It is never killed.
const ENTRY: usize = 2;

const EVENTS_PER_SECOND: f64 = 1_000.0;

/// Shards that identify at once, as Discord allows it for a bot of this size.
const CONCURRENCY: u32 = 16;

/// The daily limit for a bot of this size.
const IDENTIFIES_A_DAY: u32 = 5_000;

/// The bot connects after the start, and the shards must not wait for it.
const FLAGS: &[&str] = &["--wait-for", "none"];

/// The name of the bot's threads. The simulator has the others of this process.
const BOT_THREAD: &str = "bot";

const NAME: &str = "many guilds on three nodes";

pub(crate) fn measure(report: &mut Report, guilds: u32) -> Result<(), Failure> {
    let bot_threads = Builder::new_multi_thread().thread_name(BOT_THREAD).enable_all().build()?;
    Runtime::new()?.block_on(run(report, guilds, bot_threads.handle()))
}

async fn run(report: &mut Report, guilds: u32, bot_threads: &Handle) -> Result<(), Failure> {
    let bot_shards = guilds.div_ceil(BOT_SHARD.0);
    let shards = bot_shards * BOT_SHARD.1;
    eprintln!("{shards} shards with {guilds} guilds on three nodes");
    let options = Options {
        guilds: guilds.into(),
        recommended_shards: ShardTotal::new(shards)?,
        event_rate: EVENTS_PER_SECOND,
        max_concurrency: CONCURRENCY,
        session_start_total: IDENTIFIES_A_DAY,
        session_start_remaining: IDENTIFIES_A_DAY,
        ..Options::default()
    };
    let simulator = Simulator::start(options).await?;

    // 1. The first start.
    let began = Instant::now();
    let mut cluster = Cluster::start(simulator, NODES, shards as usize, FLAGS).await?;
    add(report, "first start to all READY", began.elapsed());
    tell_copies(report, &cluster, "first start", began).await?;
    let bot = start_bot(report, &cluster, bot_shards, bot_threads).await;
    let bot = bot.map_err(|error| format!("{error}\n{}", cluster.nodes.last_lines()))?;
    let mut bytes = Vec::new();
    let mut resident = Vec::new();
    for node in cluster.nodes.running() {
        let size = cluster.gauge(node, "apolo_guild_copies_bytes").await;
        bytes.push(size.ok_or("a node does not say how large its copies are")? / 1e9);
        resident.push(cluster.resident(node)? / 1e6);
    }
    report.add(format!("{NAME}: copies on a node's disk"), "GB", None, bytes);
    report.add(format!("{NAME}: a node, resident"), "MB", None, resident);
    tell_peaks(report, &cluster, "first start")?;

    // 2. A node is killed, and starts at once.
    let began = Instant::now();
    cluster.kill(0);
    cluster.nodes.run(0);
    resumed(&cluster).await?;
    add(report, "restart of a node to all RESUMED", began.elapsed());
    tell_copies(report, &cluster, "restart of a node", began).await?;

    // 3. A node is killed, and stays away.
    let began = Instant::now();
    cluster.kill(1);
    resumed(&cluster).await?;
    add(report, "loss of a node to all RESUMED", began.elapsed());
    tell_copies(report, &cluster, "loss of a node", began).await?;
    tell_peaks(report, &cluster, "loss of a node")?;
    try_join_all(bot.into_iter().map(Client::close)).await?;

    for (rule, broken) in cluster.simulator.truth().broken {
        eprintln!("  broken: {rule:?}: {broken:?}");
    }
    Ok(())
}

/// Starts as many bot shards at once as there are cores, as apolo has a sharding manager do.
async fn start_bot(
    report: &mut Report,
    cluster: &Cluster,
    bot_shards: u32,
    bot_threads: &Handle,
) -> Result<Vec<Client>, Failure> {
    let url = harness::bot::url(cluster.nodes.gateway(ENTRY));
    let cores = available_parallelism()?.get();
    let start = |index: u32| {
        let url = url.clone();
        let started = bot_threads.spawn(async move {
            Client::start(&url, [index, bot_shards], &Arrivals::default(), Duration::ZERO).await
        });
        async move {
            let client: Result<Client, Failure> = started.await?;
            client
        }
    };

    let began = Instant::now();
    let nodes_before = cluster.processor_time()?;
    let bot: Vec<Client> =
        stream::iter(0..bot_shards).map(start).buffer_unordered(cores).try_collect().await?;
    let took = began.elapsed();
    let by_bot = bot_processor_time()?;
    let by_nodes = cluster.processor_time()? - nodes_before;

    add(report, "the bot gets its guilds", took);
    add(report, "the bot's processor time for that", by_bot);
    add(report, "the nodes' processor time for that", by_nodes);
    let ratio = took.div_duration_f64(by_bot + by_nodes);
    let goal = Some(Goal::AtMost(1.3));
    let name = format!("{NAME}: the bot's start, to that processor time");
    report.add(name.as_str(), "ratio", goal, vec![ratio]);
    report.add(format!("{name} on {cores} cores"), "ratio", goal, vec![ratio * cores as f64]);
    Ok(bot)
}

fn bot_processor_time() -> Result<Duration, Failure> {
    let mut used = Duration::ZERO;
    for thread in fs::read_dir("/proc/self/task")? {
        let thread = thread?;
        // A thread of the simulator may have ended since it was listed.
        let name = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        if name.trim_end() == BOT_THREAD {
            used += processor_time(&format!("self/task/{}", thread.file_name().display()))?;
        }
    }
    Ok(used)
}

fn add(report: &mut Report, what: &str, took: Duration) {
    report.add(format!("{NAME}: {what}"), "s", None, vec![took.as_secs_f64()]);
}

fn tell_peaks(report: &mut Report, cluster: &Cluster, after: &str) -> Result<(), Failure> {
    let peaks = cluster.nodes.running().map(|node| Ok(cluster.peak(node)? / 1e6));
    let peaks = peaks.collect::<Result<_, Failure>>()?;
    report.add(format!("{NAME}: a node's peak after the {after}"), "MB", None, peaks);
    Ok(())
}

/// Waits until the shards of a node that was killed are connected again.
async fn resumed(cluster: &Cluster) -> Result<(), Failure> {
    let all = cluster.shards;
    until(&cluster.simulator, "connections are gone", |truth| established(truth) < all).await?;
    cluster.connected().await.map(drop)
}

/// Tells when each node had all guilds of its shards, and when another node had them too.
async fn tell_copies(
    report: &mut Report,
    cluster: &Cluster,
    after: &str,
    began: Instant,
) -> Result<(), Failure> {
    let own = cluster.until_zero("apolo_guild_copies_lacking").await?;
    add(report, &format!("{after} to all guilds"), own - began);
    let second = cluster.until_zero("apolo_guild_copies_alone").await?;
    add(report, &format!("{after} to all guilds on two nodes"), second - began);
    let truth = cluster.simulator.truth();
    let goal = Some(Goal::AtMost(cluster.shards as f64));
    let accepted = truth.identifies_accepted as f64;
    let refused = truth.identifies_refused as f64;
    report.add(format!("{NAME}: identifies after the {after}"), "", goal, vec![accepted]);
    // A simulator that is short of processor time reads some too late, and then the next one comes too early.
    let goal = Some(Goal::AtMost(0.0));
    report.add(format!("{NAME}: refused ones after the {after}"), "", goal, vec![refused]);
    Ok(())
}
