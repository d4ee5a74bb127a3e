//! One shard sends as many requests to the others as it can, from a process that is limited to half a processor.

use std::{collections::BTreeMap, fmt, fs, time::Duration};

use apolo::{http::StatusView, simulator::Truth};
use tokio::time::{Instant, sleep};

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, WELL_WITHIN},
    processor::HalfProcessor,
};
use crate::kills::{Life, Record, storm::counts_of};

/// How often the delay of the other shards is checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// How many events a healthy shard may have unhandled: those in handlers, those that wait for them, and those that
/// Discord has sent since the last check.
const BEHIND_MAX: u64 = 256 + 1_024;

/// The result of the test.
#[derive(Clone, Debug)]
pub struct StormReport {
    /// The events and sessions.
    pub account: Account,
    /// The number of requests that were answered.
    pub answered: u64,
    /// The number of requests that failed.
    pub failed: u64,
    /// By how much the term grew.
    pub terms: u64,
    /// The number of shards that got another owner.
    pub moved: usize,
    /// The highest number of unhandled events of a shard on another node.
    pub behind_elsewhere: u64,
    /// The same for the shards of the node that sends the requests.
    pub behind_there: u64,
    lasted: Duration,
}

impl StormReport {
    /// Whether the cluster was unaffected: there was no election, no lease was lost, no other shard was delayed, and no
    /// event was lost.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.account.holds()
            && (self.terms, self.moved) == (0, 0)
            && self.behind_elsewhere <= BEHIND_MAX
            && self.answered > 0
    }
}

/// Checks whether a process can be limited on this machine.
///
/// # Errors
///
/// The reason why not.
pub fn can_cap() -> Result<(), String> {
    HalfProcessor::available()
        .map_err(|error| format!("no control group for the processor: {error}"))
}

/// Lets the node with the most shards send requests for this time.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`StormReport::holds`].
pub async fn storm(
    options: &ClusterOptions,
    lasting: Duration,
) -> Result<StormReport, ClusterError> {
    let cluster = Cluster::start(options).await?;
    let before = balanced(&cluster).await?;
    let most = before.nodes.iter().max_by_key(|node| node.shards);
    let storms = most.and_then(|node| cluster.nodes.index_of(&node.name)).unwrap_or(0);
    let process = cluster.nodes.process_id(storms);
    let half = HalfProcessor::hold(process)?;
    fs::write(cluster.storm_of(storms), "")?;
    let began = Instant::now();
    let mut behind_elsewhere = 0;
    let mut behind_there = 0;
    while began.elapsed() < lasting {
        sleep(LOOK_EVERY).await;
        let truth = cluster.simulator.truth();
        let [there, elsewhere] = behind(&truth, &cluster.lives(), storms);
        behind_there = behind_there.max(there);
        behind_elsewhere = behind_elsewhere.max(elsewhere);
    }
    let lasted = began.elapsed();
    // This comes before the node can recover, so it shows the effect of the requests.
    let after = cluster.whole("all nodes are still there", WELL_WITHIN).await?;
    let file = cluster.storm_of(storms);
    let told = fs::read_to_string(counts_of(&file))?;
    fs::remove_file(file)?;
    drop(half);
    let mut counts = told.split_whitespace().filter_map(|count| count.parse().ok());
    let answered = counts.next().unwrap_or(0);
    let failed = counts.next().unwrap_or(0);
    Ok(StormReport {
        account: cluster.account().await,
        answered,
        failed,
        terms: after.term - before.term,
        moved: moved(&before, &after),
        behind_elsewhere,
        behind_there,
        lasted,
    })
}

/// Waits until the shards are balanced, so that only this test could be a reason to move them.
async fn balanced(cluster: &Cluster) -> Result<StatusView, ClusterError> {
    let deadline = Instant::now() + WELL_WITHIN;
    loop {
        sleep(LOAD).await;
        let view = cluster.whole("all nodes are there", WELL_WITHIN).await?;
        let counts = || view.nodes.iter().map(|node| node.shards);
        let apart = counts().max().unwrap_or(0) - counts().min().unwrap_or(0);
        if apart <= 1 {
            return Ok(view);
        }
        if Instant::now() > deadline {
            return Err(cluster.late(
                "as many shards on each node",
                WELL_WITHIN,
                format!("{apart} apart"),
            ));
        }
    }
}

/// The highest number of unhandled events of a shard: among the shards of the `nth` node, and among all others.
fn behind(truth: &Truth, lives: &[Life], nth: usize) -> [u64; 2] {
    let mut handled: BTreeMap<u32, (u64, usize)> = BTreeMap::new();
    for (node, life) in lives.iter().enumerate() {
        for record in &life.records {
            if let Record::Event { shard, sequence, .. } = record {
                let latest = handled.entry(*shard).or_default();
                *latest = (*latest).max((*sequence, node));
            }
        }
    }
    let mut behind = [0; 2];
    for session in &truth.sessions {
        let (sequence, node) = handled.get(&session.shard).copied().unwrap_or_default();
        let most = &mut behind[usize::from(node != nth)];
        *most = session.last.saturating_sub(sequence).max(*most);
    }
    behind
}

fn moved(before: &StatusView, after: &StatusView) -> usize {
    let pairs = before.shards.iter().zip(&after.shards);
    pairs.filter(|(before, after)| before.epoch != after.epoch).count()
}

impl fmt::Display for StormReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = self.answered as f64 / self.lasted.as_secs_f64();
        writeln!(f, "storm              {:.1?}, half a processor", self.lasted)?;
        writeln!(
            f,
            "requests           {} answered ({rate:.0}/s), {} failed",
            self.answered, self.failed
        )?;
        writeln!(f, "changes of leader  {}", self.terms)?;
        writeln!(f, "shards moved       {}", self.moved)?;
        writeln!(f, "behind elsewhere   {} events of one shard at most", self.behind_elsewhere)?;
        writeln!(f, "behind there       {}", self.behind_there)?;
        write!(f, "{}", self.account)
    }
}
