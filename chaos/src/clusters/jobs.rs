//! Kills, freezes, restarts and isolates nodes while their bots add and run jobs. No acknowledged job may be lost, each
//! job's end must be committed once, and a job may run again only if something was done to the process that had it.

use std::{collections::BTreeMap, fmt, fs::File, io, time::Duration};

use apolo::http::{KvAsk, KvRequest, KvRow, RaftRole};
use tokio::time::{Instant, sleep};

use super::{
    cluster::{Cluster, ClusterError, ClusterOptions, WELL_WITHIN},
    firewall::can_partition,
    linear::connection::Connection,
    partition::{Shape, drop_in},
    spans::Spans,
};
use crate::jobs::{COUNTERS, Disturbance, JobLife, JobRecord, Verdict, check, now_ms};

/// How long jobs run before each fault.
const LOAD: Duration = Duration::from_secs(2);

/// How long a node is frozen or isolated. This is longer than its lease.
const AWAY: Duration = Duration::from_secs(4);

/// How long after a disturbance a node's jobs may still be given to others, in milliseconds: a lease, and the time that
/// the node needs to notice.
const RECOVERS_MS: u64 = 3_000;

/// How long the last jobs may take. One that was lost twice waits for a minute.
const DONE_WITHIN: Duration = Duration::from_secs(120);

/// The number of counters that are read at once.
const PAGE: usize = 400;

/// The most jobs that the report names for each violation, so that it fits on a screen.
const SHOWN_MAX: usize = 5;

/// What is done to a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    KillLeader,
    KillFollower,
    KillAll,
    Freeze,
    Restart,
    Isolate,
}

/// The result of the test.
#[derive(Clone, Debug)]
pub struct JobsReport {
    /// What the records show.
    pub verdict: Verdict,
    /// What the processes have recorded about the first jobs that were repeated.
    repeats: Vec<String>,
    nodes: usize,
    faults: BTreeMap<String, usize>,
    took: Duration,
}

impl JobsReport {
    /// Whether no job was lost, and none ran twice without a reason.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.verdict.holds() && self.verdict.added > 0
    }
}

struct Test {
    cluster: Cluster,
    /// For each node, what was done to each of its processes.
    disturbed: Vec<Vec<Vec<Disturbance>>>,
}

/// Causes `rounds` faults in turn. Calls `told` after each one.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`JobsReport::holds`].
pub async fn jobs(
    options: &ClusterOptions,
    rounds: usize,
    told: impl Fn(usize),
) -> Result<JobsReport, ClusterError> {
    let began = Instant::now();
    let mut cluster = Cluster::prepare(options).await?;
    let adds = cluster.add_jobs();
    File::create(&adds)?;
    for nth in 0..options.nodes {
        cluster.run(nth)?;
    }
    cluster.up(options.nodes).await?;
    let mut test = Test { cluster, disturbed: vec![vec![Vec::new()]; options.nodes] };
    let mut faults =
        vec![Fault::KillLeader, Fault::KillFollower, Fault::KillAll, Fault::Freeze, Fault::Restart];
    faults.extend(can_partition().is_ok().then_some(Fault::Isolate));
    let mut counts = BTreeMap::new();
    for round in 0..rounds {
        let fault = faults[round % faults.len()];
        sleep(LOAD).await;
        test.cause(fault).await?;
        *counts.entry(format!("{fault:?}")).or_default() += 1;
        told(round + 1);
    }
    test.cluster.whole("all nodes are back", WELL_WITHIN).await?;
    std::fs::remove_file(&adds)?;
    let ended = test.ended().await?;
    let lives = test.lives();
    let verdict = check(&lives, &ended);
    let shown = verdict.repeated.iter().take(SHOWN_MAX);
    let repeats = shown.flat_map(|number| lives.iter().filter_map(|life| life.runs_of(*number)));
    let repeats = repeats.collect();
    Ok(JobsReport { verdict, repeats, nodes: options.nodes, faults: counts, took: began.elapsed() })
}

impl Test {
    async fn cause(&mut self, fault: Fault) -> Result<(), ClusterError> {
        let view = self.cluster.whole("all nodes are back", WELL_WITHIN).await?;
        let leads = matches!(fault, Fault::KillLeader | Fault::Isolate);
        let node = view.nodes.iter().find(|node| (node.role == RaftRole::Leader) == leads);
        let found = node.and_then(|node| self.cluster.nodes.index_of(&node.name));
        let nth = found.ok_or_else(|| {
            self.cluster.late("a node for the fault", Duration::ZERO, format!("{view:?}"))
        })?;
        let from_ms = now_ms();
        let killed = Disturbance { from_ms, to_ms: u64::MAX, is_total: false };
        match fault {
            Fault::KillLeader | Fault::KillFollower => {
                self.cluster.nodes.kill(nth);
                self.ends(nth, killed);
                sleep(AWAY).await;
                self.cluster.run(nth)?;
            }
            Fault::KillAll => {
                let nodes = 0..self.disturbed.len();
                for nth in nodes.clone() {
                    self.cluster.nodes.kill(nth);
                }
                for nth in nodes {
                    self.ends(nth, Disturbance { is_total: true, ..killed });
                    self.cluster.run(nth)?;
                }
            }
            Fault::Restart => {
                self.cluster.stop(nth).await?;
                // An orderly stop waits for the handlers, so it is no reason to run a job again.
                self.disturbed[nth].push(Vec::new());
                self.cluster.run(nth)?;
            }
            Fault::Freeze => {
                self.cluster.nodes.signal(nth, "STOP");
                sleep(AWAY).await;
                self.cluster.nodes.signal(nth, "CONT");
                self.recovers(nth, from_ms);
            }
            Fault::Isolate => {
                let firewall = drop_in(&self.cluster, &view, Shape::LeaderAlone)?;
                sleep(AWAY).await;
                drop(firewall);
                self.recovers(nth, from_ms);
            }
        }
        Ok(())
    }

    /// Notes that a process has ended, and that the node's next one begins.
    fn ends(&mut self, nth: usize, killed: Disturbance) {
        let lives = &mut self.disturbed[nth];
        lives.last_mut().expect("a node has a life").push(killed);
        lives.push(Vec::new());
    }

    /// Notes that a process may have lost its jobs, but continues.
    fn recovers(&mut self, nth: usize, from_ms: u64) {
        let to_ms = now_ms() + RECOVERS_MS;
        let life = self.disturbed[nth].last_mut().expect("a node has a life");
        life.push(Disturbance { from_ms, to_ms, is_total: false });
    }

    fn lives(&self) -> Vec<JobLife> {
        let lives = self.disturbed.iter().enumerate().flat_map(|(nth, lives)| {
            let files = self.cluster.job_records(nth);
            files.into_iter().zip(lives).map(|(file, disturbed)| JobLife {
                records: JobRecord::read(&file),
                disturbed: disturbed.clone(),
            })
        });
        lives.collect()
    }

    /// Waits until every acknowledged job has ended. Returns how often the end of each job was committed.
    async fn ended(&self) -> Result<BTreeMap<u64, i64>, ClusterError> {
        let began = Instant::now();
        loop {
            let ended = self.counters().await?;
            let lost = check(&self.lives(), &ended).lost.len();
            if lost == 0 || began.elapsed() > DONE_WITHIN {
                return Ok(ended);
            }
            sleep(LOAD).await;
        }
    }

    async fn counters(&self) -> io::Result<BTreeMap<u64, i64>> {
        let mut connection = Connection::open(self.cluster.nodes.http_addresses()[0]).await?;
        let mut found = BTreeMap::new();
        let mut after = None;
        loop {
            let prefix = String::new();
            let most = PAGE;
            let local = false;
            let ask = KvAsk::List { prefix, after, most, local };
            let request = KvRequest { namespace: COUNTERS.to_owned(), ask };
            let (_, body) = connection.ask(&request).await?;
            let rows: Vec<KvRow> = serde_json::from_slice(&body)?;
            let Some(last) = rows.last() else { return Ok(found) };
            after = Some(last.key.clone());
            for row in &rows {
                let number = row.key.parse().map_err(io::Error::other)?;
                found.insert(number, row.number.unwrap_or_default());
            }
        }
    }
}

impl fmt::Display for JobsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Verdict { added, lost, ended_twice, repeated, taken_over, restarted_ms } =
            &self.verdict;
        let faults: Vec<_> = self.faults.iter().map(|(fault, n)| format!("{fault} {n}")).collect();
        let restarted: Spans = restarted_ms.iter().copied().map(Duration::from_millis).collect();
        writeln!(f, "nodes              {}", self.nodes)?;
        writeln!(f, "faults             {}", faults.join(", "))?;
        writeln!(f, "jobs               {added} acknowledged, {} lost", lost.len())?;
        writeln!(f, "ended twice        {}", ended_twice.len())?;
        writeln!(f, "ran again          {taken_over} after a fault, {} without", repeated.len())?;
        writeln!(f, "kill to next run   {restarted}")?;
        writeln!(f, "took               {:.0?}", self.took)?;
        let remarks = [("lost", lost), ("ended twice", ended_twice), ("repeated", repeated)];
        for (what, numbers) in remarks {
            numbers
                .iter()
                .take(SHOWN_MAX)
                .try_for_each(|number| writeln!(f, "  {what}: {number}"))?;
        }
        self.repeats.iter().try_for_each(|runs| writeln!(f, "  {runs}"))
    }
}
