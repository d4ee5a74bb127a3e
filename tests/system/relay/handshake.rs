//! Tests of who may connect to the cluster's gateway, and of what the others are told.

use futures_util::future::join_all;
use harness::{
    bot::Connection,
    nodes::{Nodes, TOKEN},
    process::Process,
    until,
};
use serde_json::{Value, json};

async fn gateway_bot(nodes: &Nodes) -> reqwest::Response {
    let request =
        reqwest::Client::new().get(format!("http://{}/api/v10/gateway/bot", nodes.gateway(0)));
    request.header("authorization", format!("Bot {TOKEN}")).send().await.expect("an answer")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_recommends_the_clusters_shards_and_refuses_wrong_requests_with_advice() {
    let nodes = Nodes::start(1, &[]).await;

    let recommended: Value = gateway_bot(&nodes).await.json().await.expect("JSON");
    assert_eq!(
        (&recommended["shards"], &recommended["url"]),
        (&json!(6), &json!(format!("ws://{}", nodes.gateway(0))))
    );
    for (fields, code, advice) in [
        (json!({ "token": "another" }), 4004, "the same DISCORD_TOKEN"),
        (json!({ "shard": [5, 5] }), 4010, "counted from 0"),
        (json!({ "shard": [0, 4097] }), 4010, "at most 4096"),
        (json!({ "intents": 1 << 8 }), 4014, "add GUILD_PRESENCES"),
    ] {
        assert_eq!(Process::identify_with(nodes.gateway(0), &fields).await.closed().await, code);
        until(advice, async || nodes.log(0).contains(advice)).await;
    }
    let address = nodes.gateway(0);
    assert!(Connection::open(&format!("ws://{address}/?v=10&encoding=etf")).await.is_err());
    assert_eq!(nodes.log(0).matches("uninstall erlpack").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_refuses_a_foreign_page_but_not_a_library_with_the_same_origin() {
    let nodes = Nodes::start(1, &[]).await;
    let address = nodes.gateway(0);

    for (agent, status) in [("Mozilla/5.0", 403), ("DiscordBot (x, 1)", 101)] {
        let request = reqwest::Client::new()
            .get(format!("http://{address}/?v=10&encoding=json"))
            .header("connection", "Upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
            .header("origin", "https://site.example")
            .header("user-agent", agent);

        assert_eq!(request.send().await.expect("an answer").status(), status, "{agent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_says_why_a_bot_was_refused() {
    let nodes = Nodes::start(1, &[]).await;

    let process = Process::identify_with(nodes.gateway(0), &json!({ "intents": 1 << 15 })).await;

    assert_eq!(process.closed().await, 4014);
    let refusal = nodes.view(0).await.and_then(|view| view.gateway?.refusal).expect("a reason");
    assert!(refusal.contains("add MESSAGE_CONTENT to --intents"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ninety_six_bot_shards_are_all_connected_at_once() {
    let nodes = Nodes::start(1, &[]).await;

    let processes =
        join_all((0..96).map(|index| Process::start(nodes.gateway(0), [index, 96]))).await;

    assert_eq!(
        processes.iter().map(|process| process.got().guilds.len()).sum::<usize>(),
        nodes.guilds().len()
    );
    assert!(processes.iter().all(|process| process.got().closed.is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_process_is_logged_at_once() {
    let nodes = Nodes::start(1, &[]).await;

    drop(Process::start(nodes.gateway(0), [0, 1]).await);

    until("the log says so", async || nodes.log(0).contains("has broken")).await;
}
