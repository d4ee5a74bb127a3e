//! Decides which of a machine's processes have to be replaced, so that all run the folder's code. Pure.
//!
//! A process's commit does not tell that. One that has started during a build has the new commit, and half of its build.

use std::collections::BTreeSet;

use crate::app::cli::ship::{
    cluster::{Cluster, PlacedCopy},
    protocol::Commit,
};

/// What one connection knows about the processes on its machine.
#[derive(Debug, Default)]
pub(super) struct OwnProcesses {
    /// After a change of the folder, only these may still have its code.
    unaffected: Option<Vec<PlacedCopy>>,
    /// The bot shards for which a new process was asked since the last build.
    tried: BTreeSet<u32>,
    /// Those whose new process has passed, since the last change.
    replaced: BTreeSet<u32>,
}

impl OwnProcesses {
    /// The folder has got other code.
    pub(super) fn note_build(&mut self) {
        *self = Self { unaffected: Some(Vec::new()), ..Self::default() };
    }

    /// The folder has its earlier code again. `before` is the cluster at that time, if it is known.
    pub(super) fn note_way_back(&mut self, before: Option<&Cluster>) {
        let earlier = before.into_iter().flat_map(Cluster::running_here);
        self.unaffected = Some(earlier.cloned().collect());
        self.replaced.clear();
    }

    pub(super) fn note_tried(&mut self, bot_shard: u32) {
        self.tried.insert(bot_shard);
    }

    pub(super) fn note_replaced(&mut self, bot_shard: u32) {
        self.replaced.insert(bot_shard);
    }

    /// The next bot shard to replace. One that is moving comes last, because it may leave.
    pub(super) fn next(&self, now: &Cluster, head: &Commit) -> Option<u32> {
        let stale = now.running_here().filter(|copy| self.is_stale(copy, head, now.can_keep));
        stale.map(|copy| copy.bot_shard).min_by_key(|bot_shard| now.is_moving(*bot_shard))
    }

    fn is_stale(&self, copy: &PlacedCopy, head: &Commit, can_keep: bool) -> bool {
        if self.replaced.contains(&copy.bot_shard) {
            return false;
        }
        let is_same = |earlier: &PlacedCopy| {
            if self.tried.contains(&copy.bot_shard) {
                // A deploy that has not failed yet may still replace it.
                can_keep && copy.has_failed_deploy && earlier.has_process_of(copy)
            } else {
                earlier.bot_shard == copy.bot_shard && earlier.starts == copy.starts
            }
        };
        let is_affected = self.unaffected.as_ref().is_some_and(|all| !all.iter().any(is_same));
        // Only a process that is ready tells its commit.
        is_affected || copy.commit.as_ref().map_or(copy.has_failed_deploy, |own| own != head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::cli::ship::cluster::Member;

    fn commit(digit: &str) -> Commit {
        digit.repeat(40).try_into().unwrap()
    }

    /// This node has the bot shards 0 to 3, which run commit 1.
    fn cluster() -> Cluster {
        let copy = |bot_shard| PlacedCopy {
            bot_shard,
            commit: Some(commit("1")),
            ..PlacedCopy::default()
        };
        let copies = (0..4).map(copy).collect();
        Cluster { members: vec![Member::default()], copies, ..Cluster::default() }
    }

    fn order(mut processes: OwnProcesses, now: &Cluster) -> Vec<u32> {
        let mut order = Vec::new();
        while let Some(bot_shard) = processes.next(now, &commit("1")) {
            processes.note_replaced(bot_shard);
            order.push(bot_shard);
        }
        order
    }

    #[test]
    fn a_build_outdates_every_process_and_one_that_moves_comes_last() {
        let mut now = cluster();
        now.copies.push(PlacedCopy { node: "b".to_owned(), bot_shard: 1, ..PlacedCopy::default() });
        let mut processes = OwnProcesses::default();

        processes.note_build();

        assert_eq!(order(processes, &now), [0, 2, 3, 1]);
    }

    #[test]
    fn without_a_build_only_a_process_of_another_commit_is_replaced() {
        let mut now = cluster();
        now.copies[2].commit = Some(commit("0"));

        assert_eq!(order(OwnProcesses::default(), &now), [2]);
    }

    #[test]
    fn the_way_back_keeps_a_process_that_has_survived_the_failure_of_its_deploy() {
        let mut before = Cluster { can_keep: true, ..cluster() };
        before.copies.iter_mut().for_each(|copy| copy.pid = Some(copy.bot_shard));
        let mut now = before.clone();
        now.copies[0].has_failed_deploy = true;
        now.copies[1].has_failed_deploy = true;
        now.copies[1].pid = Some(7);
        let mut processes = OwnProcesses::default();
        processes.note_build();
        (0..3).for_each(|bot_shard| processes.note_tried(bot_shard));

        processes.note_way_back(Some(&before));

        assert_eq!(order(processes, &now), [1, 2]);
    }

    #[test]
    fn the_way_back_replaces_what_was_tried_or_has_restarted_or_else_all() {
        let mut now = cluster();
        now.copies[3].starts = (0, 1);

        for (before, expected) in [(Some(cluster()), &[1, 3][..]), (None, &[0, 1, 2, 3])] {
            let mut processes = OwnProcesses::default();
            processes.note_build();
            processes.note_tried(1);

            processes.note_way_back(before.as_ref());

            assert_eq!(order(processes, &now), expected);
        }
    }
}
