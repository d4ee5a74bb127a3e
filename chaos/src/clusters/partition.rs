//! Partitions of the network between nodes, in different shapes. Each lasts longer than a lease, and is then healed.

use std::{fmt, io, time::Duration};

use apolo::http::{RaftRole, StatusView};
use tokio::time::{Instant, sleep};

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, WELL_WITHIN},
    firewall::Firewall,
};

/// Which nodes can't reach each other. The first node is the leader at the time of the cut, the last one the follower
/// that owns the most shards.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shape {
    /// N1: the leader is isolated.
    LeaderAlone,
    /// N1: a follower is isolated.
    FollowerAlone,
    /// N1: the leader is with a minority.
    LeaderInMinority,
    /// N2: the leader receives nothing, but the others receive its packets.
    LeaderDeaf,
    /// N2: the others receive nothing from the leader, but it receives their packets.
    LeaderMute,
    /// N2: a follower receives nothing.
    FollowerDeaf,
    /// N3: the leader and one follower can't reach each other, but both can reach the others.
    LeaderAndFollower,
    /// N3: two followers can't reach each other.
    TwoFollowers,
    /// N4: two halves that are connected by one node.
    Bridge,
    /// N4: each node can only reach its two neighbours.
    Ring,
}

impl Shape {
    /// The shapes for three nodes.
    pub const OF_THREE: [Self; 7] = [
        Self::LeaderAlone,
        Self::FollowerAlone,
        Self::LeaderDeaf,
        Self::LeaderMute,
        Self::FollowerDeaf,
        Self::LeaderAndFollower,
        Self::TwoFollowers,
    ];

    /// The shapes that need five nodes.
    pub const OF_FIVE: [Self; 3] = [Self::LeaderInMinority, Self::Bridge, Self::Ring];

    /// Whether packets from `from` to `to` are dropped. `count` is the number of nodes.
    const fn cuts(self, from: usize, to: usize, count: usize) -> bool {
        let (low, high) = if from < to { (from, to) } else { (to, from) };
        match self {
            Self::LeaderAlone => low == 0,
            Self::FollowerAlone => high == count - 1,
            Self::LeaderInMinority => low < count / 2 && high >= count / 2,
            Self::LeaderDeaf => to == 0,
            Self::LeaderMute => from == 0,
            Self::FollowerDeaf => to == count - 1,
            Self::LeaderAndFollower => low == 0 && high == count - 1,
            Self::TwoFollowers => low == 1 && high == 2,
            Self::Bridge => low < count / 2 && high > count / 2,
            Self::Ring => high - low != 1 && high - low != count - 1,
        }
    }
}

/// The result of one partition.
#[derive(Clone, Debug)]
pub struct Cut {
    /// Its shape.
    pub shape: Shape,
    /// The time from the beginning of the partition to the last moment at which a shard was not connected.
    pub down: Duration,
    /// By how much the term grew until the cluster had recovered. Each leader and each failed election adds one.
    pub terms: u64,
    /// The time from the end of the partition until all nodes saw each other and all shards were connected.
    pub healed: Duration,
}

/// The result of all partitions.
#[derive(Clone, Debug)]
pub struct PartitionReport {
    /// The events and sessions.
    pub account: Account,
    /// The partitions, in order.
    pub cuts: Vec<Cut>,
    cut_for: Duration,
}

/// Partitions the cluster in each of these `shapes` for `cut_for`, and heals it. Calls `told` after each one.
///
/// # Errors
///
/// [`ClusterError`], also if packets can't be dropped (see [`can_partition`](super::can_partition)), or if the cluster
/// does not recover.
pub async fn partition(
    options: &ClusterOptions,
    shapes: &[Shape],
    cut_for: Duration,
    told: impl Fn(usize),
) -> Result<PartitionReport, ClusterError> {
    let mut cluster = Cluster::start(options).await?;
    let mut cuts = Vec::new();
    for shape in shapes {
        sleep(LOAD).await;
        cuts.push(cut(&mut cluster, *shape, cut_for).await?);
        told(cuts.len());
    }
    let mut account = cluster.account().await;
    account.has_paused_owners = true;
    Ok(PartitionReport { account, cuts, cut_for })
}

async fn cut(cluster: &mut Cluster, shape: Shape, cut_for: Duration) -> Result<Cut, ClusterError> {
    let before = cluster.whole("all is well", WELL_WITHIN).await?;
    let firewall = drop_in(cluster, &before, shape)?;
    let down = cluster.watch(&format!("{shape:?}: every shard runs somewhere"), cut_for).await?;
    drop(firewall);
    let healed = Instant::now();
    let after = cluster.whole(&format!("{shape:?}: all is well again"), WELL_WITHIN).await?;
    Ok(Cut { shape, down, terms: after.term - before.term, healed: healed.elapsed() })
}

/// Partitions the cluster until the firewall is dropped. `view` says which node leads.
pub(super) fn drop_in(cluster: &Cluster, view: &StatusView, shape: Shape) -> io::Result<Firewall> {
    let ports = in_a_row(cluster, view);
    let mut cut = Vec::new();
    for (from, sends) in ports.iter().enumerate() {
        for (to, hears) in ports.iter().enumerate() {
            if from != to && shape.cuts(from, to, ports.len()) {
                cut.push((*sends, *hears));
            }
        }
    }
    Firewall::drop_between(&cut)
}

/// The nodes' ports in the order of [`Shape`]: the leader first, and the follower with the most shards last.
fn in_a_row(cluster: &Cluster, view: &StatusView) -> Vec<u16> {
    let mut rows: Vec<_> = view.nodes.iter().filter(|row| !row.lost).collect();
    rows.sort_by_key(|row| (row.role != RaftRole::Leader, row.shards));
    let ports = cluster.quic_ports();
    rows.iter().filter_map(|row| Some(ports[cluster.nodes.index_of(&row.name)?])).collect()
}

impl fmt::Display for PartitionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "cuts               {} of {:?}", self.cuts.len(), self.cut_for)?;
        write!(f, "{}", self.account)?;
        for Cut { shape, down, terms, healed } in &self.cuts {
            let shape = format!("{shape:?}");
            writeln!(
                f,
                "{shape:<18} a shard down until {down:.2?}, {terms} terms, whole {healed:.2?} after it"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_cuts_the_pairs_that_it_names() {
        let cut = |shape: Shape, count: usize| -> Vec<(usize, usize)> {
            let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
            pairs.filter(|(from, to)| from != to && shape.cuts(*from, *to, count)).collect()
        };

        assert_eq!(cut(Shape::LeaderAlone, 3), [(0, 1), (0, 2), (1, 0), (2, 0)]);
        assert_eq!(cut(Shape::LeaderDeaf, 3), [(1, 0), (2, 0)]);
        assert_eq!(cut(Shape::LeaderMute, 3), [(0, 1), (0, 2)]);
        assert_eq!(cut(Shape::LeaderAndFollower, 3), [(0, 2), (2, 0)]);
        assert_eq!(cut(Shape::TwoFollowers, 3), [(1, 2), (2, 1)]);
        let bridge = cut(Shape::Bridge, 5);
        assert_eq!(bridge.len(), 8);
        assert!(bridge.iter().all(|(from, to)| *from != 2 && *to != 2));
        let ring = cut(Shape::Ring, 5);
        assert_eq!(ring.iter().filter(|(from, _)| *from == 0).count(), 2);
        assert_eq!(ring.len(), 10);
    }
}
