//! Measures how long a start takes: from nothing to READY, and from a kill to RESUMED.

use std::time::Duration;

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator},
};
use tokio::{runtime::Runtime, time::sleep};

use crate::{
    Failure,
    cluster::Cluster,
    report::{Goal, Report},
};

const SHARDS: u32 = 64;
const CONCURRENCY: u32 = 16;

/// The number of restarts after each first start.
const RESTARTS: usize = 10;

/// The pause before a kill. A session can only be resumed after it was committed, which is a little after READY.
const DURABLE: Duration = Duration::from_secs(2);

/// Discord's limits allow 16 identifies, and the next 16 five seconds later, so no start can be faster than this.
const SCHEDULE_MS: f64 = (SHARDS / CONCURRENCY - 1) as f64 * 5_000.0;

fn discord() -> Result<Options, Failure> {
    Ok(Options {
        guilds: u64::from(SHARDS) * 1_000,
        recommended_shards: ShardTotal::new(SHARDS)?,
        event_rate: 2_000.0,
        max_concurrency: CONCURRENCY,
        ..Options::default()
    })
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("starts of {SHARDS} shards, {rounds} rounds and {RESTARTS} restarts in each");
    let mut starts = Vec::new();
    let mut restarts = Vec::new();
    for _ in 0..rounds {
        Runtime::new()?.block_on(round(&mut starts, &mut restarts))?;
    }
    let ratios = starts.iter().map(|ms| ms / SCHEDULE_MS).collect();
    let name = format!("{SHARDS} shards, process start to all READY");
    report.add(name.as_str(), "s", None, starts.iter().map(|ms| ms / 1e3).collect());
    report.add(
        format!("{name}, of what Discord allows"),
        "ratio",
        Some(Goal::AtMost(1.05)),
        ratios,
    );
    report.add(
        format!("{SHARDS} shards, restart after kill -9 to all RESUMED"),
        "s",
        Some(Goal::AtMost(2.0)),
        restarts.iter().map(|ms| ms / 1e3).collect(),
    );
    Ok(())
}

async fn round(starts: &mut Vec<f64>, restarts: &mut Vec<f64>) -> Result<(), Failure> {
    let simulator = Simulator::start(discord()?).await?;
    let began = simulator.truth().at_ms;
    let mut node = Cluster::start(simulator, 1, SHARDS as usize, &[]).await?;
    starts.push((node.connected().await? - began) as f64);
    for _ in 0..RESTARTS {
        sleep(DURABLE).await;
        restarts.push(node.restart().await?);
    }
    let truth = node.simulator.truth();
    if truth.identifies_accepted != u64::from(SHARDS) || !truth.broken.is_empty() {
        let identifies = truth.identifies_accepted;
        let broken = truth.broken;
        return Err(
            format!("{identifies} identifies instead of {SHARDS}, broken: {broken:?}").into()
        );
    }
    Ok(())
}
