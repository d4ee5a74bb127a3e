//! Tests a whole node against the simulator: it starts, stops and starts again, and refuses what it must refuse.

mod behind;
mod clocks;
mod disk;
mod guilds;
mod halt;
mod jobs;
mod rest;
mod tokens;
mod typed;
mod volume;
mod waits;

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use apolo::{
    Node, NodeError, ShardId, ShardTotal,
    bot::ClosureBot,
    node::Options,
    simulator::{self, Fault, Simulator, world::EventKind},
};
use harness::{
    DEADLINE,
    discord::{happen, small_bot},
    embedded::config,
    nodes::Nodes,
    said, until,
};
use tempfile::TempDir;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

async fn discord(shards: u32) -> Simulator {
    let options = simulator::Options {
        guilds: u64::from(shards) * 10,
        recommended_shards: ShardTotal::new(shards).expect("a valid total"),
        event_rate: f64::from(shards) * 50.0,
        heartbeat_interval: Duration::from_secs(1),
        ..simulator::Options::default()
    };
    Simulator::start(options).await.expect("the simulator starts")
}

/// Nodes as processes, of which none runs yet.
async fn prepare(shards: u32, count: usize) -> Nodes {
    let program = Path::new(env!("CARGO_BIN_EXE_apolo"));
    let total = ShardTotal::new(shards).expect("a valid total");
    Nodes::prepare(program, discord(shards).await, total, count).expect("a directory")
}

/// Waits until `apolo status` prints this text.
async fn says(nodes: &Nodes, nth: usize, text: &str) {
    let is_said = async || said(&nodes.apolo(nth, &["status"])).contains(text);
    until(&format!("node-{}: {text}", nth + 1), is_said).await;
}

async fn start(discord: &Simulator, data_dir: &Path, bot: ClosureBot) -> Result<Node, NodeError> {
    Node::start(Options::new(config(discord, data_dir), Arc::new(bot))).await
}

fn ready(node: &Node) -> u32 {
    node.system_health().map_or(0, |health| health.ready_shards)
}

/// The events that handlers have received, by shard and sequence, and how many of them were marked as redelivered.
#[derive(Default)]
struct Handled {
    events: Mutex<Vec<(u32, u64)>>,
    redelivered: AtomicU64,
}

impl Handled {
    fn bot(self: &Arc<Self>) -> ClosureBot {
        let handled = Arc::clone(self);
        ClosureBot::default().on_event(move |context, _| {
            let event = (context.shard().0, context.sequence().0);
            handled.events.lock().expect("no panic").push(event);
            handled.redelivered.fetch_add(context.redelivered().into(), Ordering::Relaxed);
            async {}
        })
    }

    /// Whether every event has arrived that the simulator did not leave out.
    fn has_all(&self, truth: &simulator::Truth) -> bool {
        let events: BTreeSet<_> = self.events.lock().expect("no panic").iter().copied().collect();
        truth.sessions.iter().all(|session| {
            let left_out =
                |sequence: &u64| session.skipped.iter().any(|range| range.contains(sequence));
            (1..=session.last)
                .all(|sequence| events.contains(&(session.shard, sequence)) || left_out(&sequence))
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orderly_restart_resumes_every_shard_and_repeats_nothing() {
    let discord = discord(4).await;
    let directory = TempDir::new().expect("a directory");
    let handled = Arc::new(Handled::default());

    for _ in 0..3 {
        let node = start(&discord, directory.path(), handled.bot()).await.expect("it starts");
        until("four shards ready", async || ready(&node) == 4).await;
        node.shutdown().await;
    }
    discord.set_event_rate(0.0);
    let node = start(&discord, directory.path(), handled.bot()).await.expect("it starts");
    until("four shards ready", async || ready(&node) == 4).await;
    until("everything handled", async || handled.has_all(&discord.truth())).await;
    node.shutdown().await;

    let truth = discord.truth();
    let events = handled.events.lock().expect("no panic").clone();
    let once: BTreeSet<_> = events.iter().collect();
    assert_eq!(events.len(), once.len(), "nothing was delivered twice");
    assert_eq!(handled.redelivered.load(Ordering::Relaxed), 0, "nor said to be");
    assert_eq!((truth.identifies_accepted, truth.identifies_refused), (4, 0));
    assert_eq!((truth.resumes_accepted, truth.resumes_refused), (12, 0));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
}

/// The report that a shard runs is sent again while the stop waits. It must not be committed after the stop's own report.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_that_waits_for_a_handler_just_after_the_start_marks_no_event_as_redelivered() {
    let discord = Simulator::start(small_bot(1, 0.0)).await.expect("the simulator starts");
    let directory = TempDir::new().expect("a directory");
    let node = start(&discord, directory.path(), ClosureBot::default()).await.expect("it starts");
    until("the shard is ready", async || ready(&node) == 1).await;
    node.shutdown().await;
    let guild = discord.guild_ids(ShardId(0), ShardTotal::ONE)[0];
    let (marks, mut marked) = mpsc::unbounded_channel();
    let bot = || {
        let marks = marks.clone();
        ClosureBot::default().on_event(move |context, event| {
            let is_message = event.name() == "MESSAGE_CREATE";
            let marks = marks.clone();
            async move {
                if is_message {
                    marks.send(context.redelivered()).expect("the test runs");
                    // Slow on purpose: longer than the time between two reports.
                    sleep(Duration::from_millis(400)).await;
                }
            }
        })
    };

    for round in 0..5 {
        happen(&discord, guild, EventKind::MessageCreate);
        let node = start(&discord, directory.path(), bot()).await.expect("it starts");
        let is_marked = timeout(DEADLINE, marked.recv()).await.expect("the message comes");
        node.shutdown().await;

        assert_eq!(is_marked, Some(false), "in round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_sleeps_stops_no_heartbeat_and_no_other_shard() {
    let discord = discord(2).await;
    let directory = TempDir::new().expect("a directory");
    let others = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&others);
    let bot = ClosureBot::default().on_event(move |context, _| {
        let others = Arc::clone(&counted);
        async move {
            if context.shard() == ShardId(0) {
                // Slow on purpose: the other shard must not wait for this.
                sleep(Duration::from_secs(10)).await;
            } else {
                others.fetch_add(1, Ordering::Relaxed);
            }
        }
    });

    let node = start(&discord, directory.path(), bot).await.expect("it starts");
    until("the other shard goes on", async || others.load(Ordering::Relaxed) > 200).await;
    let slow = |truth: &simulator::Truth| {
        truth.sessions.iter().find(|session| session.shard == 0).map_or(0, |one| one.heartbeat)
    };
    let before = slow(&discord.truth());
    until("heartbeats of the slow shard go on", async || slow(&discord.truth()) > before + 50)
        .await;

    let truth = discord.truth();
    assert!(truth.connections.iter().all(|connection| connection.end.is_none()));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
    drop(node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_on_the_same_directory_is_refused() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let first = start(&discord, directory.path(), ClosureBot::default()).await.expect("it starts");

    let second = start(&discord, directory.path(), ClosureBot::default()).await;

    assert!(matches!(second, Err(NodeError::Store(_))), "{second:?}");
    first.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_total_is_refused_with_its_price_unless_it_is_meant() {
    let discord = discord(2).await;
    let directory = TempDir::new().expect("a directory");
    let node = start(&discord, directory.path(), ClosureBot::default()).await.expect("it starts");
    until("two shards ready", async || ready(&node) == 2).await;
    node.shutdown().await;
    let mut changed = config(&discord, directory.path());
    changed.total_shards = ShardTotal::new(4).ok();

    // The node can refuse the change without Discord. If it asked Discord first, it would keep its shards from other
    // nodes meanwhile.
    discord.inject(Fault::Down).expect("it can be injected");
    let refused = Node::start(Options::new(changed.clone(), Arc::new(ClosureBot::default())));
    let refused = timeout(DEADLINE, refused).await.expect("at once");
    discord.clear_faults();
    let price = refused.expect_err("refused").to_string();
    assert!(price.contains("uses 4 of the") && price.contains("--new-sessions"), "{price}");

    let meant = Options { reshard: true, ..Options::new(changed, Arc::new(ClosureBot::default())) };
    let node = Node::start(meant).await.expect("it starts");
    until("four shards ready", async || ready(&node) == 4).await;
    node.shutdown().await;
}

/// Up to version 0.1, a first start that was killed could leave the CA's key without its certificate.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_after_its_first_start_was_killed_while_creating_the_ca() {
    let discord = discord(1).await;
    let directory = TempDir::new().expect("a directory");
    let authority = directory.path().join("ca");
    std::fs::create_dir(&authority).expect("a directory");
    std::fs::write(authority.join("ca.key"), "half a k").expect("a file");

    let node = start(&discord, directory.path(), ClosureBot::default()).await.expect("it starts");
    until("its shard is up", async || ready(&node) == 1).await;

    node.shutdown().await;
}
