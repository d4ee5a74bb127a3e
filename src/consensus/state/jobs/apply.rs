//! Applying a batch.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    AddedJob, ERROR_BYTES_MAX, EventKey, EventOrigin, FAILED_BYTES_MAX, FAILED_MS_MAX,
    JOB_STEPS_MAX, JOBS_BYTES_MAX, JobBatch, JobOutcome, JobRecord, JobRefusal, JobSpec, JobStart,
    JobStatus, JobStep, JobsState, MOVED_MAX, NewJob, NodeLife, QUEUES_MAX, QueueSettings, RunEnd,
    SCHEDULES_MAX, SLOTS_MAX, Schedule,
    limits::{LOSSES_MAX, SECOND_LOSS_MS},
    schedule::counted,
};
use crate::state::{
    NodeRecord, Shard,
    kv::{KvOperation, KvState},
};
use apolo_base::model::{
    Format, JobId, NodeId, RunToken, Sequence, SessionNumber, ShardId, UnixMillis,
};

type Done = Result<JobOutcome, JobRefusal>;

/// The parts of the state, other than the jobs, that a batch reads or changes.
pub(in crate::state) struct Cluster<'a> {
    pub(crate) nodes: &'a BTreeMap<NodeId, NodeRecord>,
    pub(crate) shards: &'a BTreeMap<ShardId, Shard>,
    pub(crate) kv: &'a mut KvState,
    pub(crate) format: Format,
}

/// The time of a batch.
#[derive(Clone, Copy)]
pub(super) struct Now {
    pub(super) ms: u64,
    pub(super) at: UnixMillis,
}

impl JobsState {
    /// Applies a batch, and says what became of each of its steps, in order. One that was applied already is answered
    /// as it was then.
    pub(in crate::state) fn apply(
        &mut self,
        batch: JobBatch,
        cluster: &mut Cluster<'_>,
    ) -> Vec<JobOutcome> {
        let JobBatch { sent, now_ms, at, steps } = batch;
        let overtaken = || JobOutcome::Refused(JobRefusal::Overtaken);
        if let Some(answered) =
            sent.and_then(|sent| self.senders.answered(sent, steps.len(), overtaken))
        {
            return answered;
        }
        // 1. Time passes, for keys too.
        cluster.kv.pass(now_ms);
        let now = Now { ms: cluster.kv.now_ms(), at };
        self.due_ms = None;
        // 2. Jobs of lost nodes come back, and delayed ones become ready.
        self.return_lost(cluster.nodes, now);
        self.wake(now);
        self.forget_failed(now);
        // 3. The steps.
        let sender = sent.and_then(|sent| {
            let life = NodeLife::current(sent.node, cluster.nodes)?;
            (life.boot == sent.boot).then_some(life)
        });
        let weight: usize = steps.iter().map(JobStep::weight).sum();
        let outcomes: Vec<_> = if weight > JOB_STEPS_MAX {
            let refused = JobRefusal::Long { items: weight, bytes: 0 };
            vec![JobOutcome::Refused(refused); steps.len()]
        } else {
            let mut take = |step| self.take(step, sender, cluster, now);
            steps.into_iter().map(|step| take(step).unwrap_or_else(JobOutcome::Refused)).collect()
        };
        // 4. Free slots get waiting jobs.
        self.hand_over(cluster, now);
        if let Some(sent) = sent {
            self.senders.note(sent, &outcomes);
        }
        outcomes
    }

    fn take(
        &mut self,
        step: JobStep,
        sender: Option<NodeLife>,
        cluster: &mut Cluster<'_>,
        now: Now,
    ) -> Done {
        step.check()?;
        match step {
            JobStep::Add { jobs, writes } => {
                let before = (jobs.len() + writes.len() > 1).then(|| self.clone());
                let added = self.add(jobs, writes, cluster, now);
                self.keep_or(before, added).map(JobOutcome::Added)
            }
            JobStep::End { job, run, how, jobs, writes } => {
                let Some(current) = self.current(job, run).cloned() else {
                    return Ok(JobOutcome::Late);
                };
                let before = (jobs.len() + writes.len() > 0).then(|| self.clone());
                // First the end: its room and its key are free for what comes with it.
                self.end(job, current, how, now);
                let added = self.add(jobs, writes, cluster, now);
                self.keep_or(before, added).map(|_| JobOutcome::Ended)
            }
            JobStep::Serve { queue, slots } => {
                let life = sender.ok_or(JobRefusal::NodeLost)?;
                self.serve(queue, life, slots.min(SLOTS_MAX))
            }
            JobStep::Limit { queue, limits } => {
                self.set(queue, |settings| settings.set_limits(limits, now.ms))
            }
            JobStep::Pause { queue, paused } => {
                self.set(queue, |settings| settings.paused = paused)
            }
            JobStep::Retry(jobs) => {
                let retried = jobs.into_iter().filter(|id| self.retry(*id, now)).count();
                Ok(JobOutcome::Changed(u32::try_from(retried).unwrap_or(u32::MAX)))
            }
            JobStep::Remove(jobs) => {
                let removed =
                    jobs.into_iter().filter(|id| self.table.remove(*id).is_some()).count();
                Ok(JobOutcome::Changed(u32::try_from(removed).unwrap_or(u32::MAX)))
            }
            JobStep::RemoveFailed(jobs) => {
                let failed = |id: &JobId| {
                    let job = self.table.get(*id);
                    job.is_some_and(|job| matches!(job.status, JobStatus::Failed { .. }))
                };
                let failed: Vec<_> = jobs.into_iter().filter(failed).collect();
                failed.iter().for_each(|id| _ = self.table.remove(*id));
                Ok(JobOutcome::Changed(u32::try_from(failed.len()).unwrap_or(u32::MAX)))
            }
            JobStep::Start(jobs) => {
                let started = jobs.into_iter().filter(|id| self.start(*id, now)).count();
                Ok(JobOutcome::Changed(u32::try_from(started).unwrap_or(u32::MAX)))
            }
            JobStep::Schedule { spec, pattern, zone, from } => {
                self.set_schedule(spec, pattern, zone, from)
            }
            JobStep::Unschedule { queue, name } => {
                let removed = self.schedules.remove(&(queue, name));
                Ok(JobOutcome::Changed(removed.into()))
            }
            JobStep::Fire { queue, name, last, at } => {
                Ok(JobOutcome::Changed(self.fire((queue, name), last, at, now).into()))
            }
            JobStep::Reserve(last) => Ok(JobOutcome::Reserved(self.reserve(last))),
            JobStep::Restore { after, items } => {
                self.restore(after, items, now).map(JobOutcome::Changed)
            }
        }
    }

    /// Goes back to what was before if something was refused.
    fn keep_or<T>(
        &mut self,
        before: Option<Self>,
        done: Result<T, JobRefusal>,
    ) -> Result<T, JobRefusal> {
        if let (Err(_), Some(before)) = (&done, before) {
            *self = before;
        }
        done
    }

    /// Adds jobs one by one, then writes all keys or none.
    fn add(
        &mut self,
        jobs: Vec<NewJob>,
        writes: Vec<KvOperation>,
        cluster: &mut Cluster<'_>,
        now: Now,
    ) -> Result<Vec<AddedJob>, JobRefusal> {
        let mut added = Vec::with_capacity(jobs.len());
        for job in jobs {
            added.push(self.add_one(job, cluster.shards, now)?);
        }
        if !writes.is_empty() {
            let mut kv = cluster.kv.clone();
            // Not as a batch, which would expire keys again for each step of the entry.
            for (nth, write) in writes.into_iter().enumerate() {
                kv.act(write).map_err(|refusal| JobRefusal::Write { nth, refusal })?;
            }
            *cluster.kv = kv;
        }
        Ok(added)
    }

    fn add_one(
        &mut self,
        job: NewJob,
        shards: &BTreeMap<ShardId, Shard>,
        now: Now,
    ) -> Result<AddedJob, JobRefusal> {
        let NewJob { spec, start, event } = job;
        let there = |id| Ok(AddedJob { id, is_new: false });
        let event = match event {
            Some(event) => {
                let key = self.event_key(event, &spec.queue, &spec.name, shards)?;
                if let Some(id) = self.events.get(&key) {
                    return there(*id);
                }
                Some(key)
            }
            None => None,
        };
        if let Some(id) = spec.once.as_ref().and_then(|key| self.table.with_key(&spec.queue, key)) {
            // That job may have ended when the event comes again.
            if let Some(key) = event {
                self.events.insert_mut(key, id);
            }
            return there(id);
        }
        self.check_room(&spec.queue, spec.bytes())?;
        let id = self.insert(spec, start, now);
        if let Some(key) = event {
            self.events.insert_mut(key, id);
        }
        Ok(AddedJob { id, is_new: true })
    }

    /// Checks that a job of `more` bytes can be added to a queue.
    pub(super) fn check_room(&self, queue: &Arc<str>, more: u64) -> Result<(), JobRefusal> {
        let used = self.bytes();
        if more > 0 && used + more > JOBS_BYTES_MAX {
            return Err(JobRefusal::Full { used, limit: JOBS_BYTES_MAX, more });
        }
        let queues = self.table.queues();
        if !queues.contains_key(queue) && queues.size() >= QUEUES_MAX {
            return Err(JobRefusal::QueuesMany);
        }
        Ok(())
    }

    fn insert(&mut self, spec: Arc<JobSpec>, start: JobStart, now: Now) -> JobId {
        self.last += 1;
        let id = JobId(self.last);
        let status = match start {
            JobStart::After(ms) => waits(now, ms),
            JobStart::At(at) => JobStatus::Dated { at },
        };
        let job = JobRecord { spec, added_at: now.at, attempts: 0, losses: 0, error: None, status };
        self.table.place(id, job);
        id
    }

    /// Lets a job wait for a slot whose date has come. False if it does not wait for one.
    fn start(&mut self, id: JobId, now: Now) -> bool {
        let dated = |job: &&JobRecord| job.date().is_some();
        let Some(job) = self.table.get(id).filter(dated).cloned() else { return false };
        self.table.place(id, JobRecord { status: waits(now, 0), ..job });
        true
    }

    pub(super) fn set_schedule(
        &mut self,
        spec: Arc<JobSpec>,
        pattern: Arc<str>,
        zone: Arc<str>,
        from: UnixMillis,
    ) -> Done {
        let key = (spec.queue.clone(), spec.name.clone());
        let known = self.schedules.get(&key);
        if known.is_none() && self.schedules.all().size() >= SCHEDULES_MAX {
            return Err(JobRefusal::SchedulesMany);
        }
        // A deployment that sets its schedules again must not skip a time.
        let same = known.filter(|known| known.pattern == pattern && known.zone == zone);
        let last = same.map_or(from, |same| same.last);
        let job = known.and_then(|known| known.job);
        let freed = known.map_or(0, counted);
        let schedule = Schedule { pattern, zone, spec, last, job };
        let used = self.bytes() - freed;
        let more = counted(&schedule);
        if used + more > JOBS_BYTES_MAX {
            return Err(JobRefusal::Full { used, limit: JOBS_BYTES_MAX, more });
        }
        self.schedules.set(key, schedule);
        Ok(JobOutcome::Changed(1))
    }

    /// Adds the job of a schedule, for which there is always room. False if it has fired for this time already, if
    /// the job before has not ended, or if another job has its key.
    fn fire(
        &mut self,
        key: (Arc<str>, Arc<str>),
        last: UnixMillis,
        at: UnixMillis,
        now: Now,
    ) -> bool {
        let Some(known) = self.schedules.get(&key).filter(|known| known.last == last) else {
            return false;
        };
        let mut schedule = Schedule { last: at, ..known.clone() };
        let goes_on = |job: &JobRecord| !matches!(job.status, JobStatus::Failed { .. });
        let is_busy = schedule.job.and_then(|job| self.table.get(job)).is_some_and(goes_on);
        let holder = schedule.spec.once.as_ref().and_then(|once| self.table.with_key(&key.0, once));
        let is_free = !is_busy && holder.is_none();
        if is_free {
            schedule.job = Some(self.insert(schedule.spec.clone(), JobStart::default(), now));
        }
        self.schedules.set(key, schedule);
        is_free
    }

    /// The key of an event, once those of its shard are forgotten that Discord does not send again.
    fn event_key(
        &mut self,
        event: EventOrigin,
        queue: &Arc<str>,
        name: &Arc<str>,
        shards: &BTreeMap<ShardId, Shard>,
    ) -> Result<EventKey, JobRefusal> {
        let EventOrigin { shard, epoch, session, sequence } = event;
        let known = shards.get(&shard).filter(|known| known.epoch() == Some(epoch));
        let checkpoint = known.ok_or(JobRefusal::EventMoved)?.checkpoint();
        let key = |session, sequence| EventKey {
            shard,
            session,
            sequence,
            queue: queue.clone(),
            name: name.clone(),
        };
        let first = EventKey { queue: "".into(), ..key(SessionNumber(0), Sequence(0)) };
        let over: Vec<_> = self
            .events
            .range(first..)
            .map(|(key, _)| key)
            .take_while(|key| {
                key.shard == shard
                    && (key.session, key.sequence) <= (checkpoint.session, checkpoint.sequence)
            })
            .take(MOVED_MAX)
            .cloned()
            .collect();
        for key in over {
            self.events.remove_mut(&key);
        }
        Ok(key(session, sequence))
    }

    fn end(&mut self, id: JobId, mut job: JobRecord, how: RunEnd, now: Now) {
        if how != RunEnd::Done {
            // The date of an earlier delay must not cut the next one short.
            let due = if let RunEnd::AgainBy { due, .. } = how { Some(due) } else { None };
            job.spec = job.spec.with_due(due);
        }
        match how {
            RunEnd::Done => {
                self.table.remove(id);
                return;
            }
            RunEnd::Again { after_ms, error } | RunEnd::AgainBy { after_ms, error, .. } => {
                if let Some(error) = error {
                    job.attempts = job.attempts.saturating_add(1);
                    job.error = Some(shortened(error));
                }
                job.status = waits(now, after_ms);
            }
            RunEnd::Failed { error } => {
                job.attempts = job.attempts.saturating_add(1);
                job.error = Some(shortened(error));
                job.status = JobStatus::Failed { since_ms: now.ms, at: now.at };
            }
            RunEnd::Returned => job.status = waits(now, 0),
            RunEnd::Lost => {
                job.losses = job.losses.saturating_add(1);
                job.status = match job.losses {
                    ..=1 => waits(now, 0),
                    LOSSES_MAX.. => {
                        job.error = Some("its worker was lost three times".into());
                        JobStatus::Failed { since_ms: now.ms, at: now.at }
                    }
                    _ => waits(now, SECOND_LOSS_MS),
                };
            }
        }
        self.table.place(id, job);
    }

    fn serve(&mut self, queue: Arc<str>, life: NodeLife, slots: u32) -> Done {
        let key = (queue, life);
        if slots == 0 {
            self.slots.remove_mut(&key);
        } else if !self.slots.contains_key(&key)
            && self.slots.keys().filter(|(_, of)| *of == life).count() >= QUEUES_MAX
        {
            return Err(JobRefusal::QueuesMany);
        } else {
            self.slots.insert_mut(key, slots);
        }
        Ok(JobOutcome::Changed(1))
    }

    pub(super) fn set(&mut self, queue: Arc<str>, change: impl FnOnce(&mut QueueSettings)) -> Done {
        let mut settings = self.settings(&queue);
        change(&mut settings);
        if !settings.paused && settings.limits == Default::default() {
            self.settings.remove_mut(&queue);
        } else if !self.settings.contains_key(&queue) && self.settings.size() >= QUEUES_MAX {
            return Err(JobRefusal::QueuesMany);
        } else {
            self.settings.insert_mut(queue, settings);
        }
        Ok(JobOutcome::Changed(1))
    }

    /// Lets a failed job wait again. False if it has not failed, if another one has its key by now, or if there is no
    /// room for it.
    fn retry(&mut self, id: JobId, now: Now) -> bool {
        let Some(job) = self.table.get(id) else { return false };
        let spec = &job.spec;
        let key_is_taken =
            spec.once.as_ref().is_some_and(|key| self.table.with_key(&spec.queue, key).is_some());
        let fits = self.bytes() + spec.bytes() <= JOBS_BYTES_MAX;
        if !matches!(job.status, JobStatus::Failed { .. }) || key_is_taken || !fits {
            return false;
        }
        let status = waits(now, 0);
        let job = JobRecord { attempts: 0, losses: 0, error: None, status, ..job.clone() };
        self.table.place(id, job);
        true
    }

    /// Returns jobs whose node is lost, was removed, or has been started again.
    fn return_lost(&mut self, nodes: &BTreeMap<NodeId, NodeRecord>, now: Now) {
        let over: Vec<_> = self.table.lives().filter(|life| !life.is_current(nodes)).collect();
        let runs = over.iter().flat_map(|life| self.table.runs_on(*life, RunToken(0)));
        let mut lost: Vec<_> = runs.take(MOVED_MAX + 1).map(|(_, id)| id).collect();
        if lost.len() > MOVED_MAX {
            lost.truncate(MOVED_MAX);
            self.due_ms = Some(0);
        }
        for id in lost {
            if let Some(job) = self.table.get(id).cloned() {
                self.end(id, job, RunEnd::Lost, now);
            }
        }
    }

    /// Lets delayed jobs wait for a slot once their time has come.
    fn wake(&mut self, now: Now) {
        for _ in 0..MOVED_MAX {
            let due = self.table.next_delayed().filter(|(at, _)| *at <= now.ms);
            let Some((since_ms, id)) = due else { return };
            if let Some(job) = self.table.get(id).cloned() {
                self.table.place(id, JobRecord { status: JobStatus::Waiting { since_ms }, ..job });
            }
        }
        if self.table.next_delayed().is_some_and(|(at, _)| at <= now.ms) {
            self.due_ms = Some(0);
        }
    }

    /// Removes failed jobs that are too old, and the oldest ones if all of them take too much room.
    fn forget_failed(&mut self, now: Now) {
        for _ in 0..MOVED_MAX {
            let Some((since_ms, id)) = self.table.oldest_failed() else { return };
            let is_old = since_ms.saturating_add(FAILED_MS_MAX) <= now.ms;
            if !is_old && self.failed_bytes() <= FAILED_BYTES_MAX {
                return;
            }
            self.table.remove(id);
        }
    }
}

/// The status of a job that is to start in so many milliseconds.
const fn waits(now: Now, after_ms: u64) -> JobStatus {
    match after_ms {
        0 => JobStatus::Waiting { since_ms: now.ms },
        _ => JobStatus::Delayed { until_ms: now.ms.saturating_add(after_ms) },
    }
}

/// An error as far as it is stored.
fn shortened(error: Arc<str>) -> Arc<str> {
    match error.len() {
        ..=ERROR_BYTES_MAX => error,
        _ => error[..error.floor_char_boundary(ERROR_BYTES_MAX)].into(),
    }
}
