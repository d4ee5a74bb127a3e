//! Measures the copy of the guilds: how soon a restarted bot is ready with it, and how much space it needs.

use std::{
    fs,
    io::{self, BufRead as _, BufReader},
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator},
};
use futures_util::{SinkExt as _, StreamExt as _};
use harness::NodeProcess;
use serde_json::json;
use tokio::{runtime::Runtime, time::sleep};
use tokio_websockets::{ClientBuilder, Limits, Message};

use crate::{
    Failure,
    cluster::Cluster,
    report::{Goal, Report},
};

/// The number of guilds for the bot that restarts. It has one shard.
const GUILDS: u64 = 2_500;

/// The number of shards and guilds of the large node.
const LARGE: (u32, u64) = (90, 200_000);

/// How often the large node is measured at most. A round takes two minutes.
const SIZE_ROUNDS_MAX: u32 = 3;

/// The time between two kills of the bot. After this, its events count as handled, and the next kill is not considered
/// a crash on the same event.
const SETTLED: Duration = Duration::from_secs(3);

/// If the copy has not grown for this long, it is complete.
const WRITTEN: Duration = Duration::from_secs(10);

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("a discord.js bot with {GUILDS} guilds, {rounds} restarts");
    Runtime::new()?.block_on(restarts(report, rounds))?;
    let (shards, guilds) = LARGE;
    eprintln!("{shards} shards with {guilds} guilds, with the copy of them and without");
    Runtime::new()?.block_on(sizes(report, rounds.min(SIZE_ROUNDS_MAX)))
}

/// Starts one of the tests' bots, and waits until it is ready.
fn start_bot(url: &str) -> Result<NodeProcess, Failure> {
    let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries/bot_discordjs.mjs");
    let mut child = Command::new("node")
        .arg(place)
        .env("APOLO_DISCORD_URL", url)
        .env("DISCORD_TOKEN", "a.benchmark.token")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let output = child.stdout.take().ok_or("no output")?;
    let bot = NodeProcess(child);
    let mut said = String::new();
    let mut output = BufReader::new(output);
    output.read_line(&mut said)?;
    // The rest of the output has to be read, or the bot ends with an error.
    thread::spawn(move || io::copy(&mut output, &mut io::sink()));
    if said.starts_with(r#"{"event":"ready""#) { Ok(bot) } else { Err(said.into()) }
}

async fn restarts(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let options = Options { guilds: GUILDS, event_rate: 100.0, ..Options::default() };
    let simulator = Simulator::start(options).await?;
    let node = Cluster::start(simulator, 1, 1, &["--wait-for=bot"]).await?;
    let address = node.nodes.gateway(0);
    let url = format!("http://{address}");
    // The first start includes waiting for Discord's guilds.
    let mut bot = start_bot(&url)?;
    let mut took = Vec::new();
    for _ in 0..rounds {
        sleep(SETTLED).await;
        drop(bot);
        let began = Instant::now();
        bot = start_bot(&url)?;
        took.push(began.elapsed().as_secs_f64());
    }
    drop(bot);
    let mut own = Vec::new();
    for _ in 0..rounds {
        sleep(SETTLED).await;
        own.push(read_guilds(address).await?.as_secs_f64());
    }
    let name = "a discord.js bot with 2,500 guilds restarts";
    report.add(format!("{name}: until ready"), "s", Some(Goal::AtMost(3.0)), took);
    report.add(format!("{name}: the node's part"), "s", Some(Goal::AtMost(0.3)), own);
    let identifies = node.simulator.truth().identifies_accepted;
    if identifies == 1 { Ok(()) } else { Err(format!("{identifies} identifies").into()) }
}

/// Connects like a bot, but only counts the guilds. Returns the time from IDENTIFY to the last one.
async fn read_guilds(node: SocketAddr) -> Result<Duration, Failure> {
    let uri = format!("ws://{node}/?v=10&encoding=json").parse()?;
    let builder = ClientBuilder::from_uri(uri).limits(Limits::unlimited());
    let (mut socket, _) = builder.connect().await?;
    let identify = json!({ "op": 2, "d": {
        "token": "a.benchmark.token",
        "properties": { "os": "linux" },
        "shard": [0, 1],
        "intents": 1,
    } });
    socket.send(Message::text(identify.to_string())).await?;
    let began = Instant::now();
    let mut guilds = 0;
    while guilds < GUILDS {
        let message = socket.next().await.ok_or("the node hung up")??;
        let text = message.as_text().unwrap_or_default();
        guilds += u64::from(text.contains(r#""t":"GUILD_CREATE""#));
    }
    Ok(began.elapsed())
}

/// What the large node uses once it has all guilds, in bytes.
struct NodeSize {
    disk: f64,
    resident: f64,
    peak: f64,
}

async fn sizes(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let mut disk = Vec::new();
    let mut resident = Vec::new();
    let mut peak = Vec::new();
    let mut added = Vec::new();
    for _ in 0..rounds {
        let without = large_node("--guild-state=off").await?;
        let with = large_node("--guild-state=on").await?;
        disk.push(with.disk / 1e9);
        resident.push(with.resident / 1e6);
        peak.push(with.peak / 1e6);
        added.push((with.resident - without.resident) / 1e6);
    }
    report.add("200,000 guilds: their copy on disk", "GB", None, disk);
    report.add("200,000 guilds: node, peak while they arrive", "MB", None, peak);
    report.add("200,000 guilds: node, resident", "MB", None, resident);
    report.add(
        "200,000 guilds: what their copy adds to it",
        "MB",
        Some(Goal::AtMost(120.0)),
        added,
    );
    Ok(())
}

async fn large_node(switch: &str) -> Result<NodeSize, Failure> {
    let (shards, guilds) = LARGE;
    let options = Options {
        guilds,
        recommended_shards: ShardTotal::new(shards)?,
        event_rate: 0.0,
        ..Options::default()
    };
    let simulator = Simulator::start(options).await?;
    let node = Cluster::start(simulator, 1, shards as usize, &[switch]).await?;
    let data = &node.nodes.data_dirs[0];
    let mut before = None;
    // This also waits until all guilds have arrived.
    loop {
        sleep(WRITTEN).await;
        let disk = size(&data.join("guilds"))?;
        if before.replace(disk) == Some(disk) {
            return Ok(NodeSize { disk, resident: node.resident(0)?, peak: node.peak(0)? });
        }
    }
}

/// The size of the files in a directory, in bytes. 0 if it does not exist.
fn size(directory: &Path) -> Result<f64, Failure> {
    let mut bytes = 0;
    if directory.exists() {
        for file in fs::read_dir(directory)? {
            // The file may have been replaced since it was listed.
            bytes += file?.metadata().map_or(0, |found| found.len());
        }
    }
    Ok(bytes as f64)
}
