//! Tests that a session has its own intents, and outlasts its entry node. The simulation has further scenarios.

use std::collections::BTreeSet;

use apolo::simulator::world::EventKind;
use harness::{discord::happen, nodes::Nodes, process::Process, until};
use serde_json::json;

use super::{Chat, repeated};

#[tokio::test(flavor = "multi_thread")]
async fn a_process_resumes_elsewhere_when_its_entry_node_stops_or_is_killed() {
    let mut nodes = Nodes::start(3, &["--repeats=on"]).await;
    let process = Process::start(nodes.gateway(1), [0, 1]).await;
    let chat = Chat::start(&nodes);

    chat.goes_on(50).await;
    nodes.stop(1).await;
    assert_eq!(process.closed().await, 4000);
    let process = process.resume(nodes.gateway(2)).await;
    nodes.run(1);
    assert_eq!(
        repeated(&[&process], &chat.stop().await).await,
        0,
        "an orderly stop repeats nothing"
    );

    nodes.are_whole().await;
    let chat = Chat::start(&nodes);
    chat.goes_on(50).await;
    nodes.kill(2);
    let process = process.resume(nodes.gateway(0)).await;
    repeated(&[&process], &chat.stop().await).await;

    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(["RESUMED", "op 9", "outage"].map(|name| process.count(name)), [2, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_keeps_its_connection_and_its_commands_through_a_false_loss_of_its_entry_node() {
    let nodes = Nodes::start(3, &[]).await;
    let leader = nodes.leader().await;
    let entry = (leader + 1) % 3;
    let process = Process::start(nodes.gateway(entry), [0, 1]).await;
    let chat = Chat::start(&nodes);
    chat.goes_on(50).await;

    nodes.signal(entry, "STOP");
    let is_lost = async || {
        nodes.view(leader).await.is_some_and(|view| view.nodes.iter().any(|node| node.lost))
    };
    until("the entry node is lost", is_lost).await;
    let guilds = nodes.guilds();
    guilds
        .iter()
        .for_each(|guild| drop(happen(&nodes.discord, *guild, EventKind::InteractionCreate)));
    nodes.signal(entry, "CONT");
    chat.goes_on(100).await;

    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    assert_eq!(process.count("INTERACTION_CREATE"), guilds.len());
    assert_eq!(process.got().closed, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_gets_only_the_events_of_its_own_intents() {
    let nodes = Nodes::start(1, &["--intents=UNPRIVILEGED"]).await;
    let process = Process::identify_with(nodes.gateway(0), &json!({})).await;
    process.ready().await;
    let guild = nodes.guilds()[0];

    happen(&nodes.discord, guild, EventKind::TypingStart);
    let message = happen(&nodes.discord, guild, EventKind::MessageCreate);

    repeated(&[&process], &[message]).await;
    let names: BTreeSet<_> = process.got().order.iter().cloned().collect();
    assert_eq!(names, ["READY", "GUILD_CREATE", "MESSAGE_CREATE"].map(str::to_owned).into());
    assert_eq!(nodes.metric(r#"apolo_events_total{type="TYPING_START""#).await, 1.0);
}
