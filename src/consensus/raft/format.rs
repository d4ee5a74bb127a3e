//! Brings a cluster to a data format in which nodes run.
//!
//! A stored log can't be migrated when it is opened, because its node does not know whether its tail is committed. So the
//! log is applied in its own format, and one more entry raises that. Later raises wait for all members (`control`).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{handle::RaftHandle, propose::FIND_LEADER_EVERY};
use crate::state::Command;
use apolo_base::log::info;
use apolo_base::model::Format;

/// How long the first leader of a new cluster waits for the connections of all founders.
const FOUNDERS_WITHIN: Duration = Duration::from_secs(5);

impl RaftHandle {
    /// Waits until the state has [`Format::MIN`] or a newer one, and commits that if this node leads. A quorum is enough,
    /// because a dead member would otherwise keep the cluster down for good.
    pub async fn reach_supported_format(&self) {
        let founders_by = Instant::now() + FOUNDERS_WITHIN;
        while self.states.borrow().format() < Format::MIN {
            if self.is_leader()
                && let Some(format) = self.first_format(Instant::now() < founders_by)
                && self.propose_here(Command::RaiseFormat(format), None).await.is_ok()
            {
                info!(%format, "the cluster's data format is raised");
            } else {
                sleep(FIND_LEADER_EVERY).await;
            }
        }
    }

    /// A cluster that has run keeps its way back to the release before. A new one has nothing to go back to, and gets the
    /// newest format that its founders allow. `None` while one of them is awaited.
    fn first_format(&self, may_wait: bool) -> Option<Format> {
        if self.states.borrow().cluster_config().is_some() {
            return Some(Format::MIN);
        }
        let allowed = self.allowed_formats();
        if may_wait && !self.members.borrow().all().all(|member| allowed.contains_key(&member)) {
            return None;
        }
        Some(allowed.into_values().min().unwrap_or_default().max(Format::MIN))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::raft::fixtures::Cluster;
    use crate::state::fixtures::cluster_config;
    use apolo_base::model::NodeId;

    async fn reached_formats(cluster: &Cluster) -> Vec<Format> {
        join_all(cluster.running().map(RaftHandle::reach_supported_format)).await;
        cluster.running().map(|node| node.states().borrow().format()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_cluster_begins_at_the_newest_format_also_if_a_founder_has_died() {
        let whole = Cluster::formed(3, 3).await;
        let mut lacking = Cluster::formed(3, 3).await;
        lacking.kill(NodeId(3)).await;

        assert_eq!(reached_formats(&whole).await, [Format::MAX; 3]);
        assert_eq!(reached_formats(&lacking).await, [Format::MAX; 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_older_format_is_raised_by_a_quorum_and_no_further_than_needed() {
        for format in (Format::FIRST.0..Format::MIN.0).map(Format) {
            let mut cluster = Cluster::formed(3, 3).await;
            let leader = cluster.leader().await;
            leader.propose(Command::RaiseFormat(format)).await.unwrap();
            leader.propose(Command::FixClusterConfig(cluster_config(2))).await.unwrap();

            cluster.kill(leader.id()).await;

            assert_eq!(reached_formats(&cluster).await, [Format::MIN; 2], "from {format}");
        }
    }
}
