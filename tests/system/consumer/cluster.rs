//! Tests consumers of the group `bot` beside nodes in their own processes.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::Path,
    sync::{Arc, Mutex},
};

use apolo::simulator::{Options, Simulator, world::EventKind};
use harness::{
    discord::{happen, quiet_discord, small_bot},
    free_address,
    nodes::{Nodes, PATIENT},
    process::Process,
    until,
};
use serde_json::json;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{TOKEN, ack, is_event, survive::connect};
use crate::relay::Chat;

/// Starts nodes that have the WebSocket API, and returns its address at each of them.
pub(crate) async fn start_nodes(options: Options, count: usize) -> (Nodes, Vec<SocketAddr>) {
    let shards = options.recommended_shards;
    let discord = Simulator::start(options).await.expect("the simulator starts");
    let program = Path::new(env!("CARGO_BIN_EXE_apolo"));
    let mut nodes = Nodes::prepare(program, discord, shards, count).expect("a directory");
    nodes.settings.push(PATIENT.to_owned());
    nodes.set("APOLO_BOT_TOKEN", TOKEN);
    let addresses: Vec<_> = (0..count).map(|_| free_address()).collect();
    for (nth, address) in addresses.iter().enumerate() {
        let mut command = nodes.node_command(nth);
        command.arg(format!("--bot-addr={address}"));
        nodes.spawn(nth, command).expect("the node starts");
    }
    nodes.are_whole().await;
    (nodes, addresses)
}

/// A consumer that acknowledges every event, and records the ids of the messages.
pub(crate) struct Subscriber {
    messages: Arc<Mutex<BTreeSet<String>>>,
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Subscriber {
    /// Subscribes as soon as the node allows it.
    pub(crate) async fn start(address: SocketAddr) -> Self {
        let mut consumer = connect(address).await;
        let subscribe = json!({ "type": "subscribe" });
        until("the subscription", async || {
            consumer.ask(subscribe.clone()).await["type"] != "error"
        })
        .await;
        let messages = Arc::<Mutex<BTreeSet<String>>>::default();
        let stop = CancellationToken::new();
        let recorded = Arc::clone(&messages);
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            while let Some(Some(frame)) = stopped.run_until_cancelled(consumer.next()).await {
                if frame["name"] == "MESSAGE_CREATE" {
                    let id = frame["data"]["id"].as_str().expect("an id").to_owned();
                    recorded.lock().expect("no panic").insert(id);
                }
                if is_event(&frame) {
                    consumer.say(&ack(&frame)).await;
                }
            }
            consumer.close().await;
        });
        Self { messages, stop, task: AbortOnDropHandle::new(task) }
    }

    /// Disconnects, and returns the ids of the messages.
    pub(crate) async fn close(self) -> BTreeSet<String> {
        self.stop.cancel();
        self.task.await.expect("no panic");
        self.messages.lock().expect("no panic").clone()
    }

    fn messages(&self) -> BTreeSet<String> {
        self.messages.lock().expect("no panic").clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_consumer_hands_its_shards_to_the_node_with_one() {
    let (nodes, addresses) = start_nodes(small_bot(3, 0.0), 2).await;
    let consumer = Subscriber::start(addresses[0]).await;

    let write = |guild| happen(&nodes.discord, guild, EventKind::MessageCreate);
    let waiting: BTreeSet<_> = nodes.guilds().into_iter().map(write).collect();

    until("every message has arrived", async || consumer.messages() == waiting).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_moves_from_the_websocket_api_to_the_gateway_and_back_without_a_lost_event() {
    let (nodes, addresses) = start_nodes(quiet_discord(), 1).await;
    let first = Subscriber::start(addresses[0]).await;
    let chat = Chat::start(&nodes);

    let process = Process::identify(nodes.gateway(0), [0, 1]).await;
    until("the log has the advice", async || nodes.log(0).contains("first stop those")).await;
    chat.goes_on(100).await;
    assert_eq!(process.count("READY"), 0, "the group has one kind of process at a time");
    let mut got = first.close().await;
    process.until("it gets events", |got| !got.messages.is_empty()).await;

    let refusal = connect(addresses[0]).await.ask(json!({ "type": "subscribe" })).await;
    assert_eq!(refusal["error"]["code"], "conflict", "{refusal}");
    process.close().await;
    let last = Subscriber::start(addresses[0]).await;
    until("it gets events", async || !last.messages().is_empty()).await;

    let messages = BTreeSet::from_iter(chat.stop().await);
    got.extend(process.got().messages.iter().cloned());
    until("every message has arrived", async || messages.is_subset(&(&got | &last.messages())))
        .await;
    assert_eq!(nodes.identifies_spent(), 0);
}
