//! Starts a cluster with a simulated Discord, and waits for its states.

use std::{
    collections::BTreeMap, io, net::SocketAddr, path::PathBuf, process::ExitStatus, sync::Arc,
    time::Duration,
};

use apolo::{
    ShardTotal,
    http::{RaftRole, StatusView},
    simulator::{self, Simulator, Truth},
};
use harness::{
    holds_within,
    http::{post, view},
    nodes::{Nodes, name},
};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use super::account::{Account, Totals};
use crate::kills::{Life, audit};

/// The size of the cluster, and its load.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The `apolo-chaos` binary.
    pub program: PathBuf,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of shards.
    pub shards: u32,
    /// The number of guilds.
    pub guilds: u64,
    /// Events a second.
    pub event_rate: f64,
}

/// Why a scenario could not be completed.
#[derive(Debug, Error)]
pub enum ClusterError {
    /// An error of a file or a process.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// An error of the simulator.
    #[error(transparent)]
    Simulator(#[from] simulator::StartError),
    /// An expected state was not reached in time.
    #[error("not so within {within:?}: {what}; {seen}; the nodes' logs end so:\n{log}")]
    Late {
        /// The expected state.
        what: String,
        /// The time limit.
        within: Duration,
        /// The actual state.
        seen: String,
        /// The last lines of the nodes' logs.
        log: String,
    },
}

/// How long a cluster may take to form and to connect every shard. The machine may be busy.
pub(crate) const UP_WITHIN: Duration = Duration::from_secs(120);

/// How long a cluster may take to recover. It should take seconds, but a test must not fail on a busy machine.
pub(super) const WELL_WITHIN: Duration = Duration::from_secs(60);

/// How long balancing may take. apolo waits for 30 s after the last handoff, and then moves only some shards at a time.
const SPREAD_WITHIN: Duration = Duration::from_secs(120);

/// How long events are sent before each fault. This is enough for a few checkpoints.
pub(super) const LOAD: Duration = Duration::from_millis(700);

/// How long the last events may take to be handled.
pub(crate) const SETTLED_WITHIN: Duration = Duration::from_secs(60);

/// How long a node may take to stop. apolo's own limit is 10 s.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);

/// How many seconds of events the simulator stores for a RESUME.
const REPLAYED: Duration = Duration::from_secs(10);

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// How often the nodes are asked over HTTP, which costs them some work.
const VIEW_EVERY: Duration = Duration::from_millis(50);

pub(crate) struct Cluster {
    pub(crate) nodes: Nodes,
    pub(crate) simulator: Arc<Simulator>,
    pub(super) shards: usize,
    /// The files with the records of each node's processes.
    pub(super) lives: Vec<Vec<PathBuf>>,
    /// Bots add jobs while this file exists.
    pub(super) jobs: Option<PathBuf>,
}

impl Cluster {
    /// Starts everything. Returns when every shard is connected and every node sees all others.
    pub(super) async fn start(options: &ClusterOptions) -> Result<Self, ClusterError> {
        let mut cluster = Self::prepare(options).await?;
        for nth in 0..options.nodes {
            cluster.run(nth)?;
        }
        cluster.up(options.nodes).await?;
        Ok(cluster)
    }

    /// Waits until every shard is connected and every node sees all others.
    pub(super) async fn up(&self, nodes: usize) -> Result<(), ClusterError> {
        self.connected("every shard is up", UP_WITHIN).await?;
        self.whole(&format!("{nodes} nodes are there"), UP_WITHIN).await?;
        Ok(())
    }

    /// Waits until all nodes own the same number of shards. A node that was started late owns none until the shards are
    /// balanced.
    pub(super) async fn spread(&self) -> Result<(), ClusterError> {
        let began = Instant::now();
        loop {
            let view = self.whole("shards are spread", SPREAD_WITHIN).await?;
            let counts = || view.nodes.iter().map(|node| node.shards);
            if counts().max() <= counts().min().map(|fewest| fewest + 1) {
                return Ok(());
            }
            if began.elapsed() > SPREAD_WITHIN {
                return Err(self.late("shards are spread", SPREAD_WITHIN, summary(&[view])));
            }
            sleep(VIEW_EVERY).await;
        }
    }

    /// Starts the simulator, but no node yet.
    pub(super) async fn prepare(options: &ClusterOptions) -> Result<Self, ClusterError> {
        Self::prepare_on(options, discord(options, REPLAYED).await?)
    }

    /// Like [`Self::prepare`], with another simulator.
    pub(crate) fn prepare_on(
        options: &ClusterOptions,
        simulator: Simulator,
    ) -> Result<Self, ClusterError> {
        let total = ShardTotal::new(options.shards).map_err(io::Error::other)?;
        let nodes = Nodes::prepare(&options.program, simulator, total, options.nodes)?;
        let simulator = Arc::clone(&nodes.discord);
        let lives = vec![Vec::new(); options.nodes];
        Ok(Self { nodes, simulator, shards: options.shards as usize, lives, jobs: None })
    }

    /// Waits until every shard has a connection that gets events.
    pub(super) async fn connected(&self, what: &str, within: Duration) -> Result<(), ClusterError> {
        let shards = self.shards;
        self.until(what, within, |truth| established(truth) >= shards).await
    }

    /// Waits until some shard has no connection.
    pub(super) async fn broken(&self, what: &str) -> Result<(), ClusterError> {
        let shards = self.shards;
        self.until(what, WELL_WITHIN, |truth| established(truth) < shards).await
    }

    pub(crate) async fn until(
        &self,
        what: &str,
        within: Duration,
        done: impl Fn(&Truth) -> bool,
    ) -> Result<(), ClusterError> {
        let wait = async {
            while !done(&self.simulator.truth()) {
                sleep(LOOK_EVERY).await;
            }
        };
        let waited = timeout(within, wait).await;
        waited.map_err(|_| self.late(what, within, format!("{} shards up", self.established())))
    }

    fn established(&self) -> usize {
        established(&self.simulator.truth())
    }

    /// Waits until all running nodes see each other and the same leader, have a lease, and have connected all their
    /// shards.
    pub(super) async fn whole(
        &self,
        what: &str,
        within: Duration,
    ) -> Result<StatusView, ClusterError> {
        let living: Vec<usize> = self.nodes.running().collect();
        let mut seen = String::new();
        let whole = async {
            loop {
                let mut views = Vec::new();
                for nth in &living {
                    views.extend(self.nodes.view(*nth).await);
                }
                let up = self.established();
                if up >= self.shards && agree(&views, living.len()) {
                    return views.swap_remove(0);
                }
                seen = format!("{up} shards up; {}", summary(&views));
                sleep(VIEW_EVERY).await;
            }
        };
        let waited = timeout(within, whole).await;
        waited.map_err(|_| self.late(what, within, seen))
    }

    /// Tells a node to stop, and waits for the end of its process.
    pub(super) async fn stop(&mut self, nth: usize) -> Result<(), ClusterError> {
        self.nodes.signal(nth, "TERM");
        self.ended(nth).await
    }

    /// Tells a node to leave the cluster, and waits for the end of its process.
    pub(super) async fn leave(&mut self, nth: usize) -> Result<(), ClusterError> {
        if post(self.nodes.addresses[nth].http, "/api/v1/leave").await.is_none() {
            return Err(self.late("an answer", STOPPED_WITHIN, "none".to_owned()));
        }
        self.ended(nth).await
    }

    pub(super) async fn ended(&mut self, nth: usize) -> Result<(), ClusterError> {
        let status = self.exit(nth, STOPPED_WITHIN).await?;
        if status.success() {
            return Ok(());
        }
        Err(self.late("a node stops with status 0", STOPPED_WITHIN, status.to_string()))
    }

    /// Waits for the end of a node's process.
    pub(crate) async fn exit(
        &mut self,
        nth: usize,
        within: Duration,
    ) -> Result<ExitStatus, ClusterError> {
        let mut status = None;
        let has_ended = async || {
            status = self.nodes.take_exit(nth);
            status.is_some()
        };
        let _ = holds_within(within, has_ended).await;
        status.ok_or_else(|| self.late("a node stops", within, "it goes on".to_owned()))
    }

    /// The nodes' ports for QUIC, in order.
    pub(super) fn quic_ports(&self) -> Vec<u16> {
        self.nodes.addresses.iter().map(|address| address.quic.port()).collect()
    }

    pub(super) fn last_line(&self, nth: usize) -> String {
        self.nodes.log(nth).lines().last().unwrap_or_default().to_owned()
    }

    /// Watches the shards for `span`, and then until all run. Returns the time from now to the last moment at which one
    /// did not.
    pub(super) async fn watch(&self, what: &str, span: Duration) -> Result<Duration, ClusterError> {
        let began = Instant::now();
        let mut down = Duration::ZERO;
        while began.elapsed() < span + WELL_WITHIN {
            if !self.runs_all_shards().await {
                down = began.elapsed();
            } else if began.elapsed() >= span {
                return Ok(down);
            }
            sleep(VIEW_EVERY).await;
        }
        Err(self.late(what, WELL_WITHIN, format!("{} shards up", self.established())))
    }

    /// A connection alone proves nothing, because a node without a lease keeps it.
    async fn runs_all_shards(&self) -> bool {
        let mut leased = 0;
        for nth in self.nodes.running() {
            let view = self.nodes.view(nth).await.filter(|view| view.lease);
            let owners =
                view.into_iter().flat_map(|view| view.shards).filter_map(|shard| shard.node);
            leased += owners.filter(|owner| *owner == name(nth)).count();
        }
        leased >= self.shards && self.established() >= self.shards
    }

    pub(crate) fn late(&self, what: &str, within: Duration, seen: String) -> ClusterError {
        let log = self.nodes.last_lines();
        ClusterError::Late { what: what.to_owned(), within, seen, log }
    }

    /// Stops the events, waits for the last ones, and compares what the bots have recorded with what the simulator
    /// knows.
    pub(super) async fn account(self) -> Account {
        let all = self.nodes.http_addresses();
        let living = self.nodes.running();
        let living: Vec<_> = living.map(|nth| all[nth]).collect();
        settle(&self.simulator, self.shards, || self.lives(), &living).await
    }
}

/// Stops the events, waits for the last ones, and compares what the bots have recorded with what the simulator knows
/// and the running nodes have counted.
pub(super) async fn settle(
    simulator: &Simulator,
    shards: usize,
    lives: impl Fn() -> Vec<Life>,
    living: &[SocketAddr],
) -> Account {
    simulator.set_event_rate(0.0);
    let settled = async {
        while audit(&lives(), &simulator.truth()).lost > 0
            || totals(simulator, living).await.is_some_and(|totals| totals.wrong > 0)
        {
            sleep(LOOK_EVERY * 20).await;
        }
    };
    // Missing events are part of the result, so a timeout is not an error.
    let _ = timeout(SETTLED_WITHIN, settled).await;
    let truth = simulator.truth();
    let totals = totals(simulator, living).await;
    Account::new(shards, audit(&lives(), &truth), &truth, totals)
}

/// The counts of the first running node that answers.
async fn totals(simulator: &Simulator, living: &[SocketAddr]) -> Option<Totals> {
    for address in living {
        if let Some(view) = view(*address).await {
            return Some(Totals::new(&view, &simulator.truth()));
        }
    }
    None
}

/// A simulator that stores the events of this time for a RESUME.
pub(super) async fn discord(
    options: &ClusterOptions,
    replayed: Duration,
) -> Result<Simulator, simulator::StartError> {
    Simulator::start(discord_options(options, replayed)).await
}

/// The options of this simulator.
pub(super) fn discord_options(options: &ClusterOptions, replayed: Duration) -> simulator::Options {
    let each = options.event_rate * replayed.as_secs_f64() / f64::from(options.shards);
    simulator::Options {
        guilds: options.guilds,
        recommended_shards: ShardTotal::new(options.shards).unwrap_or(ShardTotal::ONE),
        event_rate: options.event_rate,
        // Extra room, because not all shards get the same number of events.
        buffer: Some(each as usize + 1_000),
        max_concurrency: 64,
        ..simulator::Options::default()
    }
}

/// The number of shards with a connection that gets events.
pub(super) fn established(truth: &Truth) -> usize {
    let open = truth.connections.iter().filter(|connection| connection.closed_ms.is_none());
    open.filter(|connection| connection.established_ms.is_some_and(|at| at <= truth.at_ms)).count()
}

/// Whether all these nodes see `living` nodes that are not lost, see the same leader, and have a lease.
pub(super) fn agree(views: &[StatusView], living: usize) -> bool {
    let leaders: BTreeMap<_, usize> = views.iter().fold(BTreeMap::new(), |mut leaders, view| {
        *leaders.entry(view.leader.clone()).or_default() += 1;
        leaders
    });
    views.len() == living
        && leaders.len() == 1
        && leaders.keys().all(Option::is_some)
        && views.iter().all(|view| {
            let present = view.nodes.iter().filter(|node| !node.lost).count();
            view.lease
                && present == living
                && view.nodes.iter().all(|node| node.role != RaftRole::None)
        })
}

pub(super) fn summary(views: &[StatusView]) -> String {
    let one = |view: &StatusView| {
        let rows = view.nodes.iter();
        let rows: Vec<_> = rows
            .map(|row| {
                format!(
                    "{} {:?} {}{}",
                    row.name,
                    row.role,
                    row.shards,
                    if row.lost { " lost" } else { "" }
                )
            })
            .collect();
        let leader = view.leader.as_deref().unwrap_or("nobody");
        let lease = if view.lease { "a lease" } else { "no lease" };
        format!("{} sees {leader} lead, has {lease}: {}", view.node.name, rows.join(", "))
    };
    views.iter().map(one).collect::<Vec<_>>().join("; ")
}
