//! Real nodes with a simulated Discord in this process, and what the benchmarks read from them.

use std::{fs, path::Path, sync::Arc, time::Duration};

use apolo::{
    ShardTotal, UnixMillis,
    http::{RaftRole, StatusView},
    simulator::{Simulator, Truth},
};
use harness::{
    http::post,
    nodes::{Nodes, name},
};
use serde_json::Value;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use crate::{
    Failure, mortal,
    usage::{peak, processor_time, resident},
};

/// The program of this build.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_apolo");

/// The usual number of nodes.
pub(crate) const NODES: usize = 3;

/// The flags of nodes without bots in any library. Such nodes keep no copies of the guilds.
pub(crate) const WITHOUT_BOTS: &[&str] = &["--gateway-addr=none"];

/// The time limit for everything. No measurement takes this long.
const PATIENCE: Duration = Duration::from_secs(900);

/// How long the cluster may take to recover or to move shards. It usually takes seconds.
const WELL_WITHIN: Duration = Duration::from_secs(60);

/// The measured times come from the simulator and the logs, so they are more precise.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The nodes set their gauges more often than this.
const STAYS_FOR: Duration = Duration::from_secs(2);

/// How often the metrics are read, which is work for a node with many shards.
const GAUGE_EVERY: Duration = Duration::from_millis(250);

/// How many events age a guild's copy: about an hour of a busy bot.
pub(crate) const AGING_EVENTS: u32 = 120;

/// Three nodes on two cores keep up with this rate, so their copies miss nothing.
const AGING_PER_SECOND: u32 = 20_000;

/// A running cluster. One node may be dead.
pub(crate) struct Cluster {
    pub(crate) simulator: Arc<Simulator>,
    pub(crate) nodes: Nodes,
    pub(crate) shards: usize,
}

/// A line in a node's log.
pub(crate) struct Line {
    /// Milliseconds since 1970.
    pub(crate) at: f64,
    pub(crate) fields: Value,
}

impl Cluster {
    /// Starts the nodes, and waits until every shard is ready.
    pub(crate) async fn start(
        simulator: Simulator,
        count: usize,
        shards: usize,
        flags: &[&str],
    ) -> Result<Self, Failure> {
        Self::start_program(PROGRAM.as_ref(), simulator, count, shards, flags).await
    }

    /// The same with any build of apolo.
    pub(crate) async fn start_program(
        program: &Path,
        simulator: Simulator,
        count: usize,
        shards: usize,
        flags: &[&str],
    ) -> Result<Self, Failure> {
        let mut nodes =
            Nodes::prepare(program, simulator, ShardTotal::new(shards.try_into()?)?, count)?;
        if let Some(certificate) = nodes.discord.certificate() {
            let file = nodes.file(0, "pem");
            fs::write(&file, certificate)?;
            nodes.set("SSL_CERT_FILE", file.display());
        }
        nodes.wrapper = mortal::wrapper();
        nodes.settings = vec![format!("--total-shards={shards}"), "--log-format=json".to_owned()];
        nodes.settings.extend(flags.iter().map(|flag| (*flag).to_owned()));
        nodes.set("DISCORD_TOKEN", "a.benchmark.token");
        (0..count).for_each(|nth| nodes.run(nth));
        let cluster = Self { simulator: Arc::clone(&nodes.discord), nodes, shards };
        cluster.connected().await?;
        Ok(cluster)
    }

    /// Waits until every shard has got READY or RESUMED. Returns when the last one did, in the simulator's milliseconds.
    pub(crate) async fn connected(&self) -> Result<u64, Failure> {
        let truth =
            until(&self.simulator, "all shards ready", |truth| established(truth) == self.shards)
                .await?;
        let open = truth.connections.iter().filter(|connection| connection.end.is_none());
        Ok(open.filter_map(|connection| connection.established_ms).max().unwrap_or_default())
    }

    /// Kills a node with `kill -9`. Returns the time, in milliseconds since 1970.
    pub(crate) fn kill(&mut self, node: usize) -> f64 {
        let at = UnixMillis::now().0 as f64;
        self.nodes.kill(node);
        at
    }

    /// Kills the only node, and starts it again. Returns the milliseconds from that start until all shards had resumed.
    pub(crate) async fn restart(&mut self) -> Result<f64, Failure> {
        self.nodes.kill(0);
        let ended =
            until(&self.simulator, "no connection", |truth| established(truth) == 0).await?;
        self.nodes.run(0);
        Ok((self.connected().await? - ended.at_ms) as f64)
    }

    pub(crate) async fn leader(&self) -> Option<usize> {
        self.nodes.index_of(&self.view().await?.leader?)
    }

    /// Moves all shards to one node that does not lead, and returns this node.
    pub(crate) async fn gather(&self) -> Result<usize, Failure> {
        let deadline = Instant::now() + WELL_WITHIN;
        let mut asked = None;
        loop {
            let view = self.view().await;
            if let Some(view) = view.filter(|view| is_whole(view, self.nodes.count())) {
                let leads = |node: usize| {
                    let row = view.nodes.iter().find(|row| row.name == name(node));
                    row.is_some_and(|row| row.role == RaftRole::Leader)
                };
                let home = asked.filter(|node| !leads(*node));
                let home = home.or_else(|| (0..self.nodes.count()).find(|node| !leads(*node)));
                let home = home.ok_or("everybody leads")?;
                // A node that has just started answers before it knows the others.
                if asked != Some(home) && self.empty_all_but(home).await.is_ok() {
                    asked = Some(home);
                }
                let ready = established(&self.simulator.truth()) == self.shards;
                let row = view.nodes.iter().find(|row| row.name == name(home));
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
        self.nodes.view(self.nodes.running().next()?).await
    }

    /// Drains all other nodes. A drained node still gets shards if no other node can run them.
    pub(crate) async fn empty_all_but(&self, home: usize) -> Result<(), Failure> {
        for nth in 0..self.nodes.count() {
            let change = if nth == home { "undrain" } else { "drain" };
            let path = format!("/api/v1/{change}/{}", name(nth));
            if post(self.nodes.addresses[home].http, &path).await != Some(true) {
                return Err(format!("{path} has failed").into());
            }
        }
        Ok(())
    }

    /// A gauge of a node that runs.
    pub(crate) async fn gauge(&self, node: usize, name: &str) -> Option<f64> {
        let metrics = self.nodes.get(node, "metrics").await?;
        let values = metrics.lines().filter_map(|line| line.split_once(' '));
        values.filter(|(found, _)| *found == name).find_map(|(_, value)| value.parse().ok())
    }

    /// How many packets the nodes have sent to each other.
    pub(crate) async fn packets(&self) -> Result<f64, Failure> {
        let mut packets = 0.0;
        for node in self.nodes.running() {
            let metrics = self.nodes.get(node, "metrics").await.ok_or("no metrics")?;
            for line in
                metrics.lines().filter(|line| line.starts_with("apolo_transport_sent_packets"))
            {
                packets += line.rsplit(' ').next().unwrap_or_default().parse::<f64>()?;
            }
        }
        Ok(packets)
    }

    /// Waits until a gauge is 0 on every node, and stays so. Returns since when.
    pub(crate) async fn until_zero(&self, gauge: &str) -> Result<Instant, Failure> {
        let deadline = Instant::now() + PATIENCE;
        let mut since = Instant::now();
        while since.elapsed() < STAYS_FOR {
            for node in self.nodes.running() {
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

    /// A node's resident memory, in bytes.
    pub(crate) fn resident(&self, node: usize) -> Result<f64, Failure> {
        resident(&self.process(node))
    }

    /// The most resident memory that a node has had, in bytes.
    pub(crate) fn peak(&self, node: usize) -> Result<f64, Failure> {
        peak(&self.process(node))
    }

    /// How long the running nodes together have used the processors.
    pub(crate) fn processor_time(&self) -> Result<Duration, Failure> {
        self.nodes.running().map(|node| processor_time(&self.process(node))).sum()
    }

    /// The id of a node's process.
    pub(crate) fn process(&self, node: usize) -> String {
        self.nodes.process_id(node).to_string()
    }

    /// The log lines of all nodes since this time.
    pub(crate) fn lines(&self, since: f64) -> Vec<Line> {
        let mut lines = Vec::new();
        for node in 0..self.nodes.count() {
            let text = self.nodes.log(node);
            let fields = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let timed = fields.filter_map(|fields| {
                let at: jiff::Timestamp = fields["timestamp"].as_str()?.parse().ok()?;
                Some(Line { at: at.as_microsecond() as f64 / 1e3, fields })
            });
            lines.extend(timed.filter(|line| line.at >= since));
        }
        lines
    }
}

impl Line {
    pub(crate) fn says(&self, message: &str) -> bool {
        self.fields["message"].as_str().is_some_and(|said| said.starts_with(message))
    }
}

/// Runs a command of the program, such as `deploy`, at a node.
pub(crate) async fn operate(nodes: &Nodes, node: usize, command: &str) -> Result<(), Failure> {
    let output = Command::from(nodes.command(node)).arg(command).output().await?;
    if !output.status.success() {
        return Err(format!("`apolo {command}` has failed: {}", harness::said(&output)).into());
    }
    Ok(())
}

/// Ages the copies of the guilds, and then returns to the usual rate. The bot is stopped meanwhile, because it would keep a
/// million messages.
pub(crate) async fn age(nodes: &Nodes, guilds: u64, usual_per_second: f64) -> Result<(), Failure> {
    operate(nodes, 0, "stop").await?;
    nodes.discord.set_event_rate(AGING_PER_SECOND.into());
    sleep(Duration::from_secs(guilds) * AGING_EVENTS / AGING_PER_SECOND).await;
    nodes.discord.set_event_rate(usual_per_second);
    operate(nodes, 0, "start").await
}

/// Whether all nodes are there and one of them leads.
fn is_whole(view: &StatusView, nodes: usize) -> bool {
    view.leader.is_some()
        && view.nodes.iter().filter(|row| !row.lost).count() == nodes
        && view.nodes.iter().any(|row| row.role == RaftRole::Leader)
}

/// Waits until the simulator has reached a state.
pub(crate) async fn until(
    simulator: &Simulator,
    what: &str,
    wanted: impl Fn(&Truth) -> bool,
) -> Result<Truth, Failure> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let truth = simulator.truth();
        if wanted(&truth) {
            return Ok(truth);
        }
        if Instant::now() >= deadline {
            return Err(format!("never came: {what}").into());
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The number of shards with an open connection that has got READY or RESUMED.
pub(crate) fn established(truth: &Truth) -> usize {
    let open = truth.connections.iter().filter(|connection| connection.end.is_none());
    open.filter(|connection| connection.established_ms.is_some()).count()
}
