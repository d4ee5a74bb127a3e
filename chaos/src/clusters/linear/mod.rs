//! Tests whether the key-value store is linearizable under faults. Clients record their requests and the answers, and a
//! checker looks for contradictions.
//!
//! ```text
//!   clients ──HTTP──▶ nodes ◀── one fault a history: kill, cut off, freeze; then heal
//!      └──▶ history, and at its end a read of every key from every node ──▶ crate::linear::check
//! ```
//!
//! Each history has a minimum number of answered operations before, during and after its fault. A fault of the leader
//! lasts until another node leads. The timing is not deterministic, so the same seed gives the same requests, but a
//! different history.

mod client;
pub(super) mod connection;
mod fault;
mod report;
mod workload;

pub use report::{LinearReport, Recorded};

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, timeout},
};

use super::{
    cluster::{Cluster, ClusterError, ClusterOptions, WELL_WITHIN},
    firewall::can_partition,
};
use crate::linear::{History, Verdict, check};
use client::{Client, OperationCounts};
use fault::Fault;
use workload::Workload;

/// The options of the test.
#[derive(Clone, Debug)]
pub struct LinearOptions {
    /// The `apolo-chaos` binary.
    pub program: PathBuf,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of histories.
    pub histories: usize,
    /// The minimum number of answered operations in each history.
    pub operations: usize,
    /// The seed for faults and requests.
    pub seed: u64,
    /// Whether reads may return the node's own copy, which can be outdated. This shows that the checker notices
    /// outdated reads.
    pub stale: bool,
    /// The directory in which histories with a violation are saved.
    pub save_in: PathBuf,
}

/// The number of clients. It is higher than the number of processors, and high enough that operations on every key
/// overlap.
const CLIENTS: usize = 24;

/// The time limit of a check, which usually takes some milliseconds.
const CHECK_WITHIN: Duration = Duration::from_secs(20);

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Records histories of one cluster under faults, and checks each. Ends with the first one that has a violation. Calls
/// `told` after each one.
///
/// # Errors
///
/// [`ClusterError`], also if operations are not answered again after a fault. Violations are not errors: see
/// [`LinearReport::holds`].
pub async fn linear(
    options: &LinearOptions,
    told: impl Fn(usize),
) -> Result<LinearReport, ClusterError> {
    let mut cluster = Cluster::start(&ClusterOptions {
        program: options.program.clone(),
        nodes: options.nodes,
        // The cluster needs some shards to run. The load comes from the clients.
        shards: 3,
        guilds: 30,
        event_rate: 10.0,
    })
    .await?;
    let mut random = StdRng::seed_from_u64(options.seed);
    let mut report = LinearReport::new(options, can_partition().err());
    let mut faults = Vec::new();
    while report.recorded.len() < options.histories && report.failed().is_none() {
        if faults.is_empty() {
            faults = Fault::all(options.nodes, report.without_cuts.is_none());
            faults.shuffle(&mut random);
        }
        let fault = faults.pop().expect("there is a fault that needs nothing");
        let nth = report.recorded.len();
        let (history, mut recorded) = record(&mut cluster, options, nth, fault).await?;
        let began = Instant::now();
        let history = Arc::new(history);
        let checked = Arc::clone(&history);
        let checking = spawn_blocking(move || check(&checked, CHECK_WITHIN));
        recorded.verdict = checking.await.map_err(io::Error::other)?;
        recorded.checked_in = began.elapsed();
        if !recorded.verdict.holds() {
            recorded.saved = Some(save(&history, &options.save_in, options.seed, nth)?);
        }
        report.recorded.push(recorded);
        told(nth + 1);
    }
    cluster.whole("all nodes are there after the last fault", WELL_WITHIN).await?;
    Ok(report)
}

fn save(history: &History, directory: &Path, seed: u64, nth: usize) -> io::Result<PathBuf> {
    let path = directory.join(format!("history-{seed}-{nth}.jsonl"));
    history.save(&path)?;
    Ok(path)
}

/// Records one history: starts the clients, causes a fault and ends it, and finally reads all keys.
async fn record(
    cluster: &mut Cluster,
    options: &LinearOptions,
    nth: usize,
    fault: Fault,
) -> Result<(History, Recorded), ClusterError> {
    let counts = Arc::new(OperationCounts::default());
    let began = Instant::now();
    let client = |id: usize| {
        let seed = options.seed.wrapping_add(((nth * (CLIENTS + options.nodes) + id) as u64) << 32);
        let workload = Workload::new(StdRng::seed_from_u64(seed), nth, id, options.stale);
        Client::new(id, cluster.nodes.http_addresses(), workload, Arc::clone(&counts), began)
    };
    let mut clients = JoinSet::new();
    for id in 0..CLIENTS {
        clients.spawn(client(id).run());
    }
    let last: Vec<Client> = (CLIENTS..CLIENTS + options.nodes).map(client).collect();
    let quarter = options.operations.div_ceil(4);
    answered(cluster, &counts, quarter, "operations are answered before the fault").await?;
    // Fewer operations are required here, because clients of a node that is cut off have to wait.
    let struck = fault.strike(cluster, &counts, quarter / 2).await?;
    answered(cluster, &counts, options.operations, "operations are answered after the fault")
        .await?;
    counts.stopping.store(true, Ordering::Relaxed);
    let mut history = History::default();
    while let Some(operations) = clients.join_next().await {
        history.0.extend(operations.map_err(io::Error::other)??);
    }
    for (node, client) in last.into_iter().enumerate() {
        let read = timeout(WELL_WITHIN, client.read_all(node)).await;
        let what = format!("{fault}: every key is read from every node in the end");
        let seen = format!("node {} does not answer", node + 1);
        history.0.extend(read.map_err(|_| cluster.late(&what, WELL_WITHIN, seen))??);
    }
    let recorded = Recorded {
        fault,
        answered: counts.answered.load(Ordering::Relaxed),
        unknown: counts.unknown.load(Ordering::Relaxed),
        refused: counts.refused.load(Ordering::Relaxed),
        unread: counts.unread.load(Ordering::Relaxed),
        terms: struck.terms,
        new_leader: struck.new_leader,
        stall: stall(&history),
        slowest: slowest(&history),
        verdict: Verdict::Linearizable,
        checked_in: Duration::ZERO,
        saved: None,
    };
    Ok((history, recorded))
}

/// Waits until this many operations were answered.
async fn answered(
    cluster: &Cluster,
    counts: &OperationCounts,
    count: usize,
    what: &str,
) -> Result<(), ClusterError> {
    let wait = async {
        while counts.answered.load(Ordering::Relaxed) < count && !counts.is_over() {
            sleep(LOOK_EVERY).await;
        }
    };
    let waited = timeout(WELL_WITHIN, wait).await;
    waited.map_err(|_| cluster.late(what, WELL_WITHIN, format!("{counts:?}")))
}

/// The longest time without an answer to any client.
fn stall(history: &History) -> Duration {
    let returned = history.0.iter().map(crate::linear::Operation::returned_ns);
    let mut returned: Vec<u64> = returned.filter(|at| *at < u64::MAX).collect();
    returned.sort_unstable();
    let longest = returned.windows(2).map(|pair| pair[1] - pair[0]).max();
    Duration::from_nanos(longest.unwrap_or_default())
}

/// The longest time from a request to its answer.
fn slowest(history: &History) -> Duration {
    let answered = history.0.iter().filter(|operation| operation.returned_ns() < u64::MAX);
    let longest = answered.map(|operation| operation.returned_ns() - operation.called_ns).max();
    Duration::from_nanos(longest.unwrap_or_default())
}
