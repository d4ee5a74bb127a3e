//! The part of a node's status that `apolo ship` needs. Pure.

use serde::{Deserialize, Serialize};

use super::protocol::Commit;
use apolo_ports::api::{CopyRow, CopyStatus, NodeRow, StatusView, TroubleKind};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Cluster {
    /// The id of the node that has answered.
    pub(super) own_id: String,
    pub(super) members: Vec<Member>,
    pub(super) copies: Vec<PlacedCopy>,
    /// The number of the last deploy.
    pub(super) deploy: u32,
    pub(super) is_stopped: bool,
    /// Whether the status blames a host for a failed copy. Only a deploy ends that.
    pub(super) has_failed_host: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) is_host: bool,
    /// Whether it is lost or stops. It may return with the bot's command.
    pub(super) is_away: bool,
    pub(super) stays_drained: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PlacedCopy {
    pub(super) node: String,
    pub(super) is_lost: bool,
    /// Whether a successor has taken its place.
    pub(super) is_replaced: bool,
    /// The starts of its node, and its restarts there. They change when a new process has read the folder.
    pub(super) starts: (u64, u32),
    /// The commit from which its process has started, if it is ready and its node says so.
    pub(super) commit: Option<Commit>,
}

impl Cluster {
    pub(super) fn of(view: StatusView) -> Self {
        let bot = view.gateway.and_then(|it| it.copies).unwrap_or_default();
        let member = |node: &NodeRow| Member {
            id: node.id.clone(),
            name: node.name.clone(),
            is_host: bot.hosts.contains(&node.name),
            is_away: node.lost || node.drains && !node.stays_drained,
            stays_drained: node.stays_drained,
        };
        let is_ending =
            |row: &CopyRow| matches!(row.status, CopyStatus::Lost | CopyStatus::Stopping);
        let copy = |row: &CopyRow| {
            let boot = view.nodes.iter().find(|it| it.name == row.node).map_or(0, |it| it.boot);
            let mut rivals = bot.rows.iter().filter(|it| it.bot_shard == row.bot_shard);
            let usage = row.usage.as_ref().filter(|_| row.status == CopyStatus::Ready);
            PlacedCopy {
                node: row.node.clone(),
                is_lost: row.status == CopyStatus::Lost,
                is_replaced: is_ending(row) && rivals.any(|it| !is_ending(it)),
                starts: (boot, row.restarts),
                commit: usage.and_then(|it| it.commit.clone()?.try_into().ok()),
            }
        };
        Self {
            own_id: view.node.id,
            members: view.nodes.iter().map(member).collect(),
            copies: bot.rows.iter().map(copy).collect(),
            deploy: bot.deploy,
            is_stopped: bot.stopped,
            has_failed_host: view.troubles.iter().any(|it| it.kind() == TroubleKind::CopyFailed),
        }
    }

    pub(super) fn member(&self, id: &str) -> Option<&Member> {
        self.members.iter().find(|it| it.id == id)
    }

    /// The copies that run the bot, or should.
    pub(super) fn running(&self) -> impl Iterator<Item = &PlacedCopy> {
        self.copies.iter().filter(|it| !it.is_replaced)
    }

    pub(super) fn has_copy_on(&self, node: &str) -> bool {
        self.copies.iter().any(|it| it.node == node)
    }

    /// Whether a process of the bot has started, or was tried, since the earlier look.
    pub(super) fn has_started_since(&self, earlier: &Self) -> bool {
        let starts = |it: &PlacedCopy| (it.node.clone(), it.starts);
        self.deploy != earlier.deploy
            || !self.running().map(starts).eq(earlier.running().map(starts))
    }
}

#[cfg(test)]
mod tests {
    use apolo_ports::api::{CopiesView, GatewayView};

    use super::*;

    #[test]
    fn a_lost_copy_counts_until_it_has_a_successor() {
        let running = |rows: &[(&str, CopyStatus)]| {
            let row = |&(node, status): &(&str, _)| CopyRow {
                node: node.to_owned(),
                status,
                ..CopyRow::default()
            };
            let copies =
                Some(CopiesView { rows: rows.iter().map(row).collect(), ..CopiesView::default() });
            let gateway = Some(GatewayView { copies, ..GatewayView::default() });
            let cluster = Cluster::of(StatusView { gateway, ..StatusView::default() });
            cluster.running().map(|it| it.node.clone()).collect::<Vec<_>>()
        };

        assert_eq!(running(&[("a", CopyStatus::Lost)]), ["a"]);
        assert_eq!(running(&[("a", CopyStatus::Lost), ("b", CopyStatus::Starting)]), ["b"]);
        assert_eq!(running(&[("a", CopyStatus::Ready), ("b", CopyStatus::Starting)]), ["a", "b"]);
    }
}
