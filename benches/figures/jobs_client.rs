//! Adds and does jobs in a member's process.

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use apolo::{
    Profile,
    jobs::{ClusterClock, JobEnd, JobRecord, Jobs, JobsError, Options},
    lease::{Clock, OwnLease, Timing},
    model::{BootEpoch, Format, UnixMillis},
    raft::RaftHandle,
    state::{Command, jobs::RunEnd},
};
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::Failure;

const QUEUE: &str = "bench";

/// A job's data, with which it has about 128 bytes.
#[derive(Debug, Deserialize, Serialize)]
struct Data {
    at_micros: u64,
    pad: String,
}

/// A clock for jobs with a date, of which there are none.
#[derive(Debug)]
struct NoClock;

impl ClusterClock for NoClock {
    fn now(&self) -> Option<UnixMillis> {
        None
    }
}

/// The jobs of a member.
#[derive(Debug)]
pub(crate) struct JobsClient {
    raft: RaftHandle,
    boot: BootEpoch,
    jobs: Jobs,
    /// How long each job has waited, in microseconds.
    waits: Arc<Mutex<Vec<u32>>>,
}

impl JobsClient {
    pub(crate) fn start(raft: &RaftHandle, boot: BootEpoch, profile: Profile) -> Self {
        let lease = OwnLease::new(Clock::Boottime, Timing::of(profile));
        // This group has no leader's loop that would grant leases.
        lease.make_endless();
        let options = Options { raft: raft.clone(), boot, lease, clock: Arc::new(NoClock) };
        let (jobs, running) = Jobs::new(options, CancellationToken::new());
        tokio::spawn(running);
        Self { raft: raft.clone(), boot, jobs, waits: Arc::default() }
    }

    /// Makes the member known to the cluster, and does jobs.
    pub(crate) async fn work(&self, at_once: u32) -> Result<(), Failure> {
        let node = self.raft.id();
        self.raft.propose(Command::RaiseFormat(Format::MAX)).await?;
        self.raft
            .propose(Command::StartNode { node, name: node.to_string(), boot: self.boot })
            .await?;
        if at_once == 0 {
            return Ok(());
        }
        let jobs = self.jobs.clone();
        let waits = Arc::clone(&self.waits);
        let mut server = jobs.serve(QUEUE, at_once);
        tokio::spawn(async move {
            while let Some(assigned) = server.next().await {
                let wait = waited(&assigned.job);
                let jobs = jobs.clone();
                let waits = Arc::clone(&waits);
                tokio::spawn(async move {
                    let done = JobEnd::new(RunEnd::Done);
                    if matches!(jobs.end(assigned.id, assigned.run, done).await, Ok(true)) {
                        waits.lock().unwrap_or_else(PoisonError::into_inner).push(wait);
                    }
                });
            }
        });
        Ok(())
    }

    /// How long each job has waited that was done since the last call.
    pub(crate) fn worked(&self) -> Vec<u32> {
        mem::take(&mut *self.waits.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Lets clients add one job after another. Returns how long each call took.
    pub(crate) async fn add(
        &self,
        adders: usize,
        span: Duration,
        rate: u32,
    ) -> Result<Vec<u32>, Failure> {
        let began = Instant::now();
        let pause = Duration::from_secs(1).checked_div(rate).unwrap_or_default();
        let mut tasks = JoinSet::new();
        for nth in 0..adders {
            let queue = self.jobs.queue(QUEUE);
            let adders = u32::try_from(adders)?;
            let mut next = began + pause * u32::try_from(nth)?;
            tasks.spawn(async move {
                let mut micros = Vec::new();
                while began.elapsed() < span {
                    sleep_until(next).await;
                    next += pause * adders;
                    let called = Instant::now();
                    let data = Data { at_micros: now_micros(), pad: "A".repeat(88) };
                    queue.add("noop", &data).await?;
                    micros.push(u32::try_from(called.elapsed().as_micros()).unwrap_or(u32::MAX));
                }
                Ok::<_, JobsError>(micros)
            });
        }
        let mut all = Vec::new();
        while let Some(micros) = tasks.join_next().await {
            all.extend(micros??);
        }
        Ok(all)
    }
}

fn waited(job: &JobRecord) -> u32 {
    let data = serde_json::from_slice::<Data>(&job.spec.data);
    let waited = data.map_or(0, |data| now_micros().saturating_sub(data.at_micros));
    u32::try_from(waited).unwrap_or(u32::MAX)
}

fn now_micros() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}
