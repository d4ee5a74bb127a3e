//! Starts a node, lets it run, kills it, and starts it again.

use std::{fmt, path::PathBuf, process::ExitStatus, time::Duration};

use apolo::{
    ShardTotal,
    simulator::{self, Simulator, Truth},
};
use harness::holds_within;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep};

use super::{
    Record,
    audit::{Audit, Life, audit},
};
use crate::clusters::{
    ClusterError, ClusterOptions,
    cluster::{Cluster, SETTLED_WITHIN, UP_WITHIN},
};

/// The options of the test.
#[derive(Clone, Debug)]
pub struct KillOptions {
    /// The `apolo-chaos` binary.
    pub program: PathBuf,
    /// The number of kills.
    pub rounds: u64,
    /// The number of shards.
    pub shards: u32,
    /// The number of guilds.
    pub guilds: u64,
    /// Events a second.
    pub event_rate: f64,
    /// The seed for the times of the kills.
    pub seed: u64,
    /// Whether a RESUME also replays READY and RESUMED.
    pub replay_ready: bool,
    /// The heartbeat interval. With a short one, a heartbeat comes between each checkpoint and the kill.
    pub heartbeat: Duration,
    /// The shortest and the longest time until a kill, counted from when all shards are connected.
    pub life: (Duration, Duration),
}

/// The result of the test.
#[derive(Clone, Debug)]
pub struct KillReport {
    /// The number of kills.
    pub rounds: u64,
    /// What happened to the events.
    pub audit: Audit,
    /// The number of IDENTIFYs.
    pub identifies: u64,
    /// The number of RESUMEs that were accepted, and that were refused.
    pub resumes: (u64, u64),
    /// The rules of Discord that were broken.
    pub broken: Vec<String>,
    /// The times from each restart until the last shard resumed, sorted.
    pub resumed_in: Vec<Duration>,
    /// The exit status of the last process after it was told to stop, and how long it took.
    pub end: (ExitStatus, Duration),
    shards: u32,
}

/// How long an orderly stop may take.
const ENDED_WITHIN: Duration = Duration::from_secs(10);

/// A kill waits until no shard's handlers are further behind Discord than this. Discord repeats 3,500 events, and a
/// session begins with up to 2,500 guilds. The rest is for the checkpoint's delay and for the restart.
const BEHIND_MAX: u64 = 2_000;

/// The usual [`KillOptions::life`]. With it, a kill happens during the first replay, or after several checkpoints.
pub const LIFE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(1_800));

/// Runs the test. Calls `told` after each kill.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`KillReport::holds`].
pub async fn kills(options: &KillOptions, told: impl Fn(u64)) -> Result<KillReport, ClusterError> {
    let KillOptions { shards, guilds, event_rate, .. } = *options;
    let one =
        ClusterOptions { program: options.program.clone(), nodes: 1, shards, guilds, event_rate };
    let mut cluster = Cluster::prepare_on(&one, Simulator::start(simulated(options)).await?)?;
    let mut rng = StdRng::seed_from_u64(options.seed);
    let mut starts_ms = Vec::new();
    let mut resumed_in = Vec::new();
    for round in 0..=options.rounds {
        let started = Instant::now();
        let began_ms = cluster.simulator.truth().at_ms;
        cluster.run(0)?;
        starts_ms.push(began_ms);
        let what = format!("the shards are up in round {round}");
        let is_lost = |truth: &Truth| truth.resumes_refused > 0;
        cluster
            .until(&what, UP_WITHIN, |truth| is_lost(truth) || is_up(truth, shards, began_ms))
            .await?;
        if is_lost(&cluster.simulator.truth()) {
            return Err(cluster.late(&what, started.elapsed(), refused_resumes(&cluster)));
        }
        if round > 0 {
            resumed_in.push(started.elapsed());
        } else {
            // Before this, the sessions may not be stored yet. Then only Discord knows them, and the node can't resume
            // them.
            let are_stored = |_: &Truth| sessions(&cluster.last_life(0)) >= shards as usize;
            cluster.until("READY is handled", SETTLED_WITHIN, are_stored).await?;
        }
        if round < options.rounds {
            sleep(rng.random_range(options.life.0..options.life.1)).await;
            // This looks at the handlers, so a checkpoint that does not follow them still costs a session.
            if !holds_within(UP_WITHIN, async || behind(&cluster) <= BEHIND_MAX).await {
                let seen = format!("a shard is {} events behind", behind(&cluster));
                return Err(cluster.late("the handlers keep up", UP_WITHIN, seen));
            }
            cluster.nodes.kill(0);
            told(round + 1);
        }
    }

    cluster.simulator.set_event_rate(0.0);
    // If Discord has ended a session, its events are lost for good. All others must be handled.
    let is_handled = |truth: &Truth| {
        let audit = audit(&lives(&cluster, &starts_ms), truth);
        audit.lost == audit.told
    };
    // Missing events are part of the report, so a timeout is not an error.
    let _ = cluster.until("everything is handled", SETTLED_WITHIN, is_handled).await;
    let asked = Instant::now();
    cluster.nodes.signal(0, "TERM");
    let end = (cluster.exit(0, ENDED_WITHIN).await?, asked.elapsed());
    resumed_in.sort_unstable();
    Ok(report(options, &lives(&cluster, &starts_ms), &cluster.simulator.truth(), resumed_in, end))
}

fn simulated(options: &KillOptions) -> simulator::Options {
    simulator::Options {
        seed: options.seed,
        guilds: options.guilds,
        recommended_shards: ShardTotal::new(options.shards).unwrap_or(ShardTotal::ONE),
        event_rate: options.event_rate,
        replay_ready: options.replay_ready,
        heartbeat_interval: options.heartbeat,
        ..simulator::Options::default()
    }
}

/// How many sessions have begun in these records.
fn sessions(records: &[Record]) -> usize {
    records.iter().filter(|record| matches!(record, Record::Session { .. })).count()
}

/// The sequence of a shard's last event in these records.
fn last_handled(records: &[Record], wanted: u32) -> Option<u64> {
    records.iter().rev().find_map(|record| match record {
        Record::Event { shard, sequence, .. } => (*shard == wanted).then_some(*sequence),
        Record::Session { .. } | Record::Lost { .. } => None,
    })
}

/// The most events of one session that the current process has yet to handle.
fn behind(cluster: &Cluster) -> u64 {
    let truth = cluster.simulator.truth();
    let records = cluster.last_life(0);
    let open = truth.sessions.iter().filter(|session| session.end.is_none());
    let each = open.map(|session| {
        session.last.saturating_sub(last_handled(&records, session.shard).unwrap_or(0))
    });
    each.max().unwrap_or(0)
}

/// Shows whether the checkpoint was far behind the handlers, or the restart too slow.
fn refused_resumes(cluster: &Cluster) -> String {
    let records: Vec<_> = cluster.lives().into_iter().flat_map(|life| life.records).collect();
    let refused = cluster.simulator.truth().resumes.into_iter().filter_map(|resume| {
        let why = resume.outcome.err()?;
        let shard = resume.shard?;
        let from = resume.from;
        let handled = last_handled(&records, shard).unwrap_or(0);
        Some(format!("shard {shard} had handled {handled} and resumed from {from}, but {why}"))
    });
    refused.collect::<Vec<_>>().join("; ")
}

/// Whether every shard has a session with a connection of the current process.
fn is_up(truth: &Truth, shards: u32, began_ms: u64) -> bool {
    let up = truth.connections.iter().filter(|connection| {
        connection.closed_ms.is_none() && connection.established_ms.is_some_and(|at| at >= began_ms)
    });
    up.count() >= shards as usize
}

/// The records of all processes, each with the time of its start.
fn lives(cluster: &Cluster, starts_ms: &[u64]) -> Vec<Life> {
    let lives = cluster.lives().into_iter().zip(starts_ms);
    lives.map(|(life, &began_ms)| Life { began_ms, ..life }).collect()
}

fn report(
    options: &KillOptions,
    lives: &[Life],
    truth: &Truth,
    resumed_in: Vec<Duration>,
    end: (ExitStatus, Duration),
) -> KillReport {
    KillReport {
        rounds: options.rounds,
        audit: audit(lives, truth),
        identifies: truth.identifies_accepted + truth.identifies_refused,
        resumes: (truth.resumes_accepted, truth.resumes_refused),
        broken: truth
            .broken
            .iter()
            .map(|(rule, broken)| format!("{rule:?} × {}: {}", broken.count, broken.last))
            .collect(),
        resumed_in,
        end,
        shards: options.shards,
    }
}

impl KillReport {
    /// Whether everything held: no event was lost, no shard identified again, every second delivery was marked and came
    /// after the checkpoint, no rule was broken, and the last process stopped in order.
    #[must_use]
    pub fn holds(&self) -> bool {
        let Audit { lost, unmarked, below_checkpoint, unknown_sessions, .. } = self.audit;
        [lost, unmarked, below_checkpoint, unknown_sessions].iter().all(|count| *count == 0)
            && self.identifies == u64::from(self.shards)
            && self.resumes == (u64::from(self.shards) * self.rounds, 0)
            && self.broken.is_empty()
            && self.end.0.success()
    }

    /// The longest time from a restart until the last shard resumed.
    #[must_use]
    pub fn slowest(&self) -> Duration {
        self.resumed_in.last().copied().unwrap_or_default()
    }

    fn percentile(&self, percent: usize) -> Duration {
        let last = self.resumed_in.len().saturating_sub(1);
        self.resumed_in.get(last * percent / 100).copied().unwrap_or_default()
    }
}

impl fmt::Display for KillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Audit { sent, handled, lost, told, twice, unmarked, below_checkpoint, .. } = self.audit;
        writeln!(f, "kills              {}", self.rounds)?;
        writeln!(f, "events sent        {sent}")?;
        writeln!(f, "handled            {handled}, {twice} of them twice")?;
        writeln!(f, "lost               {lost}, of {told} the bot was told")?;
        writeln!(f, "twice, not marked  {unmarked}")?;
        writeln!(f, "twice, too early   {below_checkpoint}")?;
        writeln!(f, "identifies         {} for {} shards", self.identifies, self.shards)?;
        writeln!(f, "resumes            {} accepted, {} refused", self.resumes.0, self.resumes.1)?;
        let p50 = self.percentile(50);
        let p99 = self.percentile(99);
        let max = self.slowest();
        writeln!(
            f,
            "start to RESUMED   p50 {p50:.0?}, p99 {p99:.0?}, max {max:.0?} (n = {}, all shards)",
            self.resumed_in.len()
        )?;
        writeln!(f, "orderly end        {} in {:.0?}", self.end.0, self.end.1)?;
        for rule in &self.broken {
            writeln!(f, "rule broken        {rule}")?;
        }
        Ok(())
    }
}
