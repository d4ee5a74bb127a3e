//! An outage of Discord. For a configurable time, Discord does not answer, and no events happen.
//!
//! The nodes must stay alive and report the outage. When Discord is back, every shard must resume, or identify in its
//! turn if its session has ended.

mod probing;

pub use probing::Probes;

use std::{fmt, time::Duration};

use apolo::simulator::{Fault, Simulator, Truth};
use tokio::time::{Instant, sleep};

use super::{
    account::Account,
    cluster::{Cluster, ClusterError, ClusterOptions, LOAD, discord_options},
};
use probing::{all_say_up, living, probe_while_down, with_probes};

/// How many seconds of events before the outage the simulator stores for a RESUME.
const REPLAYED: Duration = Duration::from_secs(10);

/// The value of `HEALTH_CHECK_INTERVAL`, unless the shard timeout is shorter.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// If sessions survive the outage, their timeout is this much longer than the outage.
const SESSIONS_LAST: Duration = Duration::from_secs(600);

/// Otherwise, this is their timeout.
const SESSIONS_GONE: Duration = Duration::from_secs(1);

/// The number of shards that may identify at once. It is low, so that too many attempts would be noticed.
const CONCURRENCY: u32 = 4;

/// How long the shards may take to reconnect after the outage. This includes the longest back-off, and the time until
/// all shards have identified.
const BACK_WITHIN: Duration = Duration::from_secs(300);

/// The options of an outage.
#[derive(Clone, Copy, Debug)]
pub struct OutageOptions {
    /// The duration of the outage.
    pub lasts: Duration,
    /// Whether all sessions end during the outage.
    pub sessions_end: bool,
    /// `SHARD_TIMEOUT`: after this time without a connection, a shard counts as dead.
    pub shard_timeout: Duration,
    /// Whether a node is killed during the outage. The other nodes take over its shards, which can't resume yet.
    pub kills: bool,
}

/// The result of an outage.
#[derive(Clone, Debug)]
pub struct OutageReport {
    /// The events and sessions.
    pub account: Account,
    /// The answers of `/health` and `/ready` during the outage.
    pub probes: Probes,
    /// The answers of `/ready` from the end of the outage until the last shard was connected. A node whose shards
    /// reconnect later than most others is not ready.
    pub on_return: Probes,
    /// The time from the beginning of the outage until all nodes reported in `/ready` that no node's shards are
    /// connected.
    pub told_after: Option<Duration>,
    /// The time from the end of the outage until the last shard was connected.
    pub back_after: Duration,
    /// The time from then until no node reported the outage in `/ready` any more.
    pub unsaid_after: Duration,
    /// The number of attempts to connect during the outage, for each shard and minute. Some of them also send a request
    /// to Discord's HTTP API.
    pub attempts: f64,
    options: OutageOptions,
}

impl OutageReport {
    /// Whether all probes had the right answer, every shard resumed that could, and all others identified in their
    /// turn.
    #[must_use]
    pub fn holds(&self) -> bool {
        let Account { shards, identifies, ref broken, overlaps, .. } = self.account;
        let told = self.options.lasts <= self.options.shard_timeout || self.told_after.is_some();
        let sessions = if self.options.sessions_end {
            let sound = broken.is_empty() && overlaps == 0 && self.account.audit.unmarked == 0;
            identifies == 2 * shards as u64 && sound
        } else {
            self.account.holds()
        };
        self.probes.red == 0 && told && sessions
    }
}

/// Causes an outage of Discord, and ends it.
///
/// # Errors
///
/// [`ClusterError`]. Violations are not errors: see [`OutageReport::holds`].
pub async fn outage(
    cluster: &ClusterOptions,
    options: OutageOptions,
    told: impl Fn(u64),
) -> Result<OutageReport, ClusterError> {
    let mut discord = discord_options(cluster, REPLAYED);
    discord.max_concurrency = CONCURRENCY;
    // The buffer has the same size as Discord's. Events continue at once after the outage, and a shard that reconnects
    // late misses some.
    discord.buffer = None;
    discord.session_timeout =
        if options.sessions_end { SESSIONS_GONE } else { options.lasts + SESSIONS_LAST };
    let simulator = Simulator::start(discord).await?;
    let mut running = Cluster::prepare_on(cluster, simulator)?;
    let look_every = options.shard_timeout.min(LOOK_EVERY);
    running.nodes.set("SHARD_TIMEOUT", options.shard_timeout.as_millis().to_string());
    running.nodes.set("HEALTH_CHECK_INTERVAL", look_every.as_millis().to_string());
    for nth in 0..cluster.nodes {
        running.run(nth)?;
    }
    running.up(cluster.nodes).await?;
    // A node that owns all shards could not tell an outage of Discord from its own problem.
    running.spread().await?;
    sleep(LOAD).await;
    let before = running.simulator.truth();
    running.simulator.set_event_rate(0.0);
    running.simulator.inject(Fault::Down).map_err(std::io::Error::other)?;
    let (probes, told_after) = probe_while_down(&mut running, options, told).await?;
    let attempts = attempts(&before, &running.simulator.truth(), options.lasts, cluster.shards);
    running.simulator.clear_faults();
    running.simulator.set_event_rate(cluster.event_rate);
    let nodes = living(&running);
    let began = Instant::now();
    let connected = running.connected("every shard is back", BACK_WITHIN);
    let (connected, on_return) = with_probes(connected, &nodes).await;
    connected?;
    let back_after = began.elapsed();
    while !all_say_up(&nodes).await {
        if began.elapsed() > BACK_WITHIN {
            return Err(running.late("every node says so", BACK_WITHIN, "no".to_owned()));
        }
        sleep(Duration::from_millis(20)).await;
    }
    let unsaid_after = began.elapsed() - back_after;
    sleep(LOAD).await;
    let account = running.account().await;
    Ok(OutageReport {
        account,
        probes,
        on_return,
        told_after,
        back_after,
        unsaid_after,
        attempts,
        options,
    })
}

fn attempts(before: &Truth, after: &Truth, lasts: Duration, shards: u32) -> f64 {
    let count = |truth: &Truth| truth.faults.get("down").copied().unwrap_or_default();
    let struck = count(after).saturating_sub(count(before)) as f64;
    struck * 60.0 / lasts.as_secs_f64() / f64::from(shards)
}

impl fmt::Display for OutageReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OutageOptions { lasts, shard_timeout, sessions_end, kills } = self.options;
        let sessions = if sessions_end { "gone" } else { "kept" };
        let killed = if kills { ", a node killed in the middle" } else { "" };
        writeln!(f, "Discord down for   {lasts:?}, sessions {sessions}{killed}")?;
        writeln!(f, "probes             {}", self.probes)?;
        match self.told_after {
            Some(after) => writeln!(
                f,
                "/ready says why    after {after:.1?}; {shard_timeout:?} is SHARD_TIMEOUT"
            )?,
            None => writeln!(f, "/ready says why    never; {shard_timeout:?} is SHARD_TIMEOUT")?,
        }
        writeln!(f, "connections tried  {:.1} a minute and shard", self.attempts)?;
        writeln!(f, "/ready meanwhile   {}", self.on_return)?;
        writeln!(f, "all shards back    {:.1?} after Discord", self.back_after)?;
        writeln!(f, "/ready unsays it   {:.0?} after that", self.unsaid_after)?;
        write!(f, "{}", self.account)
    }
}
