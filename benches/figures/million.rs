//! The copies of a million guilds on three nodes.

use std::time::Duration;

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator},
};
use tokio::{
    runtime::Runtime,
    time::{Instant, sleep},
};

use crate::{
    Failure,
    child::{established, until},
    cluster::Cluster,
    report::{Goal, Report},
};

const SHARDS: u32 = 448;

const GUILDS: u64 = 1_000_000;

const EVENTS_PER_SECOND: f64 = 1_000.0;

/// Shards that identify at once, as Discord allows it for a bot of this size.
const CONCURRENCY: u32 = 16;

/// The daily limit for a bot of this size.
const IDENTIFIES_A_DAY: u32 = 5_000;

const WHOLE_WITHIN: Duration = Duration::from_secs(900);

/// The nodes set their gauges more often than this.
const STAYS_FOR: Duration = Duration::from_secs(2);

const LOOK_EVERY: Duration = Duration::from_millis(100);

const NAME: &str = "1,000,000 guilds on three nodes";

pub(crate) fn measure(report: &mut Report) -> Result<(), Failure> {
    eprintln!("{SHARDS} shards with {GUILDS} guilds on three nodes");
    Runtime::new()?.block_on(run(report))
}

async fn run(report: &mut Report) -> Result<(), Failure> {
    let options = Options {
        guilds: GUILDS,
        recommended_shards: ShardTotal::new(SHARDS)?,
        event_rate: EVENTS_PER_SECOND,
        max_concurrency: CONCURRENCY,
        session_start_total: IDENTIFIES_A_DAY,
        session_start_remaining: IDENTIFIES_A_DAY,
        ..Options::default()
    };
    let simulator = Simulator::start(options).await?;

    // 1. The first start.
    let began = Instant::now();
    let mut cluster = Cluster::start_with(simulator, SHARDS as usize, true).await?;
    add(report, "first start to all READY", began.elapsed());
    tell_copies(report, &cluster, "first start", began).await?;
    let (mut bytes, mut resident) = (Vec::new(), Vec::new());
    for node in cluster.living() {
        let size = cluster.gauge(node, "apolo_guild_copies_bytes").await;
        bytes.push(size.ok_or("a node does not say how large its copies are")? / 1e9);
        resident.push(cluster.resident(node)? / 1e6);
    }
    report.add(format!("{NAME}: copies on a node's disk"), "GB", None, bytes);
    report.add(format!("{NAME}: a node, resident"), "MB", None, resident);

    // 2. A node is killed, and starts at once.
    let began = Instant::now();
    cluster.kill(0).await?;
    cluster.launch(0)?;
    resumed(&cluster).await?;
    add(report, "restart of a node to all RESUMED", began.elapsed());
    tell_copies(report, &cluster, "restart of a node", began).await?;

    // 3. A node is killed, and stays away.
    let began = Instant::now();
    cluster.kill(1).await?;
    resumed(&cluster).await?;
    add(report, "loss of a node to all RESUMED", began.elapsed());
    tell_copies(report, &cluster, "loss of a node", began).await?;

    for (rule, broken) in cluster.simulator.truth().broken {
        eprintln!("  broken: {rule:?}: {broken:?}");
    }
    Ok(())
}

fn add(report: &mut Report, what: &str, took: Duration) {
    report.add(format!("{NAME}: {what}"), "s", None, vec![took.as_secs_f64()]);
}

/// Waits until the shards of a node that was killed are connected again.
async fn resumed(cluster: &Cluster) -> Result<(), Failure> {
    let all = SHARDS as usize;
    until(&cluster.simulator, "connections are gone", |truth| established(truth) < all).await?;
    until(&cluster.simulator, "all shards resumed", |truth| established(truth) == all).await?;
    Ok(())
}

/// Tells when each node had all guilds of its shards, and when another node had them too.
async fn tell_copies(
    report: &mut Report,
    cluster: &Cluster,
    after: &str,
    began: Instant,
) -> Result<(), Failure> {
    let own = none(cluster, "apolo_guild_copies_lacking").await?;
    add(report, &format!("{after} to all guilds"), own - began);
    let second = none(cluster, "apolo_guild_copies_alone").await?;
    add(report, &format!("{after} to all guilds on two nodes"), second - began);
    let truth = cluster.simulator.truth();
    let goal = Some(Goal::AtMost(SHARDS.into()));
    let (accepted, refused) = (truth.identifies_accepted as f64, truth.identifies_refused as f64);
    report.add(format!("{NAME}: identifies after the {after}"), "", goal, vec![accepted]);
    // A simulator that is short of processor time reads some too late, and then the next one comes too early.
    let goal = Some(Goal::AtMost(0.0));
    report.add(format!("{NAME}: refused ones after the {after}"), "", goal, vec![refused]);
    Ok(())
}

/// Waits until a gauge is 0 on every node, and stays so. Returns since when.
async fn none(cluster: &Cluster, gauge: &str) -> Result<Instant, Failure> {
    let deadline = Instant::now() + WHOLE_WITHIN;
    let mut since = Instant::now();
    while since.elapsed() < STAYS_FOR {
        for node in cluster.living() {
            if cluster.gauge(node, gauge).await != Some(0.0) {
                since = Instant::now();
            }
        }
        if Instant::now() >= deadline {
            return Err(format!("{gauge} has not become 0").into());
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(since)
}
