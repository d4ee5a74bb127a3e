//! Upgrades a cluster from an earlier version of apolo, node by node, on its own data and under load.
//!
//! One node goes back to the earlier version once before the new format is written, and once after that.

use std::{fmt, path::PathBuf, time::Duration};

use apolo::Format;
use tokio::time::{Instant, sleep, timeout};

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, WELL_WITHIN},
    rolling::gaps,
    spans::Spans,
};

/// How long the leader waits before it raises the data format, after all nodes can read the new one.
const SOAKED: Duration = Duration::from_secs(15);

/// The version before the upgrade.
#[derive(Clone, Debug)]
pub enum Earlier {
    /// The `apolo-chaos` binary of an earlier commit.
    Program(PathBuf),
    /// The current program, limited to the first data format.
    Bounded,
}

/// The result of the upgrade.
#[derive(Clone, Debug)]
pub struct UpgradeReport {
    /// The events and sessions.
    pub account: Account,
    /// The times from the close of a shard's connection until the shard resumed.
    pub gaps: Spans,
    /// The time from when the last node was replaced until the data format was raised.
    pub raised_after: Duration,
    /// What the earlier version did with data in the new format, if this was tested.
    pub return_after: Option<LateReturn>,
    nodes: usize,
}

/// What an earlier apolo did with data in the newest format.
#[derive(Clone, Debug)]
pub enum LateReturn {
    /// It reads this format too, and ran its shards.
    WentOn,
    /// It ended with an error. This is its last log line.
    Ended(String),
}

impl UpgradeReport {
    /// Whether no event was lost or delivered twice, no shard identified again, and the earlier version either read the
    /// new data or ended because it could not.
    #[must_use]
    pub fn holds(&self) -> bool {
        let is_right = |back: &LateReturn| match back {
            LateReturn::WentOn => true,
            LateReturn::Ended(said) => {
                ["decode: ", "newer than what"].iter().any(|it| said.contains(it))
            }
        };
        self.account.holds()
            && self.account.audit.twice == 0
            && self.raised_after >= SOAKED
            && self.return_after.as_ref().is_none_or(is_right)
    }
}

/// Upgrades all nodes one after another.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`UpgradeReport::holds`].
pub async fn upgrade(
    options: &ClusterOptions,
    earlier: Earlier,
) -> Result<UpgradeReport, ClusterError> {
    let mut cluster = Cluster::prepare(options).await?;
    for nth in 0..options.nodes {
        run_earlier(&mut cluster, nth, &earlier, Format::MIN)?;
    }
    cluster.up(options.nodes).await?;
    let mut began = Instant::now();
    for nth in 0..options.nodes {
        began = Instant::now();
        replace(&mut cluster, nth, None).await?;
        if nth == 0 {
            replace(&mut cluster, nth, Some(&earlier)).await?;
            replace(&mut cluster, nth, None).await?;
        }
    }
    let raised = async {
        while format(&cluster, 0).await != Some(Format::MAX) {
            sleep(LOAD).await;
        }
    };
    if timeout(WELL_WITHIN, raised).await.is_err() {
        return Err(cluster.late("the new format", WELL_WITHIN, "the old one".into()));
    }
    let raised_after = began.elapsed();
    let return_after = match earlier {
        Earlier::Program(_) => Some(go_back(&mut cluster, &earlier).await?),
        Earlier::Bounded => None,
    };
    sleep(LOAD).await;
    let gaps = gaps(&cluster.simulator.truth());
    let account = cluster.account().await;
    Ok(UpgradeReport { account, gaps, raised_after, return_after, nodes: options.nodes })
}

fn run_earlier(
    cluster: &mut Cluster,
    nth: usize,
    earlier: &Earlier,
    format_max: Format,
) -> std::io::Result<()> {
    let newest = cluster.nodes.program.clone();
    if let Earlier::Program(program) = earlier {
        cluster.nodes.program.clone_from(program);
    }
    let started = cluster.run_reading(nth, format_max);
    cluster.nodes.program = newest;
    started
}

/// Ends a node's process, and restarts it on the same data. With `back`, it runs the earlier version.
async fn replace(
    cluster: &mut Cluster,
    nth: usize,
    back: Option<&Earlier>,
) -> Result<(), ClusterError> {
    sleep(LOAD).await;
    for other in cluster.nodes.running().collect::<Vec<_>>() {
        // An earlier version may not know about data formats.
        if format(cluster, other).await.is_some_and(|format| format != Format::MIN) {
            return Err(cluster.late("an old format while one node is old", LOAD, "a new".into()));
        }
    }
    cluster.stop(nth).await?;
    if let Some(earlier) = back {
        run_earlier(cluster, nth, earlier, Format::MIN)?;
    } else {
        cluster.run(nth)?;
    }
    cluster.whole("the node is back, and every shard runs", WELL_WITHIN).await?;
    Ok(())
}

/// Starts the earlier version on data in the new format, and then the new version again. The earlier version either
/// reads the data and runs its shards, or ends with an error.
async fn go_back(cluster: &mut Cluster, earlier: &Earlier) -> Result<LateReturn, ClusterError> {
    cluster.stop(0).await?;
    // So that it says what it reads.
    run_earlier(cluster, 0, earlier, Format::MAX)?;
    let ended = timeout(WELL_WITHIN, async {
        loop {
            let status = cluster.nodes.take_exit(0);
            if status.is_some() || reads_newest(cluster, 0).await {
                return status;
            }
            sleep(LOAD).await;
        }
    });
    let outcome = match ended.await {
        Err(_) => {
            let what = "the earlier apolo runs or ends";
            return Err(cluster.late(what, WELL_WITHIN, "neither".into()));
        }
        Ok(None) => {
            cluster.whole("the earlier apolo runs its shards", WELL_WITHIN).await?;
            sleep(LOAD).await;
            cluster.stop(0).await?;
            LateReturn::WentOn
        }
        Ok(Some(status)) => {
            let said = cluster.last_line(0);
            if status.success() {
                return Err(cluster.late(
                    "the earlier apolo ends with an error",
                    WELL_WITHIN,
                    said,
                ));
            }
            LateReturn::Ended(said)
        }
    };
    cluster.run(0)?;
    cluster.whole("the node is back as it was", WELL_WITHIN).await?;
    Ok(outcome)
}

/// Whether a node has told another one that it reads the newest format.
async fn reads_newest(cluster: &Cluster, nth: usize) -> bool {
    let Some(other) = cluster.nodes.running().find(|other| *other != nth) else { return false };
    let Some(view) = cluster.nodes.view(other).await else { return false };
    let row = view.nodes.into_iter().find(|row| row.name == harness::nodes::name(nth));
    row.and_then(|row| row.said).is_some_and(|said| said.format_max == Some(Format::MAX))
}

async fn format(cluster: &Cluster, nth: usize) -> Option<Format> {
    cluster.nodes.view(nth).await.map(|view| view.format)
}

impl fmt::Display for UpgradeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "nodes              {}, {} shards", self.nodes, self.account.shards)?;
        writeln!(
            f,
            "new format         {:.1} s after the last one's turn",
            self.raised_after.as_secs_f64()
        )?;
        match &self.return_after {
            Some(LateReturn::WentOn) => writeln!(f, "going back         it reads the new format")?,
            Some(LateReturn::Ended(said)) => writeln!(f, "going back         {said}")?,
            None => {}
        }
        write!(f, "{}", self.account)?;
        writeln!(f, "closed to RESUMED  {}, each shard each time", self.gaps)
    }
}
