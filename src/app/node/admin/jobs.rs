//! Requests of operators and scripts for the job queue.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use metrics::gauge;
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;

use super::kv::{page, unread};
use apolo_base::model::{JobId, UnixMillis, Unpoisoned as _};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{
    State,
    jobs::{
        FAILED_BYTES_MAX, JOBS_BYTES_MAX, JobOutcome, JobRate, JobRecord, JobSpec, JobStatus,
        JobStep, MOVED_MAX, NewJob, QueueLimits, Schedule,
    },
};
use apolo_ports::api::{
    JobAdded, JobRow, JobSelection, JobState, JobToAdd, JobsAnswer, JobsChanged, JobsRequest,
    QueueRow, QueuesView, RequestError, ScheduleRow, bytes_of,
};
use apolo_services::backup::decode_jobs;
use apolo_services::jobs::{Jobs, next_time};
use apolo_services::kv::{Consistency, Kv};

/// How long a request may take. It is less than the HTTP client waits.
const WITHIN: Duration = Duration::from_secs(8);

/// Answers the API's requests about the job queue.
#[derive(Debug)]
pub(in crate::app::node) struct JobsApi {
    jobs: Jobs,
    kv: Kv,
    raft: RaftHandle,
    clock: LogicalClock,
}

impl JobsApi {
    pub(in crate::app::node) fn new(jobs: &Jobs, kv: &Kv, raft: RaftHandle) -> Self {
        let jobs = jobs.within(WITHIN);
        let kv = kv.within(WITHIN);
        Self { jobs, kv, raft, clock: LogicalClock::default() }
    }

    /// Handles a request. Returns the answer, or what prevents it.
    pub(in crate::app::node) async fn answer(
        &self,
        request: JobsRequest,
    ) -> Result<JobsAnswer, RequestError> {
        match request {
            JobsRequest::Add { jobs } => self.add(jobs).await,
            JobsRequest::List { queue, state: wanted, after, most, local } => {
                let state = self.read(local).await?;
                let now_ms = self.now_ms(&state);
                let found = state.jobs().after(after).filter(|(_, job)| {
                    queue.as_ref().is_none_or(|queue| **queue == *job.spec.queue)
                        && wanted.is_none_or(|wanted| wanted == JobState::from(&job.status))
                });
                let rows = found.map(|(id, job)| row(&state, now_ms, id, job));
                Ok(JobsAnswer::Rows(page(rows, most, |row| row.data.get().len())))
            }
            JobsRequest::Show { job: id, local } => {
                let state = self.read(local).await?;
                let found = state.jobs().get(id);
                let row = found.map(|job| Box::new(row(&state, self.now_ms(&state), id, job)));
                Ok(JobsAnswer::Row(row))
            }
            JobsRequest::Queues { local } => {
                let state = self.read(local).await?;
                Ok(JobsAnswer::Queues(self.queues(&state)))
            }
            JobsRequest::Retry(jobs) => self.change(jobs, JobStep::Retry).await,
            JobsRequest::Remove(jobs) => {
                let step: fn(_) -> _ = match &jobs {
                    JobSelection::Jobs(_) => JobStep::Remove,
                    JobSelection::AllFailed(_) => JobStep::RemoveFailed,
                };
                self.change(jobs, step).await
            }
            JobsRequest::Pause { queue } => {
                self.set(JobStep::Pause { queue: (&*queue).into(), paused: true }, queue).await
            }
            JobsRequest::Resume { queue } => {
                self.set(JobStep::Pause { queue: (&*queue).into(), paused: false }, queue).await
            }
            JobsRequest::Schedule { queue, name, pattern, zone, data } => {
                let spec = JobSpec::new(queue.into(), name.into(), bytes_of(data));
                let done = self.jobs.schedule(spec.into(), &pattern, &zone).await;
                done.map_err(RequestError::for_http)?;
                Ok(JobsAnswer::Changed(JobsChanged { changed: 1, unchanged: 0 }))
            }
            JobsRequest::Unschedule { queue, name } => {
                let done = self.jobs.queue(queue).unschedule(name).await;
                let done = done.map_err(RequestError::for_http)?;
                let changed = done.into();
                let unchanged = (!done).into();
                Ok(JobsAnswer::Changed(JobsChanged { changed, unchanged }))
            }
            JobsRequest::Schedules { local } => {
                let state = self.read(local).await?;
                let rows =
                    state.jobs().schedules().map(|(_, schedule)| schedule_row(&state, schedule));
                Ok(JobsAnswer::Schedules(rows.collect()))
            }
            JobsRequest::Limit { queue, at_once, rate } => {
                let limits = limits(at_once, rate)?;
                self.set(JobStep::Limit { queue: (&*queue).into(), limits }, queue).await
            }
            JobsRequest::Reserve(last) => self.restore(JobStep::Reserve(last)).await,
            JobsRequest::Restore { after, part } => {
                let items = decode_jobs(&part).map_err(RequestError::Malformed)?;
                self.restore(JobStep::Restore { after, items }).await
            }
        }
    }

    async fn add(&self, jobs: Vec<JobToAdd>) -> Result<JobsAnswer, RequestError> {
        let jobs = jobs.into_iter().map(NewJob::try_from);
        let jobs = jobs.collect::<Result<_, _>>().map_err(RequestError::Malformed)?;
        match self.submit(JobStep::Add { jobs, writes: Vec::new() }).await? {
            JobOutcome::Added(added) => {
                let added =
                    added.into_iter().map(|job| JobAdded { id: job.id, is_new: job.is_new });
                Ok(JobsAnswer::Added(added.collect()))
            }
            other => unreachable!("jobs were added, with the outcome {other:?}"),
        }
    }

    /// Commits a step of a restore.
    async fn restore(&self, step: JobStep) -> Result<JobsAnswer, RequestError> {
        match self.jobs.submit(step).await {
            Ok(JobOutcome::Reserved(after)) => Ok(JobsAnswer::Reserved(after)),
            Ok(JobOutcome::Changed(added)) => {
                Ok(JobsAnswer::Changed(JobsChanged { changed: added.into(), unchanged: 0 }))
            }
            Ok(other) => unreachable!("jobs were restored, with the outcome {other:?}"),
            Err(error) => Err(RequestError::for_http(error)),
        }
    }

    /// All queues, with the age of their oldest waiting jobs. This looks at every job.
    fn queues(&self, state: &State) -> QueuesView {
        let mut view = counts(state);
        let now_ms = self.now_ms(state);
        // The first job of a queue need not be the one that has waited for longest: it may have been tried before.
        let mut oldest: BTreeMap<&str, u64> = BTreeMap::new();
        for (_, job) in state.jobs().after(JobId(0)) {
            if let JobStatus::Waiting { since_ms } = job.status {
                let first = oldest.entry(&job.spec.queue).or_insert(since_ms);
                *first = since_ms.min(*first);
            }
        }
        for row in &mut view.queues {
            row.oldest_ms = oldest.get(&*row.queue).map(|since| now_ms.saturating_sub(*since));
        }
        view
    }

    /// Publishes the metrics of all queues.
    pub(in crate::app::node) fn publish(&self, state: &State) {
        let view = self.queues(state);
        let labels = self.jobs.labels();
        gauge!("apolo_jobs_bytes").set(view.bytes as f64);
        gauge!("apolo_jobs_limit_bytes").set(view.limit as f64);
        // Queues that are gone have no jobs.
        let known = labels.known().into_iter();
        let mut rows: BTreeMap<_, _> = known.map(|queue| (queue, QueueRow::default())).collect();
        for row in view.queues {
            let sum = rows.entry(labels.of(&row.queue)).or_default();
            sum.waiting += row.waiting;
            sum.running += row.running;
            sum.delayed += row.delayed;
            sum.failed += row.failed;
            sum.oldest_ms = sum.oldest_ms.max(row.oldest_ms);
        }
        for (queue, row) in rows {
            let counts = [
                ("waiting", row.waiting),
                ("running", row.running),
                ("delayed", row.delayed),
                ("failed", row.failed),
            ];
            for (state, count) in counts {
                gauge!("apolo_jobs", "queue" => queue.clone(), "state" => state).set(count);
            }
            let oldest = Duration::from_millis(row.oldest_ms.unwrap_or(0));
            gauge!("apolo_jobs_oldest_waiting_seconds", "queue" => queue).set(oldest.as_secs_f64());
        }
    }

    async fn read(&self, local: bool) -> Result<Arc<State>, RequestError> {
        let consistency = if local { Consistency::Local } else { Consistency::Linearizable };
        self.kv.read(consistency).await.map_err(unread)
    }

    fn now_ms(&self, state: &State) -> u64 {
        let known = state.kv().now_ms();
        let leads = self.raft.logical_now().map(|(_, now_ms)| now_ms);
        leads.unwrap_or_else(|| self.clock.now_ms(known, Instant::now())).max(known)
    }

    async fn submit(&self, step: JobStep) -> Result<JobOutcome, RequestError> {
        self.jobs.submit(step).await.map_err(RequestError::for_http)
    }

    /// Changes a queue's settings, and shows the queue.
    async fn set(&self, step: JobStep, queue: String) -> Result<JobsAnswer, RequestError> {
        self.submit(step).await?;
        // The change has been made, whether or not it can be read.
        let state = self.read(false).await.unwrap_or_else(|_| self.jobs.state());
        let row = self.queues(&state).queues.into_iter().find(|row| row.queue == queue);
        Ok(JobsAnswer::Queue(row.unwrap_or_else(|| QueueRow { queue, ..QueueRow::default() })))
    }

    /// Retries or removes jobs, as many at a time as fit a batch.
    async fn change(
        &self,
        selection: JobSelection,
        step: fn(Vec<JobId>) -> JobStep,
    ) -> Result<JobsAnswer, RequestError> {
        let deadline = Instant::now() + WITHIN;
        let mut done = JobsChanged::default();
        let mut change = async |ids: Vec<JobId>| {
            let count = ids.len() as u64;
            let jobs = self.jobs.within(deadline.saturating_duration_since(Instant::now()));
            match jobs.submit(step(ids)).await {
                Ok(JobOutcome::Changed(changed)) => {
                    done.changed += u64::from(changed);
                    done.unchanged += count - u64::from(changed);
                    Ok(())
                }
                Ok(other) => unreachable!("jobs were changed, with the outcome {other:?}"),
                Err(error) => Err(partly(done.changed, RequestError::for_http(error))),
            }
        };
        match selection {
            JobSelection::Jobs(ids) => {
                for ids in ids.chunks(MOVED_MAX) {
                    change(ids.to_vec()).await?;
                }
            }
            JobSelection::AllFailed(queue) => {
                let mut state = self.read(false).await?;
                let mut after = JobId(0);
                loop {
                    let failed = state.jobs().after(after).filter(|(_, job)| {
                        *job.spec.queue == *queue && matches!(job.status, JobStatus::Failed { .. })
                    });
                    let ids: Vec<_> = failed.map(|(id, _)| id).take(MOVED_MAX).collect();
                    let Some(last) = ids.last().copied() else { break };
                    change(ids).await?;
                    state = self.jobs.state();
                    after = last;
                }
            }
        }
        Ok(JobsAnswer::Changed(done))
    }
}

/// All queues that have jobs, workers or limits, and the memory that all jobs use.
pub(super) fn counts(state: &State) -> QueuesView {
    let jobs = state.jobs();
    let mut rows: BTreeMap<&str, QueueRow> = BTreeMap::new();
    for (queue, counts) in jobs.queues() {
        let row = rows.entry(queue).or_default();
        row.waiting = counts.waiting;
        row.running = counts.running;
        row.delayed = counts.delayed;
        row.failed = counts.failed;
    }
    for (queue, settings) in jobs.limited() {
        let row = rows.entry(queue).or_default();
        row.paused = settings.paused;
        row.at_once = settings.limits.at_once;
        row.rate = settings.limits.rate;
    }
    for (queue, life, slots) in jobs.slots() {
        if life.is_current(state.nodes()) {
            rows.entry(queue).or_default().slots += slots;
        }
    }
    let named = |(queue, row): (&str, _)| QueueRow { queue: queue.to_owned(), ..row };
    QueuesView {
        queues: rows.into_iter().map(named).collect(),
        bytes: jobs.bytes(),
        limit: JOBS_BYTES_MAX,
        failed_bytes: jobs.failed_bytes(),
        failed_limit: FAILED_BYTES_MAX,
    }
}

/// The logical time on a node that does not lead. The state only has the time of its last batch, which can be long ago
/// when nothing happens: for example, because all workers hang.
#[derive(Debug, Default)]
struct LogicalClock(Mutex<Option<(u64, Instant)>>);

impl LogicalClock {
    /// The logical time in milliseconds, or a little less, if the state's last one is `known_ms`.
    fn now_ms(&self, known_ms: u64, now: Instant) -> u64 {
        let mut seen = self.0.lock().unpoisoned();
        let (_, since) = seen.filter(|seen| seen.0 == known_ms).unwrap_or((known_ms, now));
        *seen = Some((known_ms, since));
        let passed = now.saturating_duration_since(since).as_millis();
        known_ms.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

/// A job's data, which is JSON if a bot or the API has added it.
fn data_of(spec: &JobSpec) -> Box<RawValue> {
    let data = serde_json::from_slice(&spec.data)
        .or_else(|_| to_raw_value(&String::from_utf8_lossy(&spec.data)));
    data.unwrap_or_else(|_| RawValue::NULL.to_owned())
}

fn schedule_row(state: &State, schedule: &Schedule) -> ScheduleRow {
    let Schedule { pattern, zone, spec, job, .. } = schedule;
    ScheduleRow {
        queue: spec.queue.to_string(),
        name: spec.name.to_string(),
        pattern: pattern.to_string(),
        zone: zone.to_string(),
        data: data_of(spec),
        next_at: next_time(schedule),
        job: job.filter(|job| state.jobs().get(*job).is_some()),
    }
}

fn row(state: &State, now_ms: u64, id: JobId, job: &JobRecord) -> JobRow {
    let JobRecord { spec, added_at, attempts, losses, error, status } = job;
    let row = JobRow {
        id,
        queue: spec.queue.to_string(),
        name: spec.name.to_string(),
        state: status.into(),
        data: data_of(spec),
        priority: spec.priority,
        attempts: *attempts,
        attempts_max: spec.attempts_max,
        losses: *losses,
        once: spec.once.as_deref().map(str::to_owned),
        error: error.as_deref().map(str::to_owned),
        added_at: *added_at,
        failed_at: None,
        waited_ms: None,
        running_ms: None,
        starts_in_ms: None,
        starts_at: None,
        node: None,
        run: None,
    };
    match *status {
        JobStatus::Waiting { since_ms } => {
            JobRow { waited_ms: Some(now_ms.saturating_sub(since_ms)), ..row }
        }
        JobStatus::Delayed { until_ms } => {
            let by_date =
                job.date().map_or(u64::MAX, |at| at.0.saturating_sub(UnixMillis::now().0));
            JobRow { starts_in_ms: Some(until_ms.saturating_sub(now_ms).min(by_date)), ..row }
        }
        JobStatus::Dated { at } => JobRow { starts_at: Some(at), ..row },
        JobStatus::Running { token, on, waited_ms, since_ms } => {
            let node = state.nodes().get(&on.node).map(|node| node.name.clone());
            let node = Some(node.unwrap_or_else(|| on.node.to_string()));
            let running_ms = Some(now_ms.saturating_sub(since_ms));
            JobRow { waited_ms: Some(waited_ms), running_ms, node, run: Some(token), ..row }
        }
        JobStatus::Failed { at, .. } => JobRow { failed_at: Some(at), ..row },
    }
}

fn limits(at_once: Option<u32>, rate: Option<JobRate>) -> Result<QueueLimits, RequestError> {
    if at_once == Some(0) {
        let why = "`atOnce` must be at least 1; `pause` starts no more jobs";
        return Err(RequestError::Malformed(why.to_owned()));
    }
    if rate.is_some_and(|rate| rate.jobs == 0 || rate.per_ms == 0) {
        let why = "`rate` needs at least 1 job and 1 ms; `pause` starts no more jobs";
        return Err(RequestError::Malformed(why.to_owned()));
    }
    Ok(QueueLimits { at_once, rate })
}

/// The problem with a request of which a part was done.
fn partly(changed: u64, problem: RequestError) -> RequestError {
    if changed == 0 {
        return problem;
    }
    let said = |why: String| format!("{changed} jobs were changed, and then: {why}");
    match problem {
        RequestError::Malformed(why) => RequestError::Malformed(said(why)),
        RequestError::Conflict(why) => RequestError::Conflict(said(why)),
        RequestError::Unavailable(why) => RequestError::Unavailable(said(why)),
        RequestError::InDoubt(why) => RequestError::InDoubt(said(why)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_while_nothing_is_committed() {
        let clock = LogicalClock::default();
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);

        let seen = [(70, 0), (70, 30), (90, 35), (90, 45)];

        assert_eq!(seen.map(|(known, ms)| clock.now_ms(known, at(ms))), [70, 100, 90, 100]);
    }
}
