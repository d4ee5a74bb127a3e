//! Tests of nodes that lose their lease while they have shards and processes.

use std::time::Duration;

use apolo::simulator::{self, world::EventKind};
use harness::{
    discord::{happen, quiet_discord},
    nodes::Nodes,
    process::Process,
    until,
};
use tokio::time::Instant;

use super::{Chat, repeated};

#[tokio::test(flavor = "multi_thread")]
async fn a_process_keeps_its_connection_and_its_commands_through_a_false_loss_of_its_entry_node() {
    let nodes = Nodes::start(3, &[]).await;
    let leader = nodes.leader().await;
    let entry = (leader + 1) % 3;
    let process = Process::start(nodes.gateway(entry), [0, 1]).await;
    let chat = Chat::start(&nodes);
    chat.goes_on(50).await;

    nodes.signal(entry, "STOP");
    let is_lost =
        async || nodes.view(leader).await.is_some_and(|it| it.nodes.iter().any(|node| node.lost));
    until("the entry node is lost", is_lost).await;
    let guilds = nodes.guilds();
    guilds.iter().for_each(|it| drop(happen(&nodes.discord, *it, EventKind::InteractionCreate)));
    nodes.signal(entry, "CONT");
    chat.goes_on(100).await;

    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    assert_eq!(process.count("INTERACTION_CREATE"), guilds.len());
    assert_eq!(process.got().closed, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_peers_lets_its_process_go_and_keeps_its_sessions() {
    let discord = simulator::Options { session_timeout: Duration::from_secs(3), ..quiet_discord() };
    let nodes = Nodes::start_with(discord, 3, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let chat = Chat::start(&nodes);
    chat.goes_on(50).await;
    let resumes = nodes.discord.truth().resumes_accepted;

    (1..3).for_each(|nth| nodes.signal(nth, "STOP"));
    let cut_at = Instant::now();
    assert_eq!(process.closed().await, 4000);
    let held = cut_at.elapsed();
    (1..3).for_each(|nth| nodes.signal(nth, "CONT"));
    nodes.are_whole().await;
    let process = process.resume(nodes.gateway(1)).await;

    assert!(held <= Duration::from_secs(8), "{held:?}");
    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    assert_eq!((nodes.identifies_spent(), nodes.discord.truth().resumes_accepted), (0, resumes));
}
