//! Kills nodes with `kill -9` under load. Each round waits until the cluster is healthy, kills a node, waits until the
//! cluster has recovered, and restarts the node.

use std::{fmt, time::Duration};

use apolo::http::{NodeRow, RaftRole, StatusView};
use tokio::time::{Instant, sleep};

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, WELL_WITHIN},
    spans::Spans,
};

/// The node to kill.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Whom {
    /// The leader.
    Leader,
    /// The owner of the most shards that does not lead.
    Owner,
}

/// The result of one kill.
#[derive(Clone, Debug)]
struct Failover {
    leader: bool,
    /// The number of shards that the node owned.
    shards: usize,
    /// The time from the kill until the last of these shards resumed.
    resumed_in: Duration,
}

/// The result of all kills.
#[derive(Clone, Debug)]
pub struct KillsReport {
    /// The events and sessions.
    pub account: Account,
    nodes: usize,
    failovers: Vec<Failover>,
}

/// Kills the leader and the owner of the most shards in turn, `kills` times in total. Calls `told` after each one.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`Account::holds`].
pub async fn cluster_kills(
    options: &ClusterOptions,
    kills: usize,
    told: impl Fn(usize),
) -> Result<KillsReport, ClusterError> {
    let mut cluster = Cluster::start(options).await?;
    let mut failovers = Vec::new();
    for round in 0..kills {
        let whom = if round % 2 == 0 { Whom::Leader } else { Whom::Owner };
        failovers.push(kill(&mut cluster, whom).await?);
        told(round + 1);
    }
    Ok(KillsReport { account: cluster.account().await, nodes: options.nodes, failovers })
}

async fn kill(cluster: &mut Cluster, whom: Whom) -> Result<Failover, ClusterError> {
    let view = cluster.whole("all nodes are back", WELL_WITHIN).await?;
    // Lets some events happen between two kills.
    sleep(LOAD).await;
    let victim = choose(&view, whom);
    let found = victim.and_then(|node| Some((node, cluster.nodes.index_of(&node.name)?)));
    let Some((victim, nth)) = found else {
        return Err(cluster.late("somebody to kill", Duration::ZERO, format!("{view:?}")));
    };
    let failed = Instant::now();
    cluster.nodes.kill(nth);
    if victim.shards > 0 {
        cluster.broken("its connections are gone").await?;
    }
    cluster.connected("every shard is resumed", WELL_WITHIN).await?;
    let resumed_in = failed.elapsed();
    cluster.run(nth)?;
    Ok(Failover { leader: victim.role == RaftRole::Leader, shards: victim.shards, resumed_in })
}

fn choose(view: &StatusView, whom: Whom) -> Option<&NodeRow> {
    let leads = |node: &&NodeRow| node.role == RaftRole::Leader;
    match whom {
        Whom::Leader => view.nodes.iter().find(leads),
        Whom::Owner => view.nodes.iter().filter(|node| !leads(node)).max_by_key(|node| node.shards),
    }
}

impl fmt::Display for KillsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leaders = self.failovers.iter().filter(|failover| failover.leader).count();
        let moved: usize = self.failovers.iter().map(|failover| failover.shards).sum();
        let spans: Spans = self.failovers.iter().map(|failover| failover.resumed_in).collect();
        writeln!(f, "nodes              {}, {} shards", self.nodes, self.account.shards)?;
        writeln!(f, "kills              {}, {leaders} of the leader", self.failovers.len())?;
        writeln!(f, "shards moved       {moved}")?;
        write!(f, "{}", self.account)?;
        writeln!(f, "kill to RESUMED    {spans}, the last shard each")
    }
}
