//! The part of a node's status that `apolo ship` needs. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::protocol::Commit;
use apolo_base::model::Format;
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
    /// Whether all nodes, and the apolo that has asked them, have version 0.7.0 or later. A run needs that.
    #[serde(default)]
    pub(super) can_replace: bool,
    /// Whether they can keep a process that has survived a failed deploy. Version 0.7.0 can't.
    #[serde(default)]
    pub(super) can_keep: bool,
    /// How often the bot has been stopped or started again.
    #[serde(default)]
    pub(super) switches: u32,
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
    #[serde(default)]
    pub(super) bot_shard: u32,
    /// How long ago its bot shard has last crashed, if that was lately.
    #[serde(default)]
    pub(super) crashed_ms_ago: Option<u64>,
    pub(super) is_lost: bool,
    /// Whether a successor has taken its place.
    pub(super) is_replaced: bool,
    /// The starts of its node, and its restarts there. They change when a new process has read the folder.
    pub(super) starts: (u64, u32),
    /// The commit from which its process has started, if it is ready and its node says so.
    pub(super) commit: Option<Commit>,
    /// The id of its process, if it has one and its node says so.
    #[serde(default)]
    pub(super) pid: Option<u32>,
    /// Whether its node has ended a deploy with a failure, which the status still shows.
    #[serde(default)]
    pub(super) has_failed_deploy: bool,
    /// Whether the last deploy has not replaced it.
    #[serde(default)]
    pub(super) is_outdated: bool,
    /// Whether the trial after `apolo start` goes on.
    #[serde(default)]
    pub(super) is_on_trial: bool,
    #[serde(default)]
    pub(super) trial_failure: Option<String>,
}

impl PlacedCopy {
    /// Whether both have one and the same process.
    pub(super) fn has_process_of(&self, other: &Self) -> bool {
        self.pid.is_some()
            && (&self.node, self.starts, self.pid) == (&other.node, other.starts, other.pid)
    }

    fn has_ended_since(&self, earlier: &Self) -> bool {
        let place = |copy: &Self| (copy.node.clone(), copy.bot_shard, copy.starts.0);
        place(self) == place(earlier) && self.starts.1 > earlier.starts.1
    }
}

impl Cluster {
    pub(super) fn of(view: StatusView) -> Self {
        let bot = view.gateway.and_then(|gateway| gateway.copies).unwrap_or_default();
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
            let boot =
                view.nodes.iter().find(|node| node.name == row.node).map_or(0, |node| node.boot);
            let mut rivals = bot.rows.iter().filter(|other| other.bot_shard == row.bot_shard);
            let usage = if row.status == CopyStatus::Ready { row.usage.as_ref() } else { None };
            PlacedCopy {
                node: row.node.clone(),
                bot_shard: row.bot_shard.unwrap_or_default(),
                crashed_ms_ago: row.crashed_ms_ago,
                is_lost: row.status == CopyStatus::Lost,
                is_replaced: is_ending(row) && rivals.any(|rival| !is_ending(rival)),
                starts: (boot, row.restarts),
                commit: usage.and_then(|usage| usage.commit.clone()?.try_into().ok()),
                pid: row.usage.as_ref().and_then(|usage| usage.pid),
                has_failed_deploy: row.outdated && bot.deploy_failure.is_some()
                    || row.usage.as_ref().is_some_and(|usage| usage.deploy_failure.is_some()),
                is_outdated: row.outdated,
                is_on_trial: row.usage.as_ref().is_some_and(|usage| usage.on_trial),
                trial_failure: row.usage.as_ref().and_then(|usage| usage.trial_failure.clone()),
            }
        };
        Self {
            own_id: view.node.id.clone(),
            members: view.nodes.iter().map(member).collect(),
            copies: bot.rows.iter().map(copy).collect(),
            deploy: bot.deploy,
            is_stopped: bot.stopped,
            can_replace: view.format >= Format::MIN,
            can_keep: view.format >= Format::HOMES,
            switches: bot.switches,
            has_failed_host: view
                .troubles
                .iter()
                .any(|trouble| trouble.kind() == TroubleKind::CopyFailed),
        }
    }

    pub(super) fn member(&self, id: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The copies that run the bot, or should.
    pub(super) fn running(&self) -> impl Iterator<Item = &PlacedCopy> {
        self.copies.iter().filter(|copy| !copy.is_replaced)
    }

    /// The number of bot shards that have a copy.
    pub(super) fn process_count(&self) -> usize {
        self.running().map(|copy| copy.bot_shard).collect::<BTreeSet<_>>().len()
    }

    pub(super) fn is_moving(&self, bot_shard: u32) -> bool {
        self.copies.iter().filter(|copy| copy.bot_shard == bot_shard).count() > 1
    }

    pub(super) fn has_copy_on(&self, node: &str) -> bool {
        self.copies.iter().any(|copy| copy.node == node)
    }

    /// The copies on the node that has answered.
    pub(super) fn running_here(&self) -> impl Iterator<Item = &PlacedCopy> {
        let own = self.member(&self.own_id);
        self.running().filter(move |copy| own.is_some_and(|own| own.name == copy.node))
    }

    /// The commit of the last complete deploy in this node's folder. Without the node's note, it is the one that runs.
    pub(super) fn passed_commit<'a>(
        &'a self,
        head: &Commit,
        noted: Option<&'a Commit>,
    ) -> Option<&'a Commit> {
        // A deploy that has failed may have left a process of `head`, or have replaced some bot shards.
        let has_other_commit = |copy: &PlacedCopy| copy.commit.iter().any(|own| own != head);
        let is_mixed = self.process_count() > 1 && self.running().any(has_other_commit);
        let is_incomplete = is_mixed || self.running().any(|copy| copy.is_outdated);
        let is_proved = |commit: &&Commit| !is_incomplete || *commit != head;
        if self.running_here().next().is_none() {
            // Another machine's commit counts only if the owner has brought it here too.
            let commits = self.running().filter_map(|copy| copy.commit.as_ref());
            return commits.filter(is_proved).find(|commit| *commit == head);
        }
        if noted.is_some() && self.running().count() == 1 {
            return noted;
        }
        let running = self.running_here().filter_map(|copy| copy.commit.as_ref());
        noted.into_iter().chain(running).find(is_proved)
    }

    /// Whether the bot has stayed on this node, without any of the processes that it had at the earlier look.
    pub(super) fn has_lost_processes_of(&self, earlier: &Self) -> bool {
        let has_survived = |copy: &PlacedCopy| {
            earlier.running().any(|old| match old.pid {
                Some(_) => old.has_process_of(copy),
                // A node of version 0.7.0 tells only the commit.
                None => old.commit.is_some() && old.commit == copy.commit,
            })
        };
        self.running_here().next().is_some() && !self.running().any(has_survived)
    }

    /// The first of these copies whose process has ended by itself since the earlier look.
    pub(super) fn first_ended<'a>(
        mut copies: impl Iterator<Item = &'a PlacedCopy>,
        earlier: &Self,
    ) -> Option<&'a PlacedCopy> {
        copies.find(|copy| earlier.running().any(|old| copy.has_ended_since(old)))
    }

    /// Whether the status blames the code in a folder.
    pub(super) fn has_failure(&self) -> bool {
        self.has_failed_host || self.running().any(|copy| copy.has_failed_deploy)
    }

    /// Whether a process of the bot has started, or was tried, since the earlier look.
    pub(super) fn has_started_since(&self, earlier: &Self) -> bool {
        let starts = |copy: &PlacedCopy| (copy.node.clone(), copy.starts);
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
            cluster.running().map(|copy| copy.node.clone()).collect::<Vec<_>>()
        };

        assert_eq!(running(&[("a", CopyStatus::Lost)]), ["a"]);
        assert_eq!(running(&[("a", CopyStatus::Lost), ("b", CopyStatus::Starting)]), ["b"]);
        assert_eq!(running(&[("a", CopyStatus::Ready), ("b", CopyStatus::Starting)]), ["a", "b"]);
    }

    fn commit(digit: &str) -> Commit {
        digit.repeat(40).try_into().unwrap()
    }

    /// As the node `a` sees it.
    fn with_copy(copy: PlacedCopy) -> Cluster {
        let own = Member { id: "1".to_owned(), name: "a".to_owned(), ..Member::default() };
        let own_id = own.id.clone();
        Cluster { own_id, members: vec![own], copies: vec![copy], ..Cluster::default() }
    }

    fn copy(node: &str, digit: Option<&str>) -> PlacedCopy {
        PlacedCopy { node: node.to_owned(), commit: digit.map(commit), ..PlacedCopy::default() }
    }

    #[test]
    fn the_commit_of_a_failed_deploy_a_crash_or_another_folder_has_not_passed() {
        for (node, runs, is_outdated, noted, passed) in [
            ("a", "2", false, None, Some("2")),
            ("a", "1", true, None, Some("1")),
            ("a", "2", true, None, None),
            ("a", "2", false, Some("1"), Some("1")),
            ("a", "2", true, Some("2"), Some("2")),
            ("b", "2", false, Some("1"), Some("2")),
            ("b", "1", false, None, None),
        ] {
            let cluster = with_copy(PlacedCopy { is_outdated, ..copy(node, Some(runs)) });
            let noted = noted.map(commit);

            let found = cluster.passed_commit(&commit("2"), noted.as_ref()).cloned();

            assert_eq!(found, passed.map(commit), "{node} {runs} {is_outdated} {noted:?}");
        }
    }

    #[test]
    fn a_commit_that_only_some_bot_shards_run_has_not_passed() {
        let mut cluster = with_copy(copy("a", Some("2")));
        cluster.copies.push(PlacedCopy { bot_shard: 1, ..copy("a", Some("1")) });

        assert_eq!(cluster.passed_commit(&commit("2"), Some(&commit("2"))), Some(&commit("1")));
    }

    #[test]
    fn the_old_processes_are_lost_only_if_none_runs_and_the_bot_has_stayed() {
        let with = |node, pid| with_copy(PlacedCopy { pid, ..copy(node, None) });
        let is_lost = |node, pid| with(node, pid).has_lost_processes_of(&with("a", Some(1)));

        assert!(is_lost("a", None) && is_lost("a", Some(2)));
        assert!(!is_lost("a", Some(1)) && !is_lost("b", Some(2)));
    }
}
