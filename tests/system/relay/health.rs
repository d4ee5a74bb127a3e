//! Tests what every node says about the bot's commands, and about the other nodes.

use apolo::{Format, simulator::world::EventKind};
use harness::{
    discord::happen,
    nodes::{Nodes, PATIENT},
    process::Process,
    until,
};

async fn prints(nodes: &Nodes, nth: usize, command: &str, text: &str) {
    let said = || String::from_utf8(nodes.apolo(nth, &[command]).stdout).expect("text");
    until(text, async || said().contains(text)).await;
}

async fn notes(nodes: &Nodes, nth: usize, text: &str) {
    until(text, async || {
        nodes.get(nth, "api/v1/cluster").await.is_some_and(|body| body.contains(text))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_count_wherever_they_arrive_are_delivered_and_are_answered() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    let mut process = Process::start(nodes.gateway(0), [0, 1]).await;
    prints(&nodes, 2, "status", "commands: unknown").await;
    let guilds: Vec<_> = nodes.guilds().into_iter().step_by(10).collect();
    let client = reqwest::Client::new();

    for (nth, guild) in guilds.iter().enumerate() {
        let id = happen(&nodes.discord, *guild, EventKind::InteractionCreate);
        process.until("the command", |got| got.count("INTERACTION_CREATE") > nth).await;
        let url = format!("http://{}/api/v10/interactions/{id}/token/callback", nodes.gateway(1));
        client.post(url).body(r#"{"type":8}"#).send().await.expect("the node answers");
    }
    process.kill().await;
    notes(&nodes, 2, "the bot has no process at all").await;
    for guild in &guilds {
        happen(&nodes.discord, *guild, EventKind::InteractionCreate);
    }

    for nth in 0..3 {
        notes(&nodes, nth, "6 did not reach the bot").await;
        prints(&nodes, nth, "status", "commands: 50 % answered in time, 6 of 12").await;
    }
    assert_eq!(nodes.metric("apolo_commands_in_time_ratio").await, 1.5);
    assert_eq!(nodes.metric("apolo_bot_shard_commands_in_time_total").await, 6.0);
    let figures = nodes.view(2).await.and_then(|view| view.gateway?.bot_shards.pop()?.figures);
    assert_eq!(figures.map(|figures| (figures.commands, figures.in_time)), Some((6, 6)));
    assert!(nodes.view(2).await.expect("it answers").bot_name.is_some());
    prints(&nodes, 2, "status", "\ncritical: ").await;
    prints(&nodes, 2, "events", "botMissing").await;
    let listed = nodes.get(2, "api/v1/events").await.expect("it answers");
    assert!(listed.contains("botMissing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_names_paused_nodes_and_the_missing_quorum() {
    let nodes = Nodes::start(3, &[]).await;
    // A cluster begins in an older format, in which nodes do not ask for each other's health.
    let is_newest = async || nodes.view(0).await.is_some_and(|view| view.format == Format::MAX);
    until("the newest format", is_newest).await;

    (1..3).for_each(|nth| nodes.signal(nth, "STOP"));
    notes(&nodes, 0, "no quorum: this node reaches 1 of 3").await;
    notes(&nodes, 0, "it is down, paused or cut off").await;
    (1..3).for_each(|nth| nodes.signal(nth, "CONT"));

    notes(&nodes, 0, "node-2 was paused for").await;
    notes(&nodes, 1, "node-3 was paused for").await;
}
