//! Measures what a small bot on the cluster's gateway costs each node: without events, and with a few.
//!
//! The four clusters run side by side, because together they use a tenth of a core.

use std::time::Duration;

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator},
};
use futures_util::future::try_join_all;
use tokio::{runtime::Runtime, time::sleep};

use crate::{
    Failure,
    cluster::Cluster,
    gateway_client::{Arrivals, Client},
    report::{Goal, Report},
    usage::{anonymous, processor_time, resident, written},
};

pub(crate) const SHARDS: u32 = 3;

const GUILDS: u64 = 100;

/// The nodes and the events a second of each cluster.
const CLUSTERS: [(usize, u32); 4] = [(1, 0), (3, 0), (1, 20), (3, 20)];

/// How long the work of a start may go on.
const SETTLES_FOR: Duration = Duration::from_secs(15);

/// How long a round lasts. The kernel writes back changed files this often.
const ROUND: Duration = Duration::from_secs(30);

/// What one node has used in one round.
struct Usage {
    core_percent: f64,
    daily_gb: f64,
    resident_mb: f64,
    anonymous_mb: f64,
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("quiet nodes, {rounds} rounds");
    let observed = CLUSTERS.map(|(nodes, per_second)| observe(nodes, per_second, rounds));
    let observed = Runtime::new()?.block_on(try_join_all(observed))?;
    for ((nodes, per_second), usages) in CLUSTERS.into_iter().zip(observed) {
        let mut add = |what: &str, unit, most: Option<f64>, of: fn(&Usage) -> f64| {
            let name = format!("nodes: {nodes}, events: {per_second}/s, {what}");
            report.add(name, unit, most.map(Goal::AtMost), usages.iter().map(of).collect());
        };
        let is_idle = per_second == 0;
        add("processor", "% of a core", is_idle.then_some(0.3), |usage| usage.core_percent);
        add("written", "GB/day", Some(2.0), |usage| usage.daily_gb);
        add("resident", "MB", is_idle.then_some(40.0), |usage| usage.resident_mb);
        add("resident without files", "MB", None, |usage| usage.anonymous_mb);
    }
    Ok(())
}

/// Starts the cluster of a small bot.
pub(crate) async fn start(nodes: usize, per_second: u32) -> Result<Cluster, Failure> {
    let recommended_shards = ShardTotal::new(SHARDS)?;
    let event_rate = per_second.into();
    let options = Options { guilds: GUILDS, recommended_shards, event_rate, ..Options::default() };
    Cluster::start(Simulator::start(options).await?, nodes, SHARDS as usize, &[]).await
}

/// Connects the bot to a node, and waits for its guilds.
pub(crate) async fn connect(cluster: &Cluster, node: usize) -> Result<Client, Failure> {
    let url = harness::bot::url(cluster.nodes.gateway(node));
    Client::start(&url, [0, 1], &Arrivals::default(), Duration::ZERO).await
}

async fn observe(nodes: usize, per_second: u32, rounds: u32) -> Result<Vec<Usage>, Failure> {
    let cluster = start(nodes, per_second).await?;
    let bot = connect(&cluster, 0).await?;
    sleep(SETTLES_FOR).await;
    let mut usages = Vec::new();
    for _ in 0..rounds {
        usages
            .extend(try_join_all(cluster.nodes.running().map(|node| round(&cluster, node))).await?);
    }
    bot.close().await?;
    Ok(usages)
}

async fn round(cluster: &Cluster, node: usize) -> Result<Usage, Failure> {
    let process = cluster.process(node);
    let time = processor_time(&process)?;
    let bytes = written(&process)?;
    sleep(ROUND).await;
    Ok(Usage {
        core_percent: (processor_time(&process)? - time).div_duration_f64(ROUND) * 100.0,
        daily_gb: (written(&process)? - bytes) * Duration::from_hours(24).div_duration_f64(ROUND)
            / 1e9,
        resident_mb: resident(&process)? / 1e6,
        anonymous_mb: anonymous(&process)? / 1e6,
    })
}
