//! Measures how soon `/ready` is right: after a node has lost its quorum, when it is stopping, and when the cluster has
//! recovered.

use std::{fmt, net::SocketAddr, time::Duration};

use harness::http::request;
use tokio::time::{Instant, sleep, timeout};

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, WELL_WITHIN},
    spans::Spans,
};

/// How often the nodes are probed.
const PROBE_EVERY: Duration = Duration::from_millis(10);

const PROBE_WITHIN: Duration = Duration::from_secs(1);

/// The measured times.
#[derive(Clone, Debug)]
pub struct ProbesReport {
    /// The events and sessions.
    pub account: Account,
    /// The times from the end of two of three nodes until the third one answered with 503.
    pub quorum_lost: Spans,
    /// The times from SIGTERM until the node answered with 503.
    pub stopping: Spans,
    /// The times from when all shards were connected again until all nodes answered with 200.
    pub well: Spans,
    /// The times from a node's restart until it answered with 200.
    pub started: Spans,
    rounds: usize,
}

/// Kills two of three nodes and restarts them, then stops one and restarts it, `rounds` times. Calls `told` after each
/// round.
///
/// # Errors
///
/// [`ClusterError`]. Slow answers are not errors.
pub async fn probes(
    options: &ClusterOptions,
    rounds: usize,
    told: impl Fn(usize),
) -> Result<ProbesReport, ClusterError> {
    let mut cluster = Cluster::start(options).await?;
    let addresses = cluster.nodes.http_addresses();
    let mut quorum_lost = Vec::new();
    let mut stopping = Vec::new();
    let mut well = Vec::new();
    let mut started = Vec::new();
    for round in 0..rounds {
        let first = round % 3;
        let others = [(round + 1) % 3, (round + 2) % 3];
        sleep(LOAD).await;
        for other in others {
            cluster.nodes.kill(other);
        }
        quorum_lost.push(until(&cluster, &addresses[first..=first], false).await?);
        for other in others {
            cluster.run(other)?;
        }
        cluster.connected("every shard is back", WELL_WITHIN).await?;
        well.push(until(&cluster, &addresses, true).await?);
        cluster.whole("all nodes are back", WELL_WITHIN).await?;
        sleep(LOAD).await;
        cluster.nodes.signal(first, "TERM");
        stopping.push(until(&cluster, &addresses[first..=first], false).await?);
        cluster.ended(first).await?;
        cluster.run(first)?;
        started.push(until(&cluster, &addresses[first..=first], true).await?);
        cluster.whole("all nodes are back", WELL_WITHIN).await?;
        told(round + 1);
    }
    let account = cluster.account().await;
    let spans = |spans: Vec<Duration>| spans.into_iter().collect();
    let quorum_lost = spans(quorum_lost);
    let stopping = spans(stopping);
    let well = spans(well);
    let started = spans(started);
    Ok(ProbesReport { account, quorum_lost, stopping, well, started, rounds })
}

/// How long it takes until all these nodes report that they are ready, or that they are not.
async fn until(
    cluster: &Cluster,
    nodes: &[SocketAddr],
    ready: bool,
) -> Result<Duration, ClusterError> {
    let began = Instant::now();
    let wanted: &[u8] = if ready { b"HTTP/1.1 200 " } else { b"HTTP/1.1 503 " };
    while !all(nodes, wanted).await {
        if began.elapsed() > WELL_WITHIN {
            let what = format!("/ready says {ready}");
            return Err(cluster.late(&what, WELL_WITHIN, "the opposite".to_owned()));
        }
        sleep(PROBE_EVERY).await;
    }
    Ok(began.elapsed())
}

async fn all(nodes: &[SocketAddr], wanted: &[u8]) -> bool {
    const ASK: &str = "GET /ready HTTP/1.1\r\nHost: apolo\r\nConnection: close\r\n\r\n";
    for node in nodes {
        let answer = timeout(PROBE_WITHIN, request(*node, ASK)).await.ok().flatten();
        if !answer.is_some_and(|answer| answer.starts_with(wanted)) {
            return false;
        }
    }
    true
}

impl fmt::Display for ProbesReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "rounds             {}", self.rounds)?;
        writeln!(f, "quorum lost        {} until 503", self.quorum_lost)?;
        writeln!(f, "SIGTERM            {} until 503", self.stopping)?;
        writeln!(f, "all shards back    {} until 200 of every node", self.well)?;
        writeln!(f, "started again      {} until 200", self.started)?;
        write!(f, "{}", self.account)
    }
}
