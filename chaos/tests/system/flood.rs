//! Floods three nodes with jobs. The nodes run in this process, with real sockets and disks and the default timing.

use std::{path::Path, time::Duration};

use apolo::{
    Apolo, Node,
    jobs::{AssignedJob, JobQueue, RunningJob, Worker},
    model::UnixMillis,
    simulator::Simulator,
    transport::CertificateAuthority,
};
use harness::{discord::small_bot, embedded::config, free_address};
use tempfile::TempDir;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};

/// The time limit of each wait, long enough for a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);

/// The flood outlasts several leases and several times to live of the lock.
const FLOOD_FOR: Duration = Duration::from_secs(15);

const LOCK_TTL: Duration = Duration::from_secs(3);

/// The number of clients on each node.
const CLIENTS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: see docs/internals/fault-tests.md"]
async fn a_flood_of_jobs_costs_no_lease_no_election_and_no_lock() {
    let discord = Simulator::start(small_bot(3, 60.0)).await.unwrap();
    let directory = TempDir::new().unwrap();
    let (runs, mut counted) = watch::channel(0_usize);
    let nodes = start_nodes(&discord, directory.path(), &runs).await;
    let mut held = Vec::new();
    for (nth, node) in nodes.iter().enumerate() {
        let name = format!("held-{nth}");
        let job = hold_job(node, &name).await;
        held.push((job, node.kv().namespace("default").lock(&name, LOCK_TTL).await.unwrap()));
    }
    let before = nodes[2].state();

    let began = Instant::now();
    let mut added = 0_usize;
    while began.elapsed() < FLOOD_FOR {
        // One round of jobs is added while the one before it runs, so the queue never fills up.
        let earlier = added;
        let mut clients = JoinSet::new();
        for node in nodes.iter().cycle().take(nodes.len() * CLIENTS) {
            clients.spawn(add_jobs(node.jobs().within(DEADLINE).queue("flood")));
        }
        added += clients.join_all().await.into_iter().sum::<usize>();
        timeout(DEADLINE, counted.wait_for(|runs| *runs >= earlier)).await.unwrap().unwrap();
    }
    timeout(DEADLINE, counted.wait_for(|runs| *runs >= added)).await.unwrap().unwrap();

    for (node, (job, lock)) in nodes.iter().zip(&held) {
        let after = node.state();
        assert_eq!(after.lead().unwrap(), before.lead().unwrap(), "the same leader and term");
        assert_eq!(after.nodes(), before.nodes(), "no node was lost");
        assert!(!job.cancelled.is_cancelled(), "the lease never ended");
        assert!(lock.is_held());
    }
    drop(held);
    for node in nodes {
        Box::pin(node.shutdown()).await;
    }
}

/// Starts a cluster of three nodes, whose workers count their runs in `runs`.
async fn start_nodes(
    discord: &Simulator,
    directory: &Path,
    runs: &watch::Sender<usize>,
) -> Vec<Node> {
    let ca = directory.join("ca");
    CertificateAuthority::create(&ca, UnixMillis::now()).unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let start = |nth: usize| {
        let mut config = config(discord, &directory.join(nth.to_string()));
        config.name = format!("node-{nth}");
        config.service_account_dir = directory.join("none");
        config.quic_addr = addresses[nth];
        config.peers = addresses.iter().map(ToString::to_string).collect();
        config.expect = addresses.len();
        config.ca_dir = Some(ca.clone());
        let runs = runs.clone();
        let count = move |_: RunningJob, _: String| {
            runs.send_modify(|runs| *runs += 1);
            async {}
        };
        let apolo = Apolo::new(config).work("flood", Worker::at_once(128), count);
        Box::pin(timeout(DEADLINE, apolo.start()))
    };
    let (one, two, three) = tokio::join!(start(0), start(1), start(2));
    [one, two, three].into_iter().map(|node| node.unwrap().unwrap()).collect()
}

/// Starts a job on this node. It is cancelled if the node's lease ends, even for a moment.
async fn hold_job(node: &Node, queue: &str) -> AssignedJob {
    let mut server = node.jobs().serve(queue, 1);
    node.jobs().within(DEADLINE).queue(queue).add("hold", &()).await.unwrap();
    timeout(DEADLINE, server.next()).await.unwrap().unwrap()
}

/// Adds a full batch of jobs, and returns their number.
async fn add_jobs(queue: JobQueue) -> usize {
    let data = "x".repeat(128);
    let jobs: Vec<_> = (0..256).map(|_| queue.add("count", &data)).collect();
    queue.add_all(jobs).await.unwrap().len()
}
