//! Adds jobs as fast as they are acknowledged, and runs them.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use apolo::{
    Apolo,
    jobs::{JobEnd, Jobs, RunningJob, Worker},
    model::UnixMillis,
};
use tokio::time::sleep;

use super::JobRecord;

/// The queue.
const QUEUE: &str = "chaos";

/// The namespace with a counter for each job, which grows when the job's end is committed.
pub(crate) const COUNTERS: &str = "chaos-jobs";

/// The number of clients in each process.
const CLIENTS: u64 = 8;

/// The number of jobs that each process runs at once.
const AT_ONCE: u32 = 16;

/// How long most jobs take. One in 16 takes so many times as long, so that some run in every fault.
const TAKES: Duration = Duration::from_millis(20);

/// The pause of a client after each job. The counters of all jobs must fit into the key-value store.
const PAUSE: Duration = Duration::from_millis(20);

/// How often to check whether the file exists.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The jobs of one process.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    /// Jobs are added while this file exists.
    while_exists: PathBuf,
    records: Arc<File>,
}

impl Load {
    /// Writes the records to `records`.
    pub(crate) fn new(while_exists: &Path, records: &Path) -> io::Result<Self> {
        let records = OpenOptions::new().create(true).append(true).open(records)?;
        Ok(Self { while_exists: while_exists.to_owned(), records: Arc::new(records) })
    }

    fn write(&self, record: &JobRecord) {
        // A record that is missing shows as a lost job.
        let _ = (&*self.records).write_all(record.line().as_bytes());
    }

    /// Lets the bot run jobs.
    pub(crate) fn work(&self, apolo: Apolo) -> Apolo {
        let load = self.clone();
        apolo.work(QUEUE, Worker::at_once(AT_ONCE), move |job: RunningJob, number: u64| {
            let load = load.clone();
            async move { load.run(&job, number).await }
        })
    }

    async fn run(&self, job: &RunningJob, number: u64) -> JobEnd {
        self.write(&JobRecord::Began { number, at_ms: now_ms() });
        let times = if number.is_multiple_of(16) { 50 } else { 1 };
        sleep(TAKES * times).await;
        self.write(&JobRecord::Returned { number, at_ms: now_ms() });
        job.done().increment(COUNTERS, number.to_string(), 1)
    }

    /// Adds jobs until the process ends.
    pub(crate) fn add(&self, jobs: &Jobs) {
        // No two clients of any process have the same numbers.
        let process = u64::from(std::process::id()) * 1_000_000 + now_ms() / 1_000 % 1_000_000;
        for client in 0..CLIENTS {
            let load = self.clone();
            let queue = jobs.queue(QUEUE);
            tokio::spawn(async move {
                for nth in 0..u64::MAX {
                    while !load.while_exists.exists() {
                        sleep(LOOK_EVERY).await;
                    }
                    let number = (process * CLIENTS + client) * 100_000 + nth;
                    if queue.add("count", &number).await.is_ok() {
                        load.write(&JobRecord::Added { number });
                    }
                    sleep(PAUSE).await;
                }
            });
        }
    }
}

/// The machine's clock, which all processes share.
pub(crate) fn now_ms() -> u64 {
    UnixMillis::now().0
}
