//! A cluster of real nodes (`apolo join`), with a simulated Discord in this process.

use std::{fs, net::SocketAddr, path::PathBuf, time::Duration};

use apolo::{
    UnixMillis,
    http::{RaftRole, StatusView},
    simulator::Simulator,
    transport::CertificateAuthority,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    process::Child,
    time::{Instant, sleep},
};

use crate::{
    Failure,
    child::{established, peak, processor_time, resident, until},
    mortal, ports,
};

/// The usual number of nodes.
pub(crate) const NODES: usize = 3;

/// The token for changes through the nodes' API.
const API_TOKEN: &str = "a.benchmark.api.token";

/// How long the cluster may take to recover or to move shards. It usually takes seconds.
const WELL_WITHIN: Duration = Duration::from_secs(60);

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How long the nodes may take to copy a million guilds.
const ZERO_WITHIN: Duration = Duration::from_secs(900);

/// The nodes set their gauges more often than this.
const STAYS_FOR: Duration = Duration::from_secs(2);

/// How often the metrics are read, which is work for a node with many shards.
const GAUGE_EVERY: Duration = Duration::from_millis(250);

/// A running cluster. One node may be dead.
pub(crate) struct Cluster {
    pub(crate) simulator: Simulator,
    nodes: Vec<Node>,
    pub(crate) shards: usize,
    client: reqwest::Client,
    directory: TempDir,
    has_bots: bool,
    flags: &'static [&'static str],
}

struct Node {
    name: String,
    http: SocketAddr,
    quic: SocketAddr,
    /// Where bots in any library connect, if the cluster has them.
    discord: SocketAddr,
    gateway: SocketAddr,
    process: Option<Child>,
}

/// A line in a node's log.
pub(crate) struct Line {
    /// Milliseconds since 1970.
    pub(crate) at: f64,
    pub(crate) fields: Value,
}

impl Cluster {
    /// Starts all nodes, and waits until every shard is ready.
    pub(crate) async fn start(simulator: Simulator, shards: usize) -> Result<Self, Failure> {
        Self::start_with(simulator, shards, false).await
    }

    /// The same, for bots in any library or without them. For such bots, the nodes keep copies of the guilds.
    pub(crate) async fn start_with(
        simulator: Simulator,
        shards: usize,
        has_bots: bool,
    ) -> Result<Self, Failure> {
        Self::start_nodes(simulator, NODES, shards, has_bots, &[]).await
    }

    /// The same with any number of nodes, and more flags for them.
    pub(crate) async fn start_nodes(
        simulator: Simulator,
        count: usize,
        shards: usize,
        has_bots: bool,
        flags: &'static [&'static str],
    ) -> Result<Self, Failure> {
        let directory = TempDir::new()?;
        CertificateAuthority::create(&directory.path().join("ca"), UnixMillis::now())?;
        let addresses = ports::free(4 * count)?;
        let nodes = (1..).zip(addresses.chunks(4)).map(|(nth, own)| Node {
            name: format!("node-{nth}"),
            http: own[0],
            quic: own[1],
            discord: own[2],
            gateway: own[3],
            process: None,
        });
        let client = reqwest::Client::builder().timeout(Duration::from_secs(5)).build()?;
        let nodes = nodes.collect();
        let mut cluster = Self { simulator, nodes, shards, client, directory, has_bots, flags };
        for node in 0..count {
            cluster.launch(node)?;
        }
        let all = |truth: &_| established(truth) == shards;
        until(&cluster.simulator, "all shards ready", all).await?;
        Ok(cluster)
    }

    pub(crate) fn launch(&mut self, node: usize) -> Result<(), Failure> {
        let peers: Vec<_> = self.nodes.iter().map(|node| node.quic.to_string()).collect();
        let (directory, log) = (self.directory.path(), self.log(node));
        let node = &mut self.nodes[node];
        let [discord, gateway] = [node.discord, node.gateway]
            .map(|address| if self.has_bots { address.to_string() } else { "none".to_owned() });
        let child = mortal::command(env!("CARGO_BIN_EXE_apolo"), &log)?
            .arg("join")
            .args(&peers)
            .args(["--expect", &peers.len().to_string(), "--name", &node.name])
            .args(["--http-addr", &node.http.to_string(), "--quic-addr", &node.quic.to_string()])
            .args(["--total-shards", &self.shards.to_string(), "--log-format", "json"])
            .args(["--bot-addr", "none", "--discord-addr", &discord, "--gateway-addr", &gateway])
            .args(self.flags)
            .arg("--ca-dir")
            .arg(directory.join("ca"))
            .arg("--data-dir")
            .arg(directory.join(&node.name))
            .env("DISCORD_TOKEN", "a.benchmark.token")
            .env("DISCORD_API", self.simulator.api_url())
            .env("APOLO_API_TOKEN", API_TOKEN)
            .spawn()?;
        node.process = Some(child);
        Ok(())
    }

    /// Kills a node with `kill -9`. Returns the time, in milliseconds since 1970.
    pub(crate) async fn kill(&mut self, node: usize) -> Result<f64, Failure> {
        let mut process = self.nodes[node].process.take().ok_or("the node is dead")?;
        let at = UnixMillis::now().0 as f64;
        process.start_kill()?;
        process.wait().await?;
        Ok(at)
    }

    pub(crate) fn name(&self, node: usize) -> &str {
        &self.nodes[node].name
    }

    pub(crate) fn gateway(&self, node: usize) -> SocketAddr {
        self.nodes[node].gateway
    }

    pub(crate) fn per_node(&self, node: usize) -> SocketAddr {
        self.nodes[node].discord
    }

    pub(crate) async fn leader(&self) -> Option<usize> {
        let leader = self.view().await?.leader?;
        self.nodes.iter().position(|node| node.name == leader)
    }

    /// Moves all shards to one node that does not lead, and returns this node.
    pub(crate) async fn gather(&self) -> Result<usize, Failure> {
        let deadline = Instant::now() + WELL_WITHIN;
        let mut asked = None;
        loop {
            let view = self.view().await;
            if let Some(view) = view.filter(|view| is_whole(view, self.nodes.len())) {
                let leads = |node: usize| {
                    let row = view.nodes.iter().find(|row| row.name == self.nodes[node].name);
                    row.is_some_and(|row| row.role == RaftRole::Leader)
                };
                let home = asked.filter(|node| !leads(*node));
                let home = home.or_else(|| (0..self.nodes.len()).find(|node| !leads(*node)));
                let home = home.ok_or("everybody leads")?;
                // A node that has just started answers before it knows the others.
                if asked != Some(home) && self.empty_all_but(home).await.is_ok() {
                    asked = Some(home);
                }
                let name = &self.nodes[home].name;
                let ready = established(&self.simulator.truth()) == self.shards;
                let row = view.nodes.iter().find(|row| row.name == *name);
                if ready && asked == Some(home) && row.is_some_and(|row| row.shards == self.shards)
                {
                    return Ok(home);
                }
            }
            if Instant::now() >= deadline {
                return Err("the shards did not gather on one node".into());
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn view(&self) -> Option<StatusView> {
        let node = self.nodes.iter().find(|node| node.process.is_some())?;
        let answer = self.client.get(format!("http://{}/api/v1/status", node.http)).send();
        answer.await.ok()?.json().await.ok()
    }

    /// Drains all other nodes. A drained node still gets shards if no other node can run them.
    pub(crate) async fn empty_all_but(&self, home: usize) -> Result<(), Failure> {
        for (nth, node) in self.nodes.iter().enumerate() {
            let change = if nth == home { "undrain" } else { "drain" };
            let url = format!("http://{}/api/v1/{change}/{}", self.nodes[home].http, node.name);
            self.client.post(url).bearer_auth(API_TOKEN).send().await?.error_for_status()?;
        }
        Ok(())
    }

    fn log(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("{}.log", self.nodes[node].name))
    }

    /// A gauge of a node that runs.
    pub(crate) async fn gauge(&self, node: usize, name: &str) -> Option<f64> {
        let url = format!("http://{}/metrics", self.nodes[node].http);
        let answer = self.client.get(url).bearer_auth(API_TOKEN).send().await.ok()?;
        let metrics = answer.error_for_status().ok()?.text().await.ok()?;
        let values = metrics.lines().filter_map(|line| line.split_once(' '));
        values.filter(|(found, _)| *found == name).find_map(|(_, value)| value.parse().ok())
    }

    /// Waits until a gauge is 0 on every node, and stays so. Returns since when.
    pub(crate) async fn until_zero(&self, gauge: &str) -> Result<Instant, Failure> {
        let deadline = Instant::now() + ZERO_WITHIN;
        let mut since = Instant::now();
        while since.elapsed() < STAYS_FOR {
            for node in self.living() {
                if self.gauge(node, gauge).await != Some(0.0) {
                    since = Instant::now();
                }
            }
            if Instant::now() >= deadline {
                return Err(format!("{gauge} has not become 0").into());
            }
            sleep(GAUGE_EVERY).await;
        }
        Ok(since)
    }

    /// The nodes that run.
    pub(crate) fn living(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].process.is_some())
    }

    /// A node's resident memory, in bytes.
    pub(crate) fn resident(&self, node: usize) -> Result<f64, Failure> {
        resident(&self.process(node)?)
    }

    /// The most resident memory that a node has had, in bytes.
    pub(crate) fn peak(&self, node: usize) -> Result<f64, Failure> {
        peak(&self.process(node)?)
    }

    /// How long the running nodes together have used the processors.
    pub(crate) fn processor_time(&self) -> Result<Duration, Failure> {
        self.living().map(|node| processor_time(&self.process(node)?)).sum()
    }

    /// The id of a node's process.
    pub(crate) fn process(&self, node: usize) -> Result<String, Failure> {
        let process = self.nodes[node].process.as_ref().and_then(Child::id);
        Ok(process.ok_or("the node is dead")?.to_string())
    }

    /// The log lines of all nodes since this time.
    pub(crate) fn lines(&self, since: f64) -> Result<Vec<Line>, Failure> {
        let mut lines = Vec::new();
        for node in 0..self.nodes.len() {
            let text = fs::read_to_string(self.log(node))?;
            let fields = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let timed = fields.filter_map(|fields| {
                let at: jiff::Timestamp = fields["timestamp"].as_str()?.parse().ok()?;
                Some(Line { at: at.as_microsecond() as f64 / 1e3, fields })
            });
            lines.extend(timed.filter(|line| line.at >= since));
        }
        Ok(lines)
    }
}

impl Line {
    pub(crate) fn says(&self, message: &str) -> bool {
        self.fields["message"].as_str().is_some_and(|said| said.starts_with(message))
    }
}

/// Whether all nodes are there and one of them leads.
fn is_whole(view: &StatusView, nodes: usize) -> bool {
    view.leader.is_some()
        && view.nodes.iter().filter(|row| !row.lost).count() == nodes
        && view.nodes.iter().any(|row| row.role == RaftRole::Leader)
}
