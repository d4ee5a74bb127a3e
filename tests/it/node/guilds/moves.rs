//! Tests that a shard's guilds move with it to another node.

use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use apolo::{
    GuildId, ShardId, ShardTotal, http::StatusView, model::UnixMillis, simulator::Simulator,
    transport::CertificateAuthority,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::{
    consumer::guilds::comparable,
    operate::support::{DEADLINE, free_address},
};

use super::Duration;

const NODES: usize = 3;
const SHARDS: u32 = 6;

/// Events per second of all shards together.
const RATE: f64 = 200.0;

/// Nodes in their own processes, with one simulator.
struct Cluster {
    discord: Simulator,
    directory: TempDir,
    nodes: Vec<Node>,
}

struct Node {
    data: PathBuf,
    http: SocketAddr,
    process: Option<Child>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Cluster {
    /// Starts a cluster, and waits until all shards run and their guilds have a second copy.
    async fn whole() -> Self {
        let options = crate::small_bot::options(SHARDS, RATE);
        let discord = Simulator::start(options).await.expect("the simulator starts");
        let directory = TempDir::new().expect("a directory");
        let ca = directory.path().join("ca");
        CertificateAuthority::create(&ca, UnixMillis::now()).expect("an authority");
        let peers: Vec<_> = (0..NODES).map(|_| free_address()).collect();
        let mut cluster = Self { discord, directory, nodes: Vec::new() };
        for (nth, quic) in peers.iter().enumerate() {
            let node = cluster.start(nth, *quic, &peers, &ca);
            cluster.nodes.push(node);
        }
        cluster.has_settled().await;
        cluster
    }

    fn start(&self, nth: usize, quic: SocketAddr, peers: &[SocketAddr], ca: &Path) -> Node {
        let data = self.directory.path().join(nth.to_string());
        let http = free_address();
        let mut command = Command::new(env!("CARGO_BIN_EXE_apolo"));
        command.arg("join").args(peers.iter().map(ToString::to_string)).env_clear();
        command.arg(format!("--expect={NODES}")).arg(format!("--name=node-{nth}"));
        command.arg(format!("--quic-addr={quic}")).arg(format!("--http-addr={http}"));
        command.arg(format!("--bot-addr={}", free_address())).arg("--discord-addr=none");
        // No bot is connected. Events that waited for one would stop the shards after some seconds.
        command.arg("--wait-for=none");
        command.arg("--data-dir").arg(&data).arg("--ca-dir").arg(ca);
        command.env("DISCORD_TOKEN", "any").env("DISCORD_API", self.discord.api_url());
        command.env("APOLO_BOT_TOKEN", "secret");
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().expect("the binary was built for this test");
        Node { data, http, process: Some(process) }
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.process.is_some())
    }

    /// Waits until every shard is connected and its guilds are on two nodes.
    async fn has_settled(&self) {
        until("a second copy of all guilds", || {
            let view = self.running().find_map(|node| node.status());
            let ready = view.and_then(|view| view.health).map_or(0, |health| health.ready_shards);
            let metric =
                |name| self.running().map(|node| node.metric(name)).collect::<Option<Vec<_>>>();
            let none = |name| metric(name).is_some_and(|counts| counts.iter().all(|it| *it == 0.0));
            ready == SHARDS
                && none("apolo_guild_copies_alone")
                && none("apolo_guild_copies_lacking")
        })
        .await;
    }

    /// The number of the node that runs the most shards.
    fn busiest(&self) -> usize {
        let view = self.running().find_map(|node| node.status()).expect("a node answers");
        let busiest = view.nodes.iter().max_by_key(|node| node.shards).expect("a node");
        assert!(busiest.shards > 0);
        busiest.name.trim_start_matches("node-").parse().expect("a number")
    }

    /// Checks that each guild is on a node as the simulator has it, and that this cost no identify and no survey.
    async fn has_every_guild(&self) {
        self.discord.set_event_rate(0.0);
        let total = ShardTotal::new(SHARDS).expect("a valid total");
        let ids = (0..SHARDS).flat_map(|shard| self.discord.guild_ids(ShardId(shard), total));
        let truth: BTreeMap<_, _> =
            ids.filter_map(|id| Some((id, comparable(self.discord.guild(id)?)))).collect();
        assert!(truth.len() > 30, "{} guilds", truth.len());
        for (id, guild) in truth {
            let mut last = None;
            let is_same = async {
                // The last events may still be on their way.
                while last.as_ref() != Some(&guild) {
                    sleep(Duration::from_millis(20)).await;
                    last = self.running().find_map(|node| node.guild(id)).map(comparable);
                }
            };
            if timeout(DEADLINE / 3, is_same).await.is_err() {
                assert_eq!(last, Some(guild), "guild {id}");
            }
        }
        for node in self.running() {
            assert_eq!(node.metric("apolo_guild_surveys_total"), None, "a survey was made");
        }
        let truth = self.discord.truth();
        assert_eq!((truth.identifies_accepted, truth.identifies_refused), (SHARDS.into(), 0));
        assert!(truth.broken.is_empty(), "{:?}", truth.broken);
    }
}

impl Node {
    fn apolo(&self, words: &[&str]) -> Option<Vec<u8>> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_apolo"));
        command.args(words).env_clear().arg("--json").arg("--data-dir").arg(&self.data);
        let output = command.output().expect("the binary was built for this test");
        output.status.success().then_some(output.stdout)
    }

    fn status(&self) -> Option<StatusView> {
        serde_json::from_slice(&self.apolo(&["status"])?).ok()
    }

    fn guild(&self, id: GuildId) -> Option<Value> {
        serde_json::from_slice(&self.apolo(&["guild", &id.to_string()])?).ok()
    }

    /// The value of the first metric with this name.
    fn metric(&self, name: &str) -> Option<f64> {
        let mut stream = TcpStream::connect(self.http).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        let line = text.lines().find(|line| line.starts_with(name))?;
        line.rsplit(' ').next()?.parse().ok()
    }
}

async fn until(what: &str, done: impl Fn() -> bool) {
    let waited = async {
        while !done() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(DEADLINE, waited).await.unwrap_or_else(|_| panic!("never came: {what}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guilds_of_a_killed_node_are_on_the_new_owners() {
    let mut cluster = Cluster::whole().await;
    let busiest = cluster.busiest();

    let mut process = cluster.nodes[busiest].process.take().expect("it runs");
    process.kill().expect("it runs");
    process.wait().expect("it has ended");

    cluster.has_settled().await;
    cluster.has_every_guild().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guilds_of_a_node_that_stops_in_order_are_on_the_new_owners() {
    let mut cluster = Cluster::whole().await;
    let busiest = cluster.busiest();

    let mut process = cluster.nodes[busiest].process.take().expect("it runs");
    let stopped = Command::new("kill").arg(process.id().to_string()).status();
    assert!(stopped.expect("a command of every system").success());
    process.wait().expect("it ends");

    cluster.has_settled().await;
    cluster.has_every_guild().await;
}
