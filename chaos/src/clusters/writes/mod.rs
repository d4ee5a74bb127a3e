//! Kills nodes with `kill -9` while clients write key-value data of every size at full rate, and while backups are
//! restored. Some kills happen right after a start.
//!
//! Every acknowledged write must survive, and no node may quarantine its data.

mod restore;
mod writer;

use std::{
    fmt, io,
    path::PathBuf,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use self::{
    restore::restore,
    writer::{WriteCounts, Writer},
};
use super::cluster::{Cluster, ClusterError, ClusterOptions, WELL_WITHIN};

/// The options of the test.
#[derive(Clone, Debug)]
pub struct WritesOptions {
    /// The `apolo-chaos` binary.
    pub program: PathBuf,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of kills.
    pub kills: usize,
    /// The seed for the times, the nodes and the values.
    pub seed: u64,
}

/// The result of the test.
#[derive(Clone, Debug)]
pub struct WritesReport {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of kills.
    pub kills: usize,
    /// How many of them happened right after a start.
    pub kills_in_starts: usize,
    /// How many of them happened right after a snapshot.
    pub kills_in_purges: usize,
    /// The number of acknowledged writes, and their size in bytes.
    pub acknowledged: (u64, u64),
    /// The number of values that were read back.
    pub checked: u64,
    /// Descriptions of values that were wrong.
    pub wrong: Vec<String>,
    /// The quarantined directories of all nodes.
    pub quarantined: Vec<String>,
    /// Nodes that ended without being killed, with the last lines of their logs.
    pub ended: Vec<String>,
    /// The number of restores, and how many of them were completed.
    pub restores: (usize, usize),
    /// How long the test took.
    pub took: Duration,
}

/// The number of clients. They are enough for full batches on a machine with two cores.
const WRITERS: usize = 8;

/// One in this many kills happens right after a start.
const IN_START: u32 = 5;

/// The longest time between the start and such a kill, in milliseconds.
const START_MS_MAX: u64 = 700;

/// One in this many kills happens right after a snapshot, when the log before it is purged.
const IN_PURGE: u32 = 12;

/// The longest time between the snapshot and such a kill, in milliseconds.
const PURGE_MS_MAX: u64 = 150;

/// All other kills happen after a random number of acknowledged writes, at most this many.
const WRITES_MAX: u64 = 120;

/// How long to wait for a snapshot. Within this time, the clients write enough data for one.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(30);

/// One in this many rounds kills all nodes at once.
const ALL_AT_ONCE: u32 = 8;

/// The number of kills between two restores.
const RESTORE_EVERY: usize = 40;

/// The longest time between two kills during a restore, in milliseconds. It is longer than usual, so that some restores
/// can be completed.
const RESTORE_MS_MAX: u64 = 4_000;

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Runs the test. Calls `told` after each kill.
///
/// # Errors
///
/// [`ClusterError`], also if writes are not acknowledged again after a kill. Violations are not errors: see
/// [`WritesReport::holds`].
pub async fn writes(
    options: &WritesOptions,
    told: impl Fn(usize),
) -> Result<WritesReport, ClusterError> {
    let began = Instant::now();
    let cluster = Cluster::start(&ClusterOptions {
        program: options.program.clone(),
        nodes: options.nodes,
        // The load comes from the clients, not from shards.
        shards: 2,
        guilds: 20,
        event_rate: 10.0,
    })
    .await?;
    let counts = Arc::new(WriteCounts::default());
    let mut writers = JoinSet::new();
    for id in 0..WRITERS {
        let nodes = cluster.nodes.http_addresses();
        writers.spawn(Writer::new(id, options.seed, nodes, Arc::clone(&counts)).run());
    }
    let random = StdRng::seed_from_u64(options.seed);
    let report = WritesReport {
        nodes: options.nodes,
        kills: 0,
        kills_in_starts: 0,
        kills_in_purges: 0,
        acknowledged: (0, 0),
        checked: 0,
        wrong: Vec::new(),
        quarantined: Vec::new(),
        ended: Vec::new(),
        restores: (0, 0),
        took: Duration::ZERO,
    };
    let mut rounds =
        Rounds { cluster, counts: Arc::clone(&counts), random, report, restoring: None };
    while rounds.report.kills < options.kills && rounds.report.holds() {
        rounds.kill().await?;
        told(rounds.report.kills);
    }
    rounds.restored().await;
    let Rounds { cluster, mut report, .. } = rounds;
    counts.stopping.store(true, Ordering::Relaxed);
    if !report.holds() {
        // If a node has ended by itself, the clients would wait for its answers for ever.
        writers.abort_all();
    }
    let ended = async { while writers.join_next().await.is_some() {} };
    if timeout(WELL_WITHIN, ended).await.is_err() {
        let seen = format!("{} are left", writers.len());
        return Err(cluster.late("every key is read in the end", WELL_WITHIN, seen));
    }
    for nth in 0..options.nodes {
        report.look(&cluster, nth)?;
    }
    let count = |count: &std::sync::atomic::AtomicU64| count.load(Ordering::Relaxed);
    report.acknowledged = (count(&counts.acknowledged), count(&counts.bytes));
    report.checked = count(&counts.checked);
    report.wrong = counts.wrong.lock().unwrap_or_else(PoisonError::into_inner).clone();
    report.took = began.elapsed();
    Ok(report)
}

struct Rounds {
    cluster: Cluster,
    counts: Arc<WriteCounts>,
    random: StdRng,
    report: WritesReport,
    restoring: Option<JoinHandle<bool>>,
}

impl Rounds {
    /// Waits for the right time, kills one node or all, and restarts them.
    async fn kill(&mut self) -> Result<(), ClusterError> {
        let nodes = self.report.nodes;
        if self.report.kills % RESTORE_EVERY == RESTORE_EVERY - 1 {
            self.restored().await;
            self.restoring = Some(self.begin_restore());
        }
        let all = self.random.random_ratio(1, ALL_AT_ONCE);
        let one = self.random.random_range(0..nodes);
        let in_start = self.report.kills > 0 && self.random.random_ratio(1, IN_START);
        if in_start {
            sleep(Duration::from_millis(self.random.random_range(0..START_MS_MAX))).await;
        } else if self.restoring.as_ref().is_some_and(|restoring| !restoring.is_finished()) {
            sleep(Duration::from_millis(self.random.random_range(0..RESTORE_MS_MAX))).await;
        } else if self.random.random_ratio(1, IN_PURGE) {
            self.snapshot(one).await;
            sleep(Duration::from_millis(self.random.random_range(0..PURGE_MS_MAX))).await;
        } else {
            let writes = self.random.random_range(1..=WRITES_MAX);
            self.acknowledged(writes).await?;
        }
        for nth in (0..nodes).filter(|nth| all || *nth == one) {
            if let Some(status) = self.cluster.nodes.take_exit(nth) {
                let said = self.cluster.last_line(nth);
                self.report.ended.push(format!("node {}, {status}: {said}", nth + 1));
            } else {
                self.cluster.nodes.kill(nth);
            }
            self.report.kills += 1;
            self.report.kills_in_starts += usize::from(in_start);
            self.report.look(&self.cluster, nth)?;
        }
        for nth in (0..nodes).filter(|nth| all || *nth == one) {
            self.cluster.run(nth)?;
        }
        Ok(())
    }

    /// Waits until a node has stored a snapshot, but only for a limited time.
    async fn snapshot(&mut self, nth: usize) {
        let file = self.cluster.nodes.data_dirs[nth].join("snapshot");
        let stored_at = || file.metadata().and_then(|metadata| metadata.modified()).ok();
        let before = stored_at();
        let stored = async {
            while stored_at() == before {
                sleep(LOOK_EVERY).await;
            }
        };
        let seen = timeout(SNAPSHOT_WITHIN, stored).await.is_ok();
        self.report.kills_in_purges += usize::from(seen);
    }

    /// Waits until this many more writes are acknowledged.
    async fn acknowledged(&self, writes: u64) -> Result<(), ClusterError> {
        let count = || self.counts.acknowledged.load(Ordering::Relaxed);
        let before = count();
        let acknowledged = async {
            while count() < before + writes {
                sleep(LOOK_EVERY).await;
            }
        };
        let waited = timeout(WELL_WITHIN, acknowledged).await;
        let what = format!("{writes} writes are acknowledged after {} kills", self.report.kills);
        let seen = || format!("{} are", count() - before);
        waited.map_err(|_| self.cluster.late(&what, WELL_WITHIN, seen()))
    }

    fn begin_restore(&mut self) -> JoinHandle<bool> {
        let counts = Arc::clone(&self.counts);
        let nodes = self.cluster.nodes.http_addresses();
        let id = self.random.random();
        tokio::spawn(async move {
            let mut restores = counts.restores.write().await;
            let done = restore(&nodes, id).await;
            *restores += 1;
            done
        })
    }

    /// Waits until the running restore has ended.
    async fn restored(&mut self) {
        if let Some(restoring) = self.restoring.take() {
            let done = restoring.await.unwrap_or(false);
            self.report.restores.0 += 1;
            self.report.restores.1 += usize::from(done);
        }
    }
}

impl WritesReport {
    /// Whether every acknowledged write survived, and no node has quarantined data or ended by itself.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.wrong.is_empty() && self.quarantined.is_empty() && self.ended.is_empty()
    }

    fn look(&mut self, cluster: &Cluster, nth: usize) -> io::Result<()> {
        for entry in std::fs::read_dir(&cluster.nodes.data_dirs[nth])? {
            let found = entry?.file_name().display().to_string();
            if found.starts_with("quarantine-") {
                self.quarantined.push(format!("node {}, kill {}: {found}", nth + 1, self.kills));
            }
        }
        Ok(())
    }
}

impl fmt::Display for WritesReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (writes, bytes) = self.acknowledged;
        writeln!(f, "nodes              {}", self.nodes)?;
        writeln!(
            f,
            "kills              {}, {} right after a start, {} after a snapshot",
            self.kills, self.kills_in_starts, self.kills_in_purges
        )?;
        writeln!(f, "acknowledged       {writes} writes, {} MiB", bytes >> 20)?;
        writeln!(f, "read back          {} values, {} wrong", self.checked, self.wrong.len())?;
        writeln!(
            f,
            "restores           {}, {} came to their end",
            self.restores.0, self.restores.1
        )?;
        writeln!(f, "quarantined        {}", self.quarantined.len())?;
        writeln!(f, "ended by itself    {}", self.ended.len())?;
        writeln!(f, "took               {:.0?}", self.took)?;
        let remarks = self.wrong.iter().chain(&self.quarantined).chain(&self.ended);
        remarks.take(10).try_for_each(|remark| writeln!(f, "  {remark}"))
    }
}
