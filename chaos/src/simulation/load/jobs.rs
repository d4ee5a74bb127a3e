//! Adds and runs jobs on all nodes. Each job counts its own end in the key-value store.

use apolo::{
    jobs::{JobError, JobId, JobStatus, Jobs, RunningJob, Worker, Workers},
    state::{
        State,
        kv::{KeyPath, Value},
    },
};
use tokio::time::sleep;

use super::is_time_for_more;
use crate::simulation::plan::millis;
use crate::simulation::world::World;

const QUEUE: &str = "work";

/// The jobs that were asked for, each with its id once it was accepted.
#[derive(Debug, Default)]
pub(crate) struct JobLedger(Vec<Option<JobId>>);

impl JobLedger {
    /// Describes a job that has ended twice, or was accepted and has not ended. A job fails if it loses three workers.
    pub(crate) fn problem(&self, state: &State) -> Option<String> {
        self.0.iter().enumerate().find_map(|(number, id)| {
            let entry = state.kv().get(&KeyPath::new(QUEUE, number.to_string()));
            let ends = entry
                .map_or(0, |entry| if let Value::Counter(ends) = entry.value { ends } else { 0 });
            let status = id.and_then(|id| state.jobs().get(id)).map(|job| &job.status);
            let is_right = match status {
                Some(JobStatus::Failed { .. }) => ends == 0,
                Some(_) => false,
                None => ends == 1 || ends == 0 && id.is_none(),
            };
            (!is_right).then(|| format!("job {number} has ended {ends} times, and is {status:?}"))
        })
    }
}

pub(super) fn register(workers: &mut Workers) {
    workers.register(QUEUE, Worker::at_once(2), |job: RunningJob, number: usize| async move {
        sleep(millis(0, 800)).await;
        Ok::<_, JobError>(job.done().increment(QUEUE, number.to_string(), 1))
    });
}

pub(super) async fn run(world: &'static World, jobs: Jobs) {
    let queue = jobs.queue(QUEUE);
    while is_time_for_more(world).await {
        let number = world.jobs.lock().0.len();
        world.jobs.lock().0.push(None);
        if let Ok(added) = queue.add("count", &number).await {
            world.jobs.lock().0[number] = Some(added.id);
        }
    }
}
