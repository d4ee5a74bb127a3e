//! Measures the path that most bots take, the cluster's gateway, beside a client that is connected straight to the
//! simulator.
//!
//! The same client takes three routes in each round: directly, through the node that runs the shards, and through
//! another node. Like a library, it parses each payload, and asks Discord for compression.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use apolo::{
    GuildId, ShardTotal,
    simulator::{EdgeOptions, Options, Simulator, world::EventKind},
};
use futures_util::future::try_join_all;
use tokio::{runtime::Runtime, time::sleep};

use crate::{
    Failure,
    cluster::{Cluster, NODES},
    gateway_client::{Arrivals, Client, PATIENCE},
    report::{Goal, Report, quantile},
    usage::processor_time,
};

/// The guilds of the bot. It is also the most that Discord allows on one shard.
const GUILDS: u64 = 2_500;

/// How long each measurement sends events.
const SENDS_FOR: Duration = Duration::from_secs(4);

/// The events a second at which the latency is measured.
const PACES: [u32; 2] = [200, 5_000];

/// How many events may be on their way while the throughput is measured. The simulator can repeat this many.
const UNREAD_MAX: usize = 3_000;

/// The shards of the node whose memory is measured, and the memory limit of the manifests, in MiB.
const FULL_NODE: (u32, f64) = (150, 1_024.0);

/// The events a second that fill the backlogs, and for how long. Together they are several times what a node may keep.
const FILLS: (f64, Duration) = (15_000.0, Duration::from_secs(90));

/// How long the gateway may take to learn what a client has read. The next client would get the rest again.
const PINGED_WITHIN: Duration = Duration::from_millis(500);

/// How long the slow client takes for an event.
const SLOW_FOR: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Route {
    Direct,
    Local,
    Relayed,
}

const ROUTES: [(Route, &str); 3] =
    [(Route::Direct, "direct"), (Route::Local, "local"), (Route::Relayed, "relayed")];

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    // The thread of `block_on` causes the events, and the runtime's workers read them.
    Runtime::new()?.block_on(async {
        for shards in [1, 16] {
            compare(report, rounds, shards).await?;
        }
        fill(report).await
    })
}

/// What one route has achieved in one round.
struct Turn {
    loaded_ms: f64,
    /// The sorted latencies in milliseconds, for each of [`PACES`].
    latencies: Vec<Vec<f64>>,
    per_second: f64,
    /// The processor time for one event in microseconds: of the nodes, and of simulator and client.
    used: (f64, f64),
}

async fn compare(report: &mut Report, rounds: u32, shards: u32) -> Result<(), Failure> {
    eprintln!("the gateway with {shards} shards, {rounds} rounds");
    let cluster = Cluster::start(simulator(shards).await?, NODES, shards as usize, &[]).await?;
    let home = cluster.gather().await?;
    let other = cluster.nodes.running().find(|node| *node != home).ok_or("no other node")?;
    let mut turns = ROUTES.map(|_| Vec::new());
    for round in 0..rounds as usize {
        for at in (0..ROUTES.len()).map(|nth| (round + nth) % ROUTES.len()) {
            let turn = match ROUTES[at].0 {
                Route::Direct => take_turn(&cluster, &simulator(shards).await?, None, shards).await,
                route => {
                    let entry =
                        cluster.nodes.gateway(if route == Route::Local { home } else { other });
                    take_turn(&cluster, &cluster.simulator, Some(entry), shards).await
                }
            };
            turns[at].push(turn?);
        }
    }
    for (own, route) in turns.iter().zip(ROUTES) {
        add_figures(report, (own, &turns[0]), route, shards);
    }
    Ok(())
}

fn add_figures(
    report: &mut Report,
    (own, direct): (&[Turn], &[Turn]),
    (route, name): (Route, &str),
    shards: u32,
) {
    let (rate_min, time_max) = if route == Route::Local { (0.9, 0.35) } else { (0.8, 0.6) };
    let is_direct = route == Route::Direct;
    let mut add = |what: &str, unit, goal: Option<Goal>, of: &dyn Fn(&Turn, &Turn) -> f64| {
        let samples = own.iter().zip(direct).map(|(own, direct)| of(own, direct)).collect();
        report.add(
            format!("shards: {shards}, {name}: {what}"),
            unit,
            goal.filter(|_| !is_direct),
            samples,
        );
    };
    let least = if shards == 1 { 10_000.0 } else { 30_000.0 };
    add("events", "1/s", Some(Goal::AtLeast(least)), &|turn, _| turn.per_second);
    add("simulator and client, for an event", "µs", None, &|turn, _| turn.used.1);
    add("IDENTIFY to the last guild", "ms", Some(Goal::AtMost(3_000.0)), &|turn, _| turn.loaded_ms);
    if !is_direct {
        let ratio = |own: &Turn, direct: &Turn| own.per_second / direct.per_second;
        add("events, to direct", "ratio", Some(Goal::AtLeast(rate_min)), &ratio);
        add("nodes, for an event", "µs", None, &|turn, _| turn.used.0);
        let goal = Some(Goal::AtMost(time_max));
        add("nodes, to simulator and client", "ratio", goal, &|turn, _| turn.used.0 / turn.used.1);
    }
    for (at, pace) in PACES.into_iter().enumerate().filter(|_| shards == 1) {
        for (part, called) in [(0.5, "p50"), (0.99, "p99")] {
            let of = |turn: &Turn| quantile(&turn.latencies[at], part);
            add(&format!("latency at {pace}/s, {called}"), "ms", None, &|turn, _| of(turn));
            if !is_direct {
                let what = format!("added latency at {pace}/s, {called}");
                add(&what, "ms", Some(Goal::AtMost(1.0)), &|own, direct| of(own) - of(direct));
            }
        }
    }
}

async fn simulator(shards: u32) -> Result<Simulator, Failure> {
    let recommended_shards = ShardTotal::new(shards)?;
    let options =
        Options { guilds: GUILDS, recommended_shards, event_rate: 0.0, ..Options::default() };
    let mut edge = EdgeOptions::default();
    edge.name = Some("localhost".to_owned());
    let options = Options { buffer: Some(3_500), max_concurrency: 64, ..options };
    Ok(Simulator::start_behind(edge, options).await?)
}

/// Connects a client for each shard to `entry`, or straight to the simulator, and measures them.
async fn take_turn(
    cluster: &Cluster,
    discord: &Simulator,
    entry: Option<SocketAddr>,
    shards: u32,
) -> Result<Turn, Failure> {
    let url = match entry {
        Some(entry) => harness::bot::url(entry),
        None => format!("{}/?v=10&encoding=json&compress=zstd-stream", discord.gateway_url()),
    };
    let arrivals = Arrivals::default();
    let began = Instant::now();
    let start = |index| Client::start(&url, [index, shards], &arrivals, Duration::ZERO);
    let clients = try_join_all((0..shards).map(start)).await?;
    let loaded_ms = began.elapsed().as_secs_f64() * 1e3;
    let total = ShardTotal::new(shards)?;
    let mut guilds: Vec<_> =
        total.shards().flat_map(|shard| discord.guild_ids(shard, total)).collect();
    // Mixes the shards.
    guilds.sort_unstable();
    let mut chat = Chat { discord, guilds: &guilds, arrivals: &arrivals, sent: Vec::new() };
    // The first events also wait for the node to learn that the client has its guilds.
    chat.flood(SENDS_FOR / 4)?;
    chat.finish()?;

    let mut latencies = Vec::new();
    // Events are told apart by their order, which only holds within a shard.
    for pace in PACES.into_iter().filter(|_| shards == 1) {
        chat.pace(pace)?;
        latencies.push(chat.finish()?);
    }

    let used = || Ok::<_, Failure>((cluster.processor_time()?, processor_time("self")?));
    let before = used()?;
    let began = Instant::now();
    chat.flood(SENDS_FOR)?;
    let events = chat.finish()?.len() as f64;
    let took = began.elapsed();
    let after = used()?;
    let each = |time: Duration| time.as_secs_f64() * 1e6 / events;

    sleep(PINGED_WITHIN).await;
    try_join_all(clients.into_iter().map(Client::close)).await?;
    let used = (each(after.0 - before.0), each(after.1 - before.1));
    Ok(Turn { loaded_ms, latencies, per_second: events / took.as_secs_f64(), used })
}

/// Measures the memory of a node whose only client is far too slow, so that all backlogs and queues are full.
async fn fill(report: &mut Report) -> Result<(), Failure> {
    let (shards, limit) = FULL_NODE;
    let (per_second, lasts) = FILLS;
    eprintln!("filling the backlogs of {shards} shards");
    let cluster = Cluster::start(simulator(shards).await?, NODES, shards as usize, &[]).await?;
    let home = cluster.gather().await?;
    let url = harness::bot::url(cluster.nodes.gateway(home));
    let _client = Client::start(&url, [0, 1], &Arrivals::default(), SLOW_FOR).await?;
    let idle = cluster.resident(home)?;
    cluster.simulator.set_event_rate(per_second);
    sleep(lasts).await;
    let mib = |bytes: f64| vec![bytes / f64::from(1 << 20)];
    report.add(format!("shards: {shards}, resident with empty backlogs"), "MiB", None, mib(idle));
    let name = format!("shards: {shards}, peak with full backlogs");
    let goal = Goal::AtMost(limit);
    report.add(name, "MiB", Some(goal), mib(cluster.peak(home)?));
    Ok(())
}

/// Causes a message in one guild after the other. It blocks its thread.
struct Chat<'a> {
    discord: &'a Simulator,
    guilds: &'a [GuildId],
    arrivals: &'a Arrivals,
    sent: Vec<Instant>,
}

impl Chat<'_> {
    fn send(&mut self) -> Result<(), Failure> {
        let guild = self.guilds[self.sent.len() % self.guilds.len()];
        self.sent.push(Instant::now());
        self.discord.happen(guild, EventKind::MessageCreate)?;
        Ok(())
    }

    /// Sends as fast as the clients read.
    fn flood(&mut self, lasts: Duration) -> Result<(), Failure> {
        let began = Instant::now();
        while began.elapsed() < lasts {
            let unread = self.sent.len().saturating_sub(self.arrivals.lock().len());
            (unread..UNREAD_MAX).try_for_each(|_| self.send())?;
            thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    fn pace(&mut self, per_second: u32) -> Result<(), Failure> {
        let began = Instant::now();
        let times = (0..).map(|nth| Duration::from_secs(nth) / per_second);
        for due in times.take_while(|due| *due < SENDS_FOR) {
            thread::sleep(due.saturating_sub(began.elapsed()));
            self.send()?;
        }
        Ok(())
    }

    /// Waits until each message has arrived once. Returns the sorted latencies in milliseconds, and begins anew.
    fn finish(&mut self) -> Result<Vec<f64>, Failure> {
        let began = Instant::now();
        while self.arrivals.lock().len() < self.sent.len() && began.elapsed() < PATIENCE {
            thread::sleep(Duration::from_millis(1));
        }
        let sent = self.sent.split_off(0);
        let arrived = self.arrivals.lock().split_off(0);
        if sent.len() != arrived.len() {
            return Err(format!("{} of {} messages have arrived", arrived.len(), sent.len()).into());
        }
        let took = |(sent, arrived): (_, Instant)| arrived.duration_since(sent).as_secs_f64() * 1e3;
        let mut latencies: Vec<_> = sent.into_iter().zip(arrived).map(took).collect();
        latencies.sort_by(f64::total_cmp);
        Ok(latencies)
    }
}
