//! Measures `apolo status` while thousands of shards start on one node.

use std::{path::Path, time::Duration};

use harness::free_address;
use tempfile::TempDir;
use tokio::{
    process::Command,
    runtime::Runtime,
    time::{Instant, sleep},
};

use crate::{
    Failure,
    cluster::PROGRAM,
    mortal,
    report::{Goal, Report},
};

const SHARD_COUNTS: [u32; 2] = [1_000, 10_000];

/// For how long the node is asked, from the moment at which it has its socket.
const WATCHED_FOR: Duration = Duration::from_secs(90);

/// The pause between two calls.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// How long the node may take to open its socket, and how often that is checked.
const LISTENS_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(crate) fn measure(report: &mut Report) -> Result<(), Failure> {
    for shards in SHARD_COUNTS {
        eprintln!("the status while {shards} shards start");
        let seconds = Runtime::new()?.block_on(watch_start(shards))?;
        let slowest = seconds.iter().copied().fold(0.0, f64::max);
        let name = format!("{shards} shards start: apolo status");
        report.add(name.as_str(), "s", None, seconds);
        report.add(format!("{name}, the slowest"), "s", Some(Goal::AtMost(1.0)), vec![slowest]);
    }
    Ok(())
}

/// Returns the seconds that each call has taken.
async fn watch_start(shards: u32) -> Result<Vec<f64>, Failure> {
    let folder = TempDir::new()?;
    let data_dir = folder.path().join("data");
    let discord = free_address();
    let _simulator = mortal::command(PROGRAM, &folder.path().join("simulator.log"))?
        .args(["simulate", &format!("--port={}", discord.port()), &format!("--shards={shards}")])
        .args([format!("--guilds={}", 10 * shards), format!("--identifies={}", 2 * shards)])
        .spawn()?;
    let ports =
        ["http", "quic", "gateway", "bot"].map(|key| format!("--{key}-addr={}", free_address()));
    let _node = mortal::command(PROGRAM, &folder.path().join("node.log"))?
        .args(["run", "--wait-for=none", &format!("--discord-api=http://{discord}/api/v10")])
        .args([format!("--total-shards={shards}"), format!("--data-dir={}", data_dir.display())])
        .args(ports)
        .env("DISCORD_TOKEN", "a.benchmark.token")
        .spawn()?;

    let late = Instant::now() + LISTENS_WITHIN;
    while !data_dir.join("apolo.sock").exists() {
        if Instant::now() >= late {
            return Err("the node has not opened its socket".into());
        }
        sleep(LOOK_EVERY).await;
    }

    let end = Instant::now() + WATCHED_FOR;
    let mut seconds = Vec::new();
    let mut last = String::new();
    while Instant::now() < end {
        let began = Instant::now();
        last = status(&data_dir).await?;
        seconds.push(began.elapsed().as_secs_f64());
        sleep(ASK_EVERY).await;
    }
    eprintln!("{last}");
    Ok(seconds)
}

/// What the command prints. A node that starts is not healthy, so only a missing answer is a failure.
async fn status(data_dir: &Path) -> Result<String, Failure> {
    let output =
        Command::new(PROGRAM).args(["status", "--data-dir"]).arg(data_dir).output().await?;
    if output.stdout.is_empty() {
        return Err(format!("no status: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
