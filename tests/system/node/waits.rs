//! Tests nodes that can't run shards yet. They say on the HTTP port what they wait for, with status 503, and continue
//! by themselves.

use std::{process::Stdio, sync::Arc};

use apolo::{
    Node, ShardTotal,
    bot::ClosureBot,
    node::Options,
    simulator::{self, Fault, GatewayBot, Simulator},
};
use harness::{DEADLINE, embedded::config, until};
use reqwest::StatusCode;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::TcpListener,
    process::Command,
    time::timeout,
};

use super::{discord, ready, start};

/// The options of a node whose HTTP port can be asked before the node has started.
pub(super) struct Beginning {
    pub(super) options: Options,
    pub(super) url: String,
}

impl Beginning {
    pub(super) async fn new(discord: &Simulator, directory: &TempDir) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let bot = Arc::new(ClosureBot::default());
        let options = Options {
            listener: Some(listener),
            ..Options::new(config(discord, directory.path()), bot)
        };
        Self { options, url }
    }
}

async fn ask(url: &str, path: &str) -> (StatusCode, String) {
    let answer = reqwest::get(format!("{url}{path}")).await.expect("it answers");
    (answer.status(), answer.text().await.expect("text"))
}

/// Waits until `/ready` answers 503 with these words.
pub(super) async fn unready(url: &str, words: &str) {
    until(&format!("it says {words:?}"), async || {
        let (status, answer) = ask(url, "/ready").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{answer}");
        answer.contains(words)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_too_few_identifies_left_for_its_shards_waits_and_says_so() {
    let options = simulator::Options {
        recommended_shards: ShardTotal::new(2).expect("a valid total"),
        session_start_remaining: 1,
        ..simulator::Options::default()
    };
    let discord = Simulator::start(options).await.expect("the simulator starts");
    let directory = TempDir::new().expect("a directory");
    let Beginning { options, url } = Beginning::new(&discord, &directory).await;

    tokio::select! {
        () = unready(&url, "no shard starts yet: starting 2 shards takes 2 identifies") => {}
        started = Node::start(options) => panic!("{started:?}"),
    }

    assert_eq!(discord.truth().identifies_accepted, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_can_not_reach_discord_waits_alive_and_begins_when_it_can() {
    let discord = discord(2).await;
    discord.inject(Fault::Down).expect("it can be injected");
    let directory = TempDir::new().expect("a directory");
    let Beginning { options, url } = Beginning::new(&discord, &directory).await;
    let starting = tokio::spawn(Node::start(options));

    unready(&url, "no shard starts yet: /").await;

    // The node is alive and counts as started, so Kubernetes must not restart it. `/ready` keeps traffic away from it.
    let (alive, _) = ask(&url, "/health").await;
    let (begun, words) = ask(&url, "/startup").await;
    assert_eq!((alive, begun), (StatusCode::OK, StatusCode::OK), "{words}");
    assert!(!starting.is_finished());

    discord.clear_faults();
    let node = timeout(DEADLINE, starting).await.expect("in time").expect("no panic");
    let node = node.expect("it starts");
    until("two shards ready", async || ready(&node) == 2).await;
    assert_eq!(ask(&url, "/ready").await.0, StatusCode::OK);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unhalt_waits_for_a_node_that_takes_no_part_yet_and_says_so() {
    let discord = discord(1).await;
    discord.inject(Fault::Down).expect("it can be injected");
    let directory = TempDir::new().expect("a directory");
    let Beginning { options, url } = Beginning::new(&discord, &directory).await;
    let starting = tokio::spawn(Node::start(options));
    unready(&url, "no shard starts yet: /").await;

    let mut command = Command::from(harness::apolo());
    command.args(["unhalt", "--data-dir"]).arg(directory.path());
    let mut unhalt = command.stderr(Stdio::piped()).spawn().expect("the binary was built");
    let mut told = BufReader::new(unhalt.stderr.take().expect("it is piped")).lines();
    let line = timeout(DEADLINE, told.next_line()).await.expect("in time").expect("it is text");
    assert!(line.as_ref().is_some_and(|line| line.contains("for a leader")), "{line:?}");

    discord.clear_faults();
    let ended = timeout(DEADLINE, unhalt.wait()).await.expect("in time").expect("it ends");
    assert!(ended.success(), "{:?}", told.next_line().await);
    starting.await.expect("no panic").expect("it starts").shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_identifies_left_still_resumes_shards_that_have_a_session() {
    let options = simulator::Options {
        recommended_shards: ShardTotal::new(2).expect("a valid total"),
        guilds: 20,
        max_concurrency: 1,
        ..simulator::Options::default()
    };
    let discord = Simulator::start(options).await.expect("the simulator starts");
    let directory = TempDir::new().expect("a directory");
    let bot = || ClosureBot::default();
    let mut slow = config(&discord, directory.path());
    slow.shard_spawn_delay = DEADLINE;
    let node = Node::start(Options::new(slow, Arc::new(bot()))).await.expect("it starts");
    // The second shard would start much later.
    until("the first shard ready", async || ready(&node) == 1).await;
    node.shutdown().await;
    let answer = GatewayBot::Remaining(1);
    discord.inject(Fault::GatewayBot { answer }).expect("it can be injected");

    let starting = timeout(DEADLINE, start(&discord, directory.path(), bot())).await;
    let node = starting.expect("it waits for no day").expect("it starts");
    until("the first shard resumed", async || ready(&node) == 1).await;
    let truth = discord.truth();
    node.shutdown().await;

    assert_eq!((truth.identifies_accepted, truth.resumes_accepted), (1, 1));
}
