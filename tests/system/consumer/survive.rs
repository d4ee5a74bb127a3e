//! Tests that a consumer gets every event at least once, although it and its node are killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::Path,
    process::Stdio,
};

use apolo::simulator::{Simulator, Truth};
use harness::{DEADLINE, NodeProcess, apolo, free_address, until};
use serde_json::json;
use tokio::time::Instant;

use super::{Consumer, TOKEN, ack, discord_for_kills, is_event, within_the_buffer};

/// How many rounds there are. Each ends with a kill.
const ROUNDS: usize = 4;

/// How many events a consumer handles before it is killed.
const EVENTS: usize = 150;

/// Starts a node in its own process.
pub(super) fn start_node(
    discord: &Simulator,
    data: &Path,
    [bots, quic]: [SocketAddr; 2],
) -> NodeProcess {
    let mut command = apolo();
    command.arg("run");
    command.arg(format!("--bot-addr={bots}"));
    command.arg(format!("--http-addr={quic}")).arg(format!("--quic-addr={quic}"));
    command.arg("--data-dir").arg(data);
    command.env("DISCORD_TOKEN", "any").env("DISCORD_API", discord.api_url());
    command.env("APOLO_BOT_TOKEN", TOKEN);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    NodeProcess::start(&mut command)
}

/// The events that consumers have handled, by shard and session.
#[derive(Default)]
struct Handled {
    sequences: BTreeMap<(u64, u64), BTreeSet<u64>>,
    /// Shard and session number by Discord's session id.
    sessions: BTreeMap<String, (u64, u64)>,
    events: usize,
    redelivered: usize,
    /// Whether the simulator has stopped making events.
    ends: bool,
}

impl Handled {
    /// Handles events until there are as many as asked for, the connection ends or no more come.
    async fn handle(&mut self, consumer: &mut Consumer, events: usize) {
        let wanted = self.events + events;
        while self.events < wanted {
            // Before the end there is always another event, so it is waited for.
            let heard = if self.ends { consumer.hear_soon().await } else { consumer.hear().await };
            let Some(event) = heard else { return };
            if !is_event(&event) {
                continue;
            }
            let number = |key: &str| event[key].as_u64().expect("a number");
            let session = (number("shard"), number("session"));
            if event["name"] == "READY" {
                let id = event["data"]["session_id"].as_str().expect("an id");
                self.sessions.insert(id.to_owned(), session);
            }
            self.sequences.entry(session).or_default().insert(number("sequence"));
            self.events += 1;
            self.redelivered += usize::from(event["redelivered"] == true);
            consumer.say(&ack(&event)).await;
        }
    }

    fn missing(&self, truth: &Truth) -> u64 {
        let missing = |session: &apolo::simulator::SessionTruth| {
            let got = self.sessions.get(&session.id).and_then(|key| self.sequences.get(key));
            let got = got.map_or(0, BTreeSet::len);
            session.last - u64::try_from(got).expect("few")
        };
        truth.sessions.iter().map(missing).sum()
    }
}

async fn connected(address: SocketAddr) -> Consumer {
    let mut consumer = connect(address).await;
    consumer.say(&json!({ "type": "subscribe", "window": 50 })).await;
    consumer
}

/// Connects to a node that may still be starting.
pub(super) async fn connect(address: SocketAddr) -> Consumer {
    let mut consumer = None;
    until("the node listens", async || {
        consumer = Consumer::try_connect(address, TOKEN).await;
        consumer.is_some()
    })
    .await;
    consumer.expect("it has connected")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_when_node_and_consumer_are_killed() {
    let discord = discord_for_kills(4, 200.0).await;
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let places = [free_address(), free_address()];
    let mut handled = Handled::default();

    let kills = async {
        for _ in 0..ROUNDS {
            let node = start_node(&discord, &data, places);
            let mut first = connected(places[0]).await;
            handled.handle(&mut first, EVENTS).await;
            // The consumer dies with events that it has not acknowledged, and another one takes over.
            drop(first);
            let mut second = connected(places[0]).await;
            handled.handle(&mut second, EVENTS).await;
            drop(node);
        }
    };
    within_the_buffer(&discord, Box::pin(kills)).await;
    handled.ends = true;
    let _node = start_node(&discord, &data, places);
    let mut last = connected(places[0]).await;
    let deadline = Instant::now() + DEADLINE;
    while handled.missing(&discord.truth()) > 0 && Instant::now() < deadline {
        handled.handle(&mut last, EVENTS).await;
    }

    let truth = discord.truth();
    assert_eq!(handled.missing(&truth), 0, "{} were handled", handled.events);
    assert!(handled.redelivered > 0, "something was in somebody's hands");
    assert_eq!((truth.identifies_accepted, truth.identifies_refused), (4, 0));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);
}
