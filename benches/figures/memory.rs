//! Measures the memory of a node with idle shards, and with the maximum amount of data.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator},
};
use reqwest::StatusCode;
use serde_json::json;
use tokio::{runtime::Runtime, time::sleep};

use crate::{
    Failure,
    cluster::Cluster,
    report::{Goal, Report},
};

const FEW: u32 = 1;
const MANY: u32 = 129;

/// The maximum size of the key-value data.
const STORE_BYTES: f64 = 64.0 * 1024.0 * 1024.0;

/// The maximum size of all jobs.
const JOBS_BYTES: f64 = 48.0 * 1024.0 * 1024.0;

/// A node may use this many times the size of what is stored.
const TIMES_MAX: f64 = 5.0;

/// The number of jobs in one request.
const JOBS_AT_ONCE: usize = 128;

const VALUE_BYTES: usize = 60_000;

/// The pause after the last READY, so that memory for the start has been released.
const SETTLE: Duration = Duration::from_secs(5);

/// What is filled.
#[derive(Clone, Copy, Debug)]
enum Full {
    Keys,
    KeysAndJobs,
}

/// One guild for each shard, and almost no events.
fn idle() -> Options {
    Options {
        guilds: u64::from(MANY),
        recommended_shards: ShardTotal::ONE,
        event_rate: 0.01,
        max_concurrency: 64,
        session_start_total: 100_000,
        session_start_remaining: 100_000,
        ..Options::default()
    }
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("memory of an idle shard, {rounds} rounds");
    let mut shards = Vec::new();
    let mut nodes = Vec::new();
    for _ in 0..rounds {
        let few = Runtime::new()?.block_on(resident(FEW))?;
        let many = Runtime::new()?.block_on(resident(MANY))?;
        shards.push((many - few) / f64::from(MANY - FEW) / 1e6);
        nodes.push(few / 1e6);
    }
    report.add("node with one idle shard, resident", "MB", None, nodes);
    report.add("each further idle shard, resident", "MB", Some(Goal::AtMost(1.0)), shards);

    for what in [Full::Keys, Full::KeysAndJobs] {
        let mut all: [Vec<f64>; 3] = Default::default();
        for _ in 0..rounds {
            let figures = Runtime::new()?.block_on(filled(what))?;
            all.iter_mut().zip(figures).for_each(|(all, figure)| all.push(figure));
        }
        let (name, stored) = match what {
            Full::Keys => ("a full key-value store", STORE_BYTES),
            Full::KeysAndJobs => ("a full key-value store and job queue", STORE_BYTES + JOBS_BYTES),
        };
        let goal = Some(Goal::AtMost(TIMES_MAX * stored / 1e6));
        let [running, restarted, start] = all;
        report.add(format!("node with {name}, peak"), "MB", goal, running);
        report.add("the same after kill -9 and a start, peak", "MB", goal, restarted);
        report.add("from this start until its shard has resumed", "s", None, start);
    }
    let jobs = (0..rounds).map(|_| Runtime::new()?.block_on(waiting_job()));
    report.add("a waiting job of 128 bytes, resident", "B", None, jobs.collect::<Result<_, _>>()?);
    Ok(())
}

/// What a full queue adds to a node's memory, for each job. This includes the log that has brought them.
async fn waiting_job() -> Result<f64, Failure> {
    let node = Cluster::start(Simulator::start(idle()).await?, 1, FEW as usize, &[]).await?;
    let empty = node.resident(0)?;
    let jobs = add_jobs(&node.nodes.data_dirs[0]).await?;
    sleep(SETTLE).await;
    Ok((node.resident(0)? - empty) / jobs as f64)
}

/// Fills a node. Returns its peak memory in MB before and after a `kill -9`, and the seconds that it took to start again.
async fn filled(what: Full) -> Result<[f64; 3], Failure> {
    let mut node = Cluster::start(Simulator::start(idle()).await?, 1, FEW as usize, &[]).await?;
    let data = node.nodes.data_dirs[0].clone();
    let value = "x".repeat(VALUE_BYTES);
    let mut keys = 0;
    while put(&data, keys, &value)? {
        keys += 1;
    }
    if f64::from(keys) * (VALUE_BYTES as f64) < 0.9 * STORE_BYTES {
        return Err(format!("the store took only {keys} values").into());
    }
    if matches!(what, Full::KeysAndJobs) {
        eprintln!("  {} jobs are added", add_jobs(&data).await?);
    }
    sleep(SETTLE).await;
    let running = node.peak(0)?;

    let took_ms = node.restart().await?;
    sleep(SETTLE).await;
    Ok([running / 1e6, node.peak(0)? / 1e6, took_ms / 1e3])
}

/// Writes a value. Returns `false` if there is no space left.
fn put(data: &Path, key: u32, value: &str) -> Result<bool, Failure> {
    let status = Command::new(env!("CARGO_BIN_EXE_apolo"))
        .args(["kv", "put", &key.to_string(), value, "--data-dir"])
        .arg(data)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    Ok(status.success())
}

/// Adds small jobs until there is no space left. Returns their number.
async fn add_jobs(data: &Path) -> Result<usize, Failure> {
    let client = reqwest::Client::builder().unix_socket(data.join("apolo.sock")).build()?;
    let job = json!({"queue": "bench", "name": "noop", "data": "A".repeat(128)});
    let request = json!({"add": {"jobs": vec![job; JOBS_AT_ONCE]}});
    let mut added = 0;
    loop {
        let answer = client.post("http://localhost/api/v1/jobs").json(&request).send().await?;
        match answer.status() {
            status if status.is_success() => added += JOBS_AT_ONCE,
            StatusCode::CONFLICT => return Ok(added),
            status => return Err(format!("{status}: {}", answer.text().await?).into()),
        }
    }
}

async fn resident(total: u32) -> Result<f64, Failure> {
    let node = Cluster::start(Simulator::start(idle()).await?, 1, total as usize, &[]).await?;
    sleep(SETTLE).await;
    node.resident(0)
}
