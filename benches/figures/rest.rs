//! Measures REST requests through a node, beside requests straight to the simulator.
//!
//! The simulator sends all headers of its rate limits, but they are too high to be reached.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use apolo::{
    ShardTotal,
    simulator::{Options, RestLimits, Simulator},
};
use futures_util::future::try_join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::Runtime,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    Failure,
    cluster::{Cluster, NODES},
    report::{Goal, Report, quantile},
};

const AUTHORIZATION: &str = "Bot a.benchmark.token";

/// How many requests follow each other while the latency is measured.
const TIMED: usize = 500;

/// How many connections measure the throughput, and for how long.
const LOAD: (usize, Duration) = (64, Duration::from_secs(2));

const UPLOAD_BYTES: usize = 100 << 20;

/// How many requests flood one channel. A node lets 512 wait.
const FLOOD: usize = 520;

/// How long the flood may take to fill the queue, and the nodes to reach the leader.
const PATIENCE: Duration = Duration::from_secs(30);

const LOOK_EVERY: Duration = Duration::from_millis(10);

/// What one route has achieved in one round.
struct Turn {
    /// Sorted, in milliseconds.
    latencies: Vec<f64>,
    per_second: f64,
    /// The processor time of all nodes for one request, in microseconds.
    used_us: f64,
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    eprintln!("REST requests, {rounds} rounds");
    Runtime::new()?.block_on(async {
        let options = Options {
            guilds: 10,
            event_rate: 0.0,
            recommended_shards: ShardTotal::ONE,
            ..Options::default()
        };
        let cluster = Cluster::start(Simulator::start(options).await?, NODES, 1, &[]).await?;
        let follower = cluster.gather().await?;
        let leader = cluster.leader().await.ok_or("no leader")?;
        until(&cluster, follower, "apolo_rest_alone", |alone| alone == 0.0).await?;
        // With limits, the simulator reads each body whole, and refuses one of this size.
        upload(report, &cluster, follower).await?;
        limit(&cluster, u32::MAX);
        let routes = [
            ("direct", cluster.simulator.addr()),
            ("permits, at the leader", cluster.nodes.gateway(leader)),
            ("permits, at a follower", cluster.nodes.gateway(follower)),
        ];
        let mut turns = routes.map(|_| Vec::new());
        for round in 0..rounds as usize {
            for at in (0..routes.len()).map(|nth| (round + nth) % routes.len()) {
                turns[at].push(take_turn(&cluster, routes[at].1).await?);
            }
        }
        for (nth, (name, _)) in routes.iter().enumerate() {
            add_figures(report, name, &turns[nth], (nth > 0).then_some(&turns[0]));
        }
        interactions(report, &cluster, follower, rounds).await
    })
}

fn limit(cluster: &Cluster, bucket_size: u32) {
    let mut limits = RestLimits::default();
    (limits.global, limits.keeps_alive) = (u32::MAX, true);
    (limits.bucket_size, limits.bucket_ms) = (bucket_size, 4_000);
    cluster.simulator.set_rest_limits(Some(limits));
}

fn add_figures(report: &mut Report, name: &str, own: &[Turn], direct: Option<&Vec<Turn>>) {
    for (word, part) in [("p50", 0.5), ("p99", 0.99)] {
        let of = |turn: &Turn| quantile(&turn.latencies, part);
        let base = |round: usize| direct.map_or(0.0, |direct| of(&direct[round]));
        let samples = own.iter().enumerate().map(|(round, turn)| of(turn) - base(round));
        let what = if direct.is_some() { "added latency" } else { "latency" };
        let goal = direct.filter(|_| word == "p50").map(|_| Goal::AtMost(2.0));
        report.add(format!("REST, {name}: {what}, {word}"), "ms", goal, samples.collect());
    }
    let goal = direct.map(|_| Goal::AtLeast(10_000.0));
    let rates = own.iter().map(|turn| turn.per_second);
    report.add(format!("REST, {name}: requests"), "1/s", goal, rates.collect());
    if direct.is_some() {
        let used = own.iter().map(|turn| turn.used_us).collect();
        report.add(format!("REST, {name}: the nodes' processor time"), "µs", None, used);
    }
}

async fn take_turn(cluster: &Cluster, address: SocketAddr) -> Result<Turn, Failure> {
    let latencies = time(address, "channels/1/typing").await?;
    let (connections, lasts) = LOAD;
    let began = Instant::now();
    let used = cluster.processor_time()?;
    let counts = (0..connections).map(async |nth| {
        let mut client = Client::connect(address, &format!("channels/{nth}/typing")).await?;
        let mut count = 0_u32;
        while began.elapsed() < lasts {
            client.call().await?;
            count += 1;
        }
        Ok::<_, Failure>(f64::from(count))
    });
    let count: f64 = try_join_all(counts).await?.iter().sum();
    let used_us = (cluster.processor_time()? - used).as_secs_f64() * 1e6 / count;
    Ok(Turn { latencies, per_second: count / began.elapsed().as_secs_f64(), used_us })
}

/// The sorted latencies of one request after the other, in milliseconds.
async fn time(address: SocketAddr, path: &str) -> Result<Vec<f64>, Failure> {
    let mut client = Client::connect(address, path).await?;
    let mut latencies = Vec::new();
    client.call().await?;
    for _ in 0..TIMED {
        let began = Instant::now();
        client.call().await?;
        latencies.push(began.elapsed().as_secs_f64() * 1e3);
    }
    latencies.sort_by(f64::total_cmp);
    Ok(latencies)
}

/// How much the node's memory grows during an upload.
async fn upload(report: &mut Report, cluster: &Cluster, node: usize) -> Result<(), Failure> {
    let before = cluster.resident(node)?;
    let request =
        post(&reqwest::Client::new(), cluster.nodes.gateway(node), 1).body(vec![7; UPLOAD_BYTES]);
    let mut sending = Box::pin(request.send());
    let mut most = before;
    let answer = loop {
        let ended = timeout(LOOK_EVERY, &mut sending).await;
        most = most.max(cluster.resident(node)?);
        if let Ok(answer) = ended {
            break answer?;
        }
    };
    answer.error_for_status()?;
    let grown = vec![(most - before) / 1e6];
    report.add("REST: memory for an upload of 100 MiB", "MB", Some(Goal::AtMost(10.0)), grown);
    Ok(())
}

/// What the node adds to interactions while as many requests wait as it allows.
async fn interactions(
    report: &mut Report,
    cluster: &Cluster,
    node: usize,
    rounds: u32,
) -> Result<(), Failure> {
    limit(cluster, 1);
    let client = reqwest::Client::new();
    let mut flood = JoinSet::new();
    for _ in 0..FLOOD {
        let client = client.clone();
        let address = cluster.nodes.gateway(node);
        flood.spawn(async move {
            while post(&client, address, 1_000).send().await.is_ok() {
                sleep(10 * LOOK_EVERY).await;
            }
        });
    }
    let path = "interactions/1/token/callback";
    let mut added = Vec::new();
    for _ in 0..rounds {
        until(cluster, node, "apolo_rest_waiting", |waiting| waiting >= 500.0).await?;
        let through = time(cluster.nodes.gateway(node), path).await?;
        let direct = time(cluster.simulator.addr(), path).await?;
        added.push(quantile(&through, 0.99) - quantile(&direct, 0.99));
    }
    let name = "REST, interactions beside a full queue: added latency, p99";
    report.add(name, "ms", Some(Goal::AtMost(5.0)), added);
    Ok(())
}

fn post(client: &reqwest::Client, address: SocketAddr, channel: u64) -> reqwest::RequestBuilder {
    let request = client.post(format!("http://{address}/api/v10/channels/{channel}/typing"));
    request.header("authorization", AUTHORIZATION)
}

async fn until(
    cluster: &Cluster,
    node: usize,
    gauge: &str,
    is_so: fn(f64) -> bool,
) -> Result<(), Failure> {
    let waiting = async {
        while !cluster.gauge(node, gauge).await.is_some_and(is_so) {
            sleep(LOOK_EVERY).await;
        }
    };
    timeout(PATIENCE, waiting).await.map_err(|_| format!("{gauge} is not as it should be").into())
}

/// Repeats one request on one connection. A real client would take much of the two cores that it shares with the nodes.
struct Client {
    stream: TcpStream,
    request: String,
    answer: Vec<u8>,
}

impl Client {
    async fn connect(address: SocketAddr, path: &str) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let request = format!(
            "POST /api/v10/{path} HTTP/1.1\r\nhost: {address}\r\nauthorization: {AUTHORIZATION}\r\n\
             content-type: application/json\r\ncontent-length: 10\r\n\r\n{{\"type\":8}}"
        );
        Ok(Self { stream, request, answer: Vec::with_capacity(1_024) })
    }

    async fn call(&mut self) -> Result<(), Failure> {
        self.stream.write_all(self.request.as_bytes()).await?;
        self.answer.clear();
        while !self.answer.ends_with(b"\r\n\r\n") {
            let read = self.stream.read_buf(&mut self.answer).await?;
            if read == 0 || !self.answer.starts_with(b"HTTP/1.1 204") {
                return Err(format!("no 204: {}", String::from_utf8_lossy(&self.answer)).into());
            }
        }
        Ok(())
    }
}
