//! Upgrades a cluster from an earlier version of apolo, node by node, on its own data and under load.
//!
//! The cluster begins in the newest data format of the earlier version, as those of its users do. One node goes back
//! to that version once before the new format is written, and once after that.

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
    /// The current program, limited to the data format of the release before.
    Bounded,
}

/// The result of the upgrade.
#[derive(Clone, Debug)]
pub struct UpgradeReport {
    /// The events and sessions.
    pub account: Account,
    /// The times from the close of a shard's connection until the shard resumed.
    pub gaps: Spans,
    /// The earlier data format, and the time from when the last node was replaced until it was raised. `None` if both
    /// versions have the same one.
    pub raised: Option<(Format, Duration)>,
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
                ["decode: ", "newer than what"].iter().any(|phrase| said.contains(phrase))
            }
        };
        self.account.holds()
            && self.account.audit.twice == 0
            && self.raised.is_none_or(|(_, after)| after >= SOAKED)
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
        run_earlier(&mut cluster, nth, &earlier)?;
    }
    cluster.up(options.nodes).await?;
    let old = match earlier {
        Earlier::Program(_) => read_by(&cluster, 0).await.ok_or_else(|| {
            cluster.late("the earlier apolo says which format it reads", LOAD, "none".into())
        })?,
        Earlier::Bounded => Format::MIN,
    };
    wait_for_format(&cluster, old).await?;
    let mut began = Instant::now();
    for nth in 0..options.nodes {
        began = Instant::now();
        replace(&mut cluster, nth, old, None).await?;
        if nth == 0 {
            replace(&mut cluster, nth, old, Some(&earlier)).await?;
            replace(&mut cluster, nth, old, None).await?;
        }
    }
    wait_for_format(&cluster, Format::MAX).await?;
    let raised = (old < Format::MAX).then(|| (old, began.elapsed()));
    let return_after = match earlier {
        Earlier::Program(_) => Some(go_back(&mut cluster, &earlier).await?),
        Earlier::Bounded => None,
    };
    sleep(LOAD).await;
    let gaps = gaps(&cluster.simulator.truth());
    let account = cluster.account().await;
    Ok(UpgradeReport { account, gaps, raised, return_after, nodes: options.nodes })
}

async fn wait_for_format(cluster: &Cluster, wanted: Format) -> Result<(), ClusterError> {
    let raised = async {
        while format(cluster, 0).await != Some(wanted) {
            sleep(LOAD).await;
        }
    };
    let late = |_| cluster.late(&format!("format {wanted}"), WELL_WITHIN, "another one".into());
    timeout(WELL_WITHIN, raised).await.map_err(late)
}

fn run_earlier(cluster: &mut Cluster, nth: usize, earlier: &Earlier) -> std::io::Result<()> {
    let Earlier::Program(program) = earlier else {
        return cluster.run_reading(nth, Some(Format::MIN));
    };
    let newest = std::mem::replace(&mut cluster.nodes.program, program.clone());
    let started = cluster.run(nth);
    cluster.nodes.program = newest;
    started
}

/// Ends a node's process, and restarts it on the same data. With `back`, it runs the earlier version.
async fn replace(
    cluster: &mut Cluster,
    nth: usize,
    old: Format,
    back: Option<&Earlier>,
) -> Result<(), ClusterError> {
    sleep(LOAD).await;
    for other in cluster.nodes.running().collect::<Vec<_>>() {
        // An earlier version may not know about data formats.
        if format(cluster, other).await.is_some_and(|format| format != old) {
            return Err(cluster.late("an old format while one node is old", LOAD, "a new".into()));
        }
    }
    cluster.stop(nth).await?;
    if let Some(earlier) = back {
        run_earlier(cluster, nth, earlier)?;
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
    run_earlier(cluster, 0, earlier)?;
    let ended = timeout(WELL_WITHIN, async {
        loop {
            let status = cluster.nodes.take_exit(0);
            if status.is_some() || read_by(cluster, 0).await == Some(Format::MAX) {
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

/// The newest format that a node reads, as it has told another one.
async fn read_by(cluster: &Cluster, nth: usize) -> Option<Format> {
    let other = cluster.nodes.running().find(|other| *other != nth)?;
    let rows = cluster.nodes.view(other).await?.nodes;
    rows.into_iter().find(|row| row.name == harness::nodes::name(nth))?.said?.format_max
}

async fn format(cluster: &Cluster, nth: usize) -> Option<Format> {
    cluster.nodes.view(nth).await.map(|view| view.format)
}

impl fmt::Display for UpgradeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "nodes              {}, {} shards", self.nodes, self.account.shards)?;
        if let Some((old, after)) = self.raised {
            let new = Format::MAX;
            let seconds = after.as_secs_f64();
            writeln!(
                f,
                "new format         from {old} to {new}, {seconds:.1} s after the last one's turn"
            )?;
        }
        match &self.return_after {
            Some(LateReturn::WentOn) => writeln!(f, "going back         it reads the new format")?,
            Some(LateReturn::Ended(said)) => writeln!(f, "going back         {said}")?,
            None => {}
        }
        write!(f, "{}", self.account)?;
        writeln!(f, "closed to RESUMED  {}, each shard each time", self.gaps)
    }
}
