//! Freezes a process with SIGSTOP for longer than its lease, and then lets it continue.

use std::{collections::BTreeMap, fmt, time::Duration};

use apolo::{
    http::RaftRole,
    simulator::{ConnectionTruth, Truth},
};
use tokio::time::sleep;

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, WELL_WITHIN},
    spans::Spans,
};
use crate::kills::Record;

/// How many events a frozen process may deliver after it wakes. A thread can be frozen between the check of the fence
/// and the handler, and then finishes this event. There is one such event for each of tokio's worker threads.
const UNDER_WAY_MAX: u64 = 2;

/// The size of a heartbeat and the answer to a close frame, which a paused shard may send. A RESUME or a command is larger.
const HEARTBEAT_BYTES_MAX: u64 = 48;

/// The result of the freezes.
#[derive(Clone, Debug)]
pub struct FreezeReport {
    /// The events and sessions.
    pub account: Account,
    /// The number of events that existed before the process woke, and that it delivered after that.
    pub late_events: u64,
    /// The number of bytes that the process sent on its old connections after it woke, besides a heartbeat.
    pub late_bytes: u64,
    /// The times from a freeze until the last of the frozen process's shards resumed on another node.
    pub taken_over: Spans,
    freezes: usize,
    frozen_for: Duration,
}

impl FreezeReport {
    /// Whether the process did nothing with its old shards after it woke, and everything else held.
    #[must_use]
    pub fn holds(&self) -> bool {
        let under_way = UNDER_WAY_MAX * self.freezes as u64;
        self.account.holds_but_for_overlaps()
            && self.late_bytes == 0
            && self.late_events <= under_way
    }
}

/// Freezes the leader and the owner of the most shards in turn, `freezes` times, for `frozen_for` each. Calls `told`
/// after each one.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`FreezeReport::holds`].
pub async fn freeze(
    options: &ClusterOptions,
    freezes: usize,
    frozen_for: Duration,
    told: impl Fn(usize),
) -> Result<FreezeReport, ClusterError> {
    let cluster = Cluster::start(options).await?;
    let mut late_events = 0;
    let mut late_bytes = 0;
    let mut taken_over = Vec::new();
    for round in 0..freezes {
        sleep(LOAD).await;
        let view = cluster.whole("all nodes are back", WELL_WITHIN).await?;
        let leads = |role| (role == RaftRole::Leader) == (round % 2 == 0);
        let most = view.nodes.iter().filter(|node| leads(node.role)).max_by_key(|node| node.shards);
        let nth = most.and_then(|node| cluster.nodes.index_of(&node.name)).unwrap_or(0);
        cluster.nodes.signal(nth, "STOP");
        let froze = cluster.simulator.truth();
        sleep(frozen_for).await;
        let asleep = cluster.simulator.truth();
        taken_over.push(resumed_since(&froze, &asleep));
        let wrote = cluster.last_life(nth).len();
        cluster.nodes.signal(nth, "CONT");
        cluster.whole("it takes part again", WELL_WITHIN).await?;
        late_events += late(&cluster.last_life(nth)[wrote..], &asleep);
        late_bytes += sent_since(&asleep, &cluster.simulator.truth());
        told(round + 1);
    }
    let account = cluster.account().await;
    let taken_over = taken_over.into_iter().collect();
    Ok(FreezeReport { account, late_events, late_bytes, taken_over, freezes, frozen_for })
}

/// The number of events in `records` that existed before the process woke. Other nodes had taken them over by then.
fn late(records: &[Record], asleep: &Truth) -> u64 {
    let last: BTreeMap<_, _> =
        asleep.sessions.iter().map(|session| (session.shard, session.last)).collect();
    let late = records.iter().filter(|record| match record {
        Record::Event { shard, sequence, .. } => {
            last.get(shard).is_some_and(|newest| sequence <= newest)
        }
        Record::Session { .. } | Record::Lost { .. } => false,
    });
    late.count() as u64
}

/// The number of bytes that were sent on connections whose session another connection had taken over while the client
/// was frozen.
fn sent_since(asleep: &Truth, now: &Truth) -> u64 {
    let mut newest = BTreeMap::new();
    for it in &asleep.connections {
        let at = newest.entry(it.session.as_deref()).or_insert(it.established_ms);
        *at = it.established_ms.max(*at);
    }
    let taken = |connection: &&ConnectionTruth| {
        let newest = newest.get(&connection.session.as_deref()).copied().flatten();
        connection.established_ms.is_some() && connection.established_ms < newest
    };
    let before: BTreeMap<_, _> = asleep
        .connections
        .iter()
        .filter(taken)
        .map(|connection| (connection.id, connection.received_bytes))
        .collect();
    let grown = now.connections.iter();
    grown
        .filter_map(|connection| Some(connection.received_bytes - before.get(&connection.id)?))
        .filter(|sent| *sent > HEARTBEAT_BYTES_MAX)
        .sum()
}

/// The time from `from` to the last RESUME in `to`.
fn resumed_since(from: &Truth, to: &Truth) -> Duration {
    let resumes = to.resumes.iter().filter(|resume| resume.outcome.is_ok());
    let last = resumes.map(|resume| resume.at_ms).max().unwrap_or_default();
    Duration::from_millis(last.saturating_sub(from.at_ms))
}

impl fmt::Display for FreezeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "freezes            {} of {:?}", self.freezes, self.frozen_for)?;
        write!(f, "{}", self.account)?;
        writeln!(f, "delivered late     {} events", self.late_events)?;
        writeln!(f, "sent late          {} bytes", self.late_bytes)?;
        writeln!(f, "frozen to RESUMED  {}, the last shard each", self.taken_over)
    }
}
