//! Starts jobs at their dates and times of day, where this node leads.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use tokio::time::sleep;

use super::cron::CronSchedule;
use apolo_base::log::{debug, warn};
use apolo_base::model::UnixMillis;
use apolo_consensus::raft::{Leadership, RaftHandle};
use apolo_consensus::state::{
    Command,
    jobs::{JOB_STEPS_MAX, JobBatch, JobStep, JobsState, Schedule},
};

/// How often the leader looks whether a time has come: jobs start at most this much late.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How often each node reads the cluster's clock, whether or not a date is waiting.
const READ_CLOCK_EVERY: Duration = Duration::from_secs(1);

/// The time of day, as most nodes of the cluster see it.
pub trait ClusterClock: fmt::Debug + Send + Sync {
    /// The time. `None` while too few other clocks are known. It must not be early because one clock is wrong.
    fn now(&self) -> Option<UnixMillis>;
}

/// The clock of this machine, for tests.
#[cfg(any(test, feature = "testing"))]
#[derive(Clone, Copy, Debug)]
pub(super) struct MachineClock;

#[cfg(any(test, feature = "testing"))]
impl ClusterClock for MachineClock {
    fn now(&self) -> Option<UnixMillis> {
        Some(UnixMillis::now())
    }
}

/// The next times of all schedules. Patterns are evaluated only when a schedule has changed or fired.
#[derive(Debug, Default)]
pub(super) struct Calendar(BTreeMap<(Arc<str>, Arc<str>), Planned>);

#[derive(Debug)]
struct Planned {
    schedule: Schedule,
    /// Without one, the schedule never fires.
    next: Option<NextFiring>,
}

#[derive(Debug)]
struct NextFiring {
    cron: CronSchedule,
    at: UnixMillis,
}

impl Calendar {
    /// The steps for all that is due, as many as fit into a batch.
    pub(super) fn due(&mut self, jobs: &JobsState, now: UnixMillis) -> Vec<JobStep> {
        let dated = jobs.dated().take_while(|(at, _)| *at <= now).take(JOB_STEPS_MAX / 2);
        let dated: Vec<_> = dated.map(|(_, id)| id).collect();
        let mut steps = Vec::new();
        if !dated.is_empty() {
            steps.push(JobStep::Start(dated));
        }
        self.0.retain(|key, _| jobs.schedule(key).is_some());
        for (key, schedule) in jobs.schedules() {
            let known = self.0.get(key).filter(|known| known.schedule == *schedule);
            if known.is_none() {
                self.0.insert(key.clone(), Planned::new(schedule));
            }
            let Some(NextFiring { cron, at: next }) =
                self.0.get(key).and_then(|planned| planned.next.as_ref())
            else {
                continue;
            };
            if *next <= now && steps.len() < JOB_STEPS_MAX / 2 {
                let (queue, name) = key.clone();
                // Several missed times are one.
                let at = cron.latest(now).unwrap_or(*next).max(*next);
                steps.push(JobStep::Fire { queue, name, last: schedule.last, at });
            }
        }
        steps
    }
}

impl Planned {
    fn new(schedule: &Schedule) -> Self {
        let cron = CronSchedule::parse(&schedule.pattern, &schedule.zone);
        let cron = cron.inspect_err(|error| {
            warn!(queue = %schedule.spec.queue, job = %schedule.spec.name, %error, "a schedule can't be read, so it adds no jobs");
        });
        let next = cron.ok().and_then(|cron| {
            let next = cron.next(schedule.last)?;
            Some(NextFiring { cron, at: next })
        });
        Self { schedule: schedule.clone(), next }
    }
}

/// When a schedule adds its next job.
#[doc(hidden)]
pub fn next_time(schedule: &Schedule) -> Option<UnixMillis> {
    CronSchedule::parse(&schedule.pattern, &schedule.zone).ok()?.next(schedule.last)
}

/// Reads the clock until this is dropped. The clock notices that the machine's time was set by comparing two readings.
pub(super) async fn watch_clock(clock: Arc<dyn ClusterClock>) {
    loop {
        clock.now();
        sleep(READ_CLOCK_EVERY).await;
    }
}

/// Runs until Raft stops.
pub(super) async fn run(raft: RaftHandle, clock: Arc<dyn ClusterClock>) {
    let mut states = raft.states();
    let mut leadership = raft.leadership();
    let mut calendar = Calendar::default();
    loop {
        // 1. Wait until this node leads and something has a date.
        let has_dates = |state: &Arc<apolo_consensus::state::State>| state.jobs().has_dates();
        if states.wait_for(has_dates).await.is_err() {
            return;
        }
        let leads = |leadership: &Leadership| matches!(leadership, Leadership::Leading { .. });
        let Ok(leading) = leadership.wait_for(leads).await.map(|leadership| *leadership) else {
            return;
        };
        let Leadership::Leading { term } = leading else { continue };
        // 2. Propose what is due. Each step counts once, also if two leaders propose it.
        let state = Arc::clone(&states.borrow());
        let steps = clock.now().map(|now| calendar.due(state.jobs(), now)).unwrap_or_default();
        if !steps.is_empty() {
            let batch = JobBatch { steps, ..JobBatch::default() };
            match raft.propose_in(term, Command::Jobs(batch)).await {
                // More may be due than fits into one batch.
                Ok(_) => continue,
                Err(error) => debug!(%error, "could not start jobs at their time yet"),
            }
        }
        sleep(LOOK_EVERY).await;
    }
}
