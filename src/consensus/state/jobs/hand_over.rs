//! Gives waiting jobs to nodes with free slots.

use std::sync::Arc;

use super::{
    JobRecord, JobStatus, JobsState, MOVED_MAX, NodeLife,
    apply::{Cluster, Now},
};
use crate::state::earlier;
use apolo_base::model::{Format, JobId, RunToken};

/// Nodes that serve a queue, each with its slots.
type Servers = Vec<(NodeLife, u32)>;

impl JobsState {
    /// Gives waiting jobs to nodes with free slots.
    ///
    /// This rule is part of what the log means: a change of it needs a new [`Format`], and this
    /// one has to stay for older logs.
    pub(super) fn hand_over(&mut self, cluster: &Cluster<'_>, now: Now) {
        let mut queues: Vec<(Arc<str>, Servers)> = Vec::new();
        let mut over = Vec::new();
        for ((queue, life), slots) in &self.slots {
            if !life.is_current(cluster.nodes) {
                over.push((queue.clone(), *life));
                continue;
            }
            match queues.last_mut().filter(|(last, _)| last == queue) {
                Some((_, workers)) => workers.push((*life, *slots)),
                None => queues.push((queue.clone(), vec![(*life, *slots)])),
            }
        }
        for key in over {
            self.slots.remove_mut(&key);
        }
        // Not always the same queue first: a busy one would leave the others nothing.
        if !queues.is_empty() {
            let first = choose_index(self.last, queues.len());
            queues.rotate_left(first);
        }
        let mut left = MOVED_MAX;
        for (queue, workers) in queues {
            left = self.hand_over_of(&queue, workers, left, cluster.format, now);
        }
    }

    /// The same for one queue, and at most `left` jobs. Returns how many are left.
    fn hand_over_of(
        &mut self,
        queue: &Arc<str>,
        mut workers: Servers,
        mut left: usize,
        format: Format,
        now: Now,
    ) -> usize {
        let mut settings = self.settings(queue);
        if settings.paused {
            return left;
        }
        let Some(counts) = self.table.queues().get(queue) else {
            return left;
        };
        for (life, slots) in &mut workers {
            *slots = slots.saturating_sub(counts.running_on(*life));
        }
        let mut room = settings.limits.at_once.unwrap_or(u32::MAX).saturating_sub(counts.running);
        while room > 0
            && let Some((id, is_apart)) = self.next_to_start(queue, &workers, format)
        {
            let may_run = |life| !is_apart || !self.table.runs_suspect(life);
            let mut equals: Vec<_> =
                workers.iter_mut().filter(|worker| may_run(worker.0)).collect();
            let most = equals.iter().map(|(_, free)| *free).max().unwrap_or_default();
            if most == 0 {
                break;
            }
            let wait = if left == 0 { Some(0) } else { settings.starts_at(now.ms) };
            if let Some(at_ms) = wait {
                self.due_ms = Some(self.due_ms.map_or(at_ms, |due| due.min(at_ms)));
                break;
            }
            self.last += 1;
            let token = RunToken(self.last);
            equals.retain(|(_, free)| *free == most);
            let nth = choose_index(token.0, equals.len());
            let (on, free) = &mut *equals[nth];
            *free -= 1;
            let Some(job) = self.table.get(id).cloned() else { break };
            let waited_ms = match job.status {
                JobStatus::Waiting { since_ms } => now.ms.saturating_sub(since_ms),
                JobStatus::Delayed { .. }
                | JobStatus::Dated { .. }
                | JobStatus::Running { .. }
                | JobStatus::Failed { .. } => 0,
            };
            let status = JobStatus::Running { token, on: *on, waited_ms, since_ms: now.ms };
            self.table.place(id, JobRecord { status, ..job });
            settings.start(now.ms);
            room -= 1;
            left -= 1;
        }
        if settings.limits.rate.is_some() {
            self.settings.insert_mut(queue.clone(), settings);
        }
        left
    }

    /// The job that a queue starts next, and whether it needs a node that runs no other suspect. A suspect that has to
    /// wait for such a node holds up no other job.
    fn next_to_start(
        &self,
        queue: &Arc<str>,
        workers: &Servers,
        format: Format,
    ) -> Option<(JobId, bool)> {
        let is_apart = !earlier::mixes_suspect_jobs(format);
        let takes_suspect =
            |(life, free): &(NodeLife, u32)| *free > 0 && !self.table.runs_suspect(*life);
        let mut suspect = self.table.next_suspect(queue);
        if suspect.is_some() && is_apart && !workers.iter().any(takes_suspect) {
            suspect = None;
        }
        let (_, id) = self.table.next_waiting(queue).into_iter().chain(suspect).min()?;
        Some((id, is_apart && suspect.is_some_and(|(_, suspect)| suspect == id)))
    }
}

/// An index below `count`, the same on all replicas. The counter is mixed first, because it often grows in even steps:
/// its remainder alone would always choose the same of two queues or nodes.
fn choose_index(counter: u64, count: usize) -> usize {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = counter.wrapping_mul(MULTIPLIER);
    let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(MULTIPLIER);
    usize::try_from(mixed >> 32).unwrap_or_default() % count
}
