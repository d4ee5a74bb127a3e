//! Reports the progress of the node's shards to the cluster.

use std::sync::Arc;

use tokio::time::Instant;

use super::{guild_count_proposer, uncommitted_guild_counts};
use crate::agent::{Agent, AgentOptions, report_sender};
use apolo_base::log::{debug, warn};
use apolo_base::model::{ShardStatus, UnixMillis, Unpoisoned as _};
use apolo_consensus::state::{Command, GuildCountReport, Shard, ShardReport, State};

/// How often to try to commit the last checkpoints before the process ends.
const LAST_REPORTS_MAX: usize = 3;

impl Agent {
    /// Commits new guild counts first, because the checkpoints must not be ahead of them. The checkpoints are reported
    /// when that is done, or at once if there is nothing to commit.
    pub(in crate::agent) fn count_and_report(&mut self, state: &State) {
        let counted = self.counted(state);
        if !self.guild_counts.propose(counted) {
            self.report(state);
        }
    }

    /// The guild counts that are not committed yet.
    fn counted(&self, state: &State) -> Vec<GuildCountReport> {
        let mut reports = Vec::new();
        for (shard, running) in &self.running {
            let Some(committed) = state.shard(*shard) else { continue };
            if committed.epoch() != Some(running.epoch) {
                continue;
            }
            let committed_counts = state.guild_counts().get(shard);
            let mut uncommitted = running.uncommitted();
            uncommitted.forget_the_settled(committed, committed_counts);
            reports.extend(uncommitted.reports(*shard, running.epoch, committed_counts));
        }
        reports
    }

    /// Publishes what is not committed yet. The report sender sends it.
    pub(in crate::agent) fn report(&mut self, state: &State) {
        let reports = self.due(state);
        let any = !reports.is_empty();
        self.reports.send_replace(Arc::new(reports));
        if any {
            self.reports_published.notify_one();
        }
    }

    fn due(&mut self, state: &State) -> Vec<ShardReport> {
        let now = Instant::now();
        let AgentOptions { health_check_interval, shard_timeout, .. } = self.options;
        let mut reports = Vec::new();
        let mut dead = Vec::new();
        for (shard, running) in &mut self.running {
            let Some(committed) = state.shard(*shard) else {
                continue;
            };
            running.uncommitted().forget_the_settled(committed, state.guild_counts().get(shard));
            let seen = running.seen(*shard, now, shard_timeout);
            if seen.status == ShardStatus::Dead && !running.told_dead && !shard.is_side() {
                running.told_dead = true;
                dead.push((
                    Arc::clone(&running.shared),
                    "no connection for longer than SHARD_TIMEOUT",
                ));
                warn!(
                    shard = shard.0,
                    "no connection for longer than the shard timeout; still trying"
                );
                metrics::counter!("apolo_shards_dead_total").increment(1);
            }
            let fits = committed.epoch() == Some(running.epoch);
            let due = super::due(&seen, committed, UnixMillis::now(), health_check_interval);
            if fits {
                reports.extend(due);
            }
        }
        let halted = self.halts.reports(state, UnixMillis::now(), health_check_interval);
        reports.extend(halted);
        for (shared, reason) in dead {
            self.tell_dead(shared, reason);
        }
        reports
    }

    /// Replaces the reports that wait at the leader with empty ones. They say that the shards are running, and could be
    /// committed after the report that they have stopped.
    fn withdraw_reports(&self, state: &State) {
        let empty =
            self.running.iter().map(|(shard, running)| ShardReport::new(*shard, running.epoch));
        let is_owned = |report: &ShardReport| {
            state.shard(report.shard).and_then(Shard::epoch) == Some(report.epoch)
        };
        self.reports.send_replace(Arc::new(empty.filter(is_owned).collect()));
        self.reports_published.notify_one();
    }

    /// Tells the next owners which shards have stopped in an orderly way. If this fails, they mark some events as
    /// redelivered that are not.
    async fn tell_that_they_stopped(&self, state: &State) {
        let stopped = self.running.iter().filter_map(|(shard, running)| {
            let committed =
                state.shard(*shard).filter(|record| record.epoch() == Some(running.epoch))?;
            let progress = *running.progress.lock().unpoisoned();
            super::stopped(*shard, &progress, committed)
        });
        let stopped: Vec<_> = stopped.collect();
        for chunk in stopped.chunks(report_sender::REPORTS_MAX) {
            if let Err(error) = self.raft.propose_at_the_end(Command::Report(chunk.to_vec())).await
            {
                debug!(%error, "could not confirm that the orderly stop is committed");
                return;
            }
        }
    }

    /// Commits the final progress of the shards, which have all stopped.
    pub(in crate::agent) async fn last_report(&mut self) {
        self.withdraw_reports(&Arc::clone(&self.raft.states().borrow()));
        self.final_reports.finish().await;
        for _ in 0..LAST_REPORTS_MAX {
            let states = self.raft.states();
            let state = Arc::clone(&states.borrow());
            let counted = uncommitted_guild_counts::entries(self.counted(&state));
            let all = guild_count_proposer::commit(&self.raft, counted).await;
            let state = Arc::clone(&states.borrow());
            let reports: Vec<_> =
                self.due(&state).into_iter().filter(|report| report.checkpoint.is_some()).collect();
            if all && reports.is_empty() {
                return self.tell_that_they_stopped(&state).await;
            }
            for chunk in reports.chunks(report_sender::REPORTS_MAX) {
                if let Err(error) =
                    self.raft.propose_at_the_end(Command::Report(chunk.to_vec())).await
                {
                    warn!(%error, "could not confirm that the last checkpoint is committed");
                    break;
                }
            }
        }
    }
}
