//! Scenarios in which nodes lose their data directory, their address, or unsynced data.

use std::{fmt, fs, io, process::Command, time::Duration};

use apolo::http::{NodeRow, RaftRole, StatusView};
use tokio::time::{Instant, sleep};

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, WELL_WITHIN},
};
use crate::powerloss::{Loss, Volume, VolumeOptions};

/// How long a wiped node may take to become a voter again. It should take less than 60 s.
pub(super) const VOTER_WITHIN: Duration = Duration::from_secs(120);

/// How long the test checks that nodes without their data do not lead, form a cluster or run shards. This is longer
/// than many elections.
const HOLD_STILL: Duration = Duration::from_secs(5);

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The result of a scenario.
#[derive(Clone, Debug)]
pub struct MemoryReport {
    /// The events and sessions.
    pub account: Account,
    /// The times from each restart until the cluster was healthy.
    pub well_after: Vec<Duration>,
}

/// Kills a voter, empties its data directory and restarts it, `rounds` times. It must become a voter again with a new
/// id.
///
/// # Errors
///
/// [`ClusterError`].
pub async fn wipe_one(
    options: &ClusterOptions,
    rounds: usize,
) -> Result<MemoryReport, ClusterError> {
    let mut cluster = Cluster::start(options).await?;
    let mut well_after = Vec::new();
    for nth in 0..rounds {
        sleep(LOAD).await;
        let nth = nth % options.nodes;
        cluster.whole("all is well", WELL_WITHIN).await?;
        cluster.nodes.kill(nth);
        fs::remove_dir_all(&cluster.nodes.data_dirs[nth])?;
        let began = Instant::now();
        cluster.run(nth)?;
        voters(&cluster, options.nodes).await?;
        well_after.push(began.elapsed());
    }
    cluster.whole("all is well at the end", WELL_WITHIN).await?;
    Ok(MemoryReport { account: cluster.account().await, well_after })
}

/// Waits until there are `count` voters and no other members.
async fn voters(cluster: &Cluster, count: usize) -> Result<(), ClusterError> {
    let votes = |row: &NodeRow| matches!(row.role, RaftRole::Leader | RaftRole::Voter) && !row.lost;
    let began = Instant::now();
    loop {
        let view = cluster.whole("the wiped node is there", VOTER_WITHIN).await?;
        if view.nodes.len() == count && view.nodes.iter().all(votes) {
            return Ok(());
        }
        if began.elapsed() > VOTER_WITHIN {
            let seen = format!("{:?}", view.nodes);
            return Err(cluster.late("the wiped node votes", VOTER_WITHIN, seen));
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Kills two of three nodes and empties their data directories. No node may lead, form a cluster or run a shard, and
/// each must say why.
///
/// # Errors
///
/// [`ClusterError`], also if a node does one of these things.
pub async fn wipe_majority(options: &ClusterOptions) -> Result<Vec<String>, ClusterError> {
    let mut cluster = Cluster::start(options).await?;
    sleep(LOAD).await;
    for nth in 1..options.nodes {
        cluster.nodes.kill(nth);
        fs::remove_dir_all(&cluster.nodes.data_dirs[nth])?;
    }
    for nth in 1..options.nodes {
        cluster.run(nth)?;
    }
    lapsed(&cluster, 0).await?;
    // Paused shards keep their connections, so only the bots' records show whether a shard runs.
    let handled = || cluster.lives().iter().map(|life| life.records.len()).sum::<usize>();
    sleep(LOAD).await;
    let before = handled();
    let mut said = Vec::new();
    let began = Instant::now();
    while began.elapsed() < HOLD_STILL {
        said.clear();
        for nth in 0..options.nodes {
            if let Some(view) = cluster.nodes.view(nth).await {
                if view.lease {
                    let seen = format!("{} has a lease", view.node.name);
                    return Err(cluster.late("nobody may run shards", HOLD_STILL, seen));
                }
                said.extend(view.waiting);
            }
        }
        sleep(LOOK_EVERY).await;
    }
    match handled() - before {
        0 => Ok(said),
        more => Err(cluster.late("no node runs a shard", HOLD_STILL, format!("{more} events"))),
    }
}

/// Waits until a node says that it has no lease.
async fn lapsed(cluster: &Cluster, nth: usize) -> Result<(), ClusterError> {
    let began = Instant::now();
    while cluster.nodes.view(nth).await.is_none_or(|view| view.lease) {
        if began.elapsed() > WELL_WITHIN {
            return Err(cluster.late("the lease ends", WELL_WITHIN, "it goes on".to_owned()));
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// Copies the data directory of a killed node, restarts the node for a while, kills it again, and restores the copy.
/// The node must not continue as the old member, and must become a voter again with a new id.
///
/// # Errors
///
/// [`ClusterError`].
pub async fn restore_old_copy(options: &ClusterOptions) -> Result<MemoryReport, ClusterError> {
    let mut cluster = Cluster::start(options).await?;
    let view = cluster.whole("all is well", WELL_WITHIN).await?;
    let follows = view.nodes.iter().find(|row| row.role != RaftRole::Leader);
    let nth = follows.and_then(|row| cluster.nodes.index_of(&row.name)).unwrap_or(0);
    cluster.nodes.kill(nth);
    let data = cluster.nodes.data_dirs[nth].clone();
    let copy = cluster.nodes.file(nth, "copy");
    if !Command::new("cp").arg("-a").args([&data, &copy]).status()?.success() {
        return Err(io::Error::other("failed to copy a data directory").into());
    }
    cluster.run(nth)?;
    cluster.whole("it is back", WELL_WITHIN).await?;
    sleep(LOAD).await;
    cluster.nodes.kill(nth);
    fs::remove_dir_all(&data)?;
    fs::rename(copy, data)?;
    let began = Instant::now();
    cluster.run(nth)?;
    voters(&cluster, options.nodes).await?;
    let well_after = vec![began.elapsed()];
    let after = cluster.whole("all is well at the end", WELL_WITHIN).await?;
    let id = |view: &StatusView| {
        let row = view.nodes.iter().find(|row| cluster.nodes.index_of(&row.name) == Some(nth));
        row.map(|row| row.id.clone())
    };
    if id(&view) == id(&after) {
        let seen = "it goes on as the member that it was".to_owned();
        return Err(cluster.late("a new id", VOTER_WITHIN, seen));
    }
    Ok(MemoryReport { account: cluster.account().await, well_after })
}

/// Kills all nodes at once, gives each a new address, and restarts them.
///
/// # Errors
///
/// [`ClusterError`].
pub async fn move_all(options: &ClusterOptions) -> Result<MemoryReport, ClusterError> {
    let mut cluster = Cluster::start(options).await?;
    sleep(LOAD).await;
    for nth in 0..options.nodes {
        cluster.nodes.kill(nth);
    }
    cluster.nodes.addresses.iter_mut().for_each(|address| address.quic = harness::free_address());
    let began = Instant::now();
    for nth in 0..options.nodes {
        cluster.run(nth)?;
    }
    cluster.whole("all found each other at new addresses", WELL_WITHIN).await?;
    let well_after = vec![began.elapsed()];
    Ok(MemoryReport { account: cluster.account().await, well_after })
}

/// Cuts the power of all nodes at once, `rounds` times. Data that was not covered by an fdatasync is lost or torn. The
/// data directories are on simulated volumes that can lose power.
///
/// # Errors
///
/// [`ClusterError`], also if such a volume can't be mounted (see [`available`](crate::powerloss::available)).
pub async fn power_loss(
    options: &ClusterOptions,
    rounds: u64,
) -> Result<MemoryReport, ClusterError> {
    let mut cluster = Cluster::prepare(options).await?;
    let mut volumes = Vec::new();
    for nth in 0..options.nodes {
        let volume = Volume::mount(VolumeOptions::default())?;
        cluster.nodes.data_dirs[nth] = volume.path().join("data");
        cluster.run(nth)?;
        volumes.push(volume);
    }
    cluster.up(options.nodes).await?;
    let mut well_after = Vec::new();
    for round in 0..rounds {
        sleep(LOAD).await;
        for (nth, volume) in (0..).zip(&volumes) {
            let seed = round * 10 + nth;
            volume.power_cut(if round % 2 == 0 { Loss::Everything } else { Loss::Subset { seed } });
        }
        for nth in 0..options.nodes {
            cluster.nodes.kill(nth);
        }
        let began = Instant::now();
        for (nth, volume) in volumes.iter().enumerate() {
            volume.restore();
            cluster.run(nth)?;
        }
        cluster.whole("all is well after the power is back", WELL_WITHIN).await?;
        well_after.push(began.elapsed());
    }
    Ok(MemoryReport { account: cluster.account().await, well_after })
}

impl fmt::Display for MemoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.account)?;
        let spans: super::Spans = self.well_after.iter().copied().collect();
        writeln!(f, "start to well      {spans}")
    }
}
