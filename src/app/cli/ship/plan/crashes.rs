//! Applies the rule about a deploy's crashes to a run, whose processes several machines replace at once. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::app::cli::ship::cluster::Cluster;
use crate::app::node::{DeployCrashes, OLD_CRASHES_WITHIN, RepeatedCrashes};

#[derive(Debug, Default)]
pub(super) struct RunCrashes {
    rule: DeployCrashes,
    /// When each replacement has begun. A supervisor counts no crash of the old process from then on.
    replaced_at: BTreeMap<u32, Instant>,
    /// The restarts of each copy before a new process has crashed there.
    earlier_restarts: BTreeMap<u32, u32>,
    /// It is final, although a machine that has not stopped yet may still lower the share.
    verdict: Option<RepeatedCrashes>,
}

impl RunCrashes {
    pub(super) fn note_replaced(&mut self, bot_shard: u32, began: Instant) {
        self.rule.note_replaced(bot_shard);
        self.replaced_at.entry(bot_shard).or_insert(began);
    }

    /// Takes what a node has just said.
    pub(super) fn observe(&mut self, cluster: &Cluster, now: Instant) {
        for copy in cluster.running() {
            let bot_shard = copy.bot_shard;
            let (_, restarts) = copy.starts;
            let age = copy.crashed_ms_ago.map(Duration::from_millis);
            let replaced_for = self.replaced_at.get(&bot_shard).map(|began| now - *began);
            if age.zip(replaced_for).is_some_and(|(age, replaced_for)| age < replaced_for) {
                self.rule.note_crash(bot_shard);
                if self
                    .earlier_restarts
                    .get(&bot_shard)
                    .is_some_and(|earlier| restarts > earlier + 1)
                {
                    self.rule.note_repeated_crash();
                }
                continue;
            }
            self.earlier_restarts.insert(bot_shard, restarts);
            if age.is_some_and(|age| age < OLD_CRASHES_WITHIN) {
                self.rule.note_old_crash(bot_shard);
            }
        }
        if self.verdict.is_none() {
            self.verdict = self.rule.judge(cluster.process_count()).err();
        }
    }

    /// Fails if the run has to stop.
    pub(super) fn judge(&self) -> Result<(), String> {
        self.verdict.as_ref().map_or(Ok(()), |crashes| Err(crashes.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::cli::ship::cluster::PlacedCopy;

    #[test]
    fn one_new_process_ends_the_run_with_its_second_crash() {
        let mut crashes = RunCrashes::default();
        let began = Instant::now();
        let mut stops_at = |restarts, crashed_ms_ago| {
            let first =
                PlacedCopy { starts: (1, restarts), crashed_ms_ago, ..PlacedCopy::default() };
            let second = PlacedCopy { bot_shard: 1, ..PlacedCopy::default() };
            let cluster = Cluster { copies: vec![first, second], ..Cluster::default() };
            crashes.note_replaced(0, began);
            crashes.observe(&cluster, began + Duration::from_secs(30));
            crashes.judge().is_err()
        };

        let stops = [stops_at(7, None), stops_at(8, Some(0)), stops_at(9, Some(0))];

        assert_eq!(stops, [false, false, true]);
    }
}
