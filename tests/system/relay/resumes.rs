//! Tests what is said when Discord does not give a shard all its events.

use apolo::simulator::{self, Fault, Garbage, Injection, When};
use harness::{discord::small_bot, nodes::Nodes, process::Process, until};

use super::*;

/// One shard with four guilds, for which Discord keeps 300 events.
async fn small_node() -> Nodes {
    let discord = simulator::Options { guilds: 4, tiny_guilds: true, ..small_bot(1, 0.0) };
    Nodes::start_with(discord, 1, &[]).await
}

/// Checks that the status, the log and a metric name a loss. Returns the text of the status.
async fn is_named(nodes: &Nodes, kind: &str, logged: &str, metric: &str) -> String {
    let troubles = async || nodes.view(0).await.map(|view| view.troubles).unwrap_or_default();
    until(kind, async || troubles().await.iter().any(|trouble| trouble.kind == kind)).await;
    until(logged, async || nodes.log(0).contains(logged)).await;
    assert!(nodes.metric(metric).await > 0.0);
    harness::said(&nodes.apolo(0, &["status"]))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_resume_is_named_with_its_possible_causes() {
    let mut nodes = small_node().await;
    Process::start(nodes.gateway(0), [0, 1]).await.close().await;
    nodes.stop(0).await;

    let refusal = Fault::InvalidSession { resumable: false, when: When::Resume };
    nodes.discord.inject(Injection::from(refusal)).expect("it can happen");
    nodes.run(0);

    let metric = "apolo_gateway_takeovers_refused_total";
    let status = is_named(&nodes, "resumeRefused", "Discord refused to resume", metric).await;
    assert!(status.contains("another address") && status.contains("open socket"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_a_replay_leaves_out_are_counted_and_named() {
    let mut nodes = small_node().await;
    Process::start(nodes.gateway(0), [0, 1]).await.close().await;
    nodes.discord.shorten_replays();
    nodes.stop(0).await;

    (0..350).for_each(|_| _ = happen(&nodes.discord, nodes.guilds()[0], EventKind::MessageCreate));
    nodes.run(0);

    let metric = "apolo_gateway_omitted_total";
    let status = is_named(&nodes, "eventsOmitted", "left out its oldest events", metric).await;
    assert_eq!(nodes.metric(metric).await, 50.0);
    assert!(status.contains("cache may be stale"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_payload_is_not_healthy() {
    let nodes = small_node().await;
    let _process = Process::start(nodes.gateway(0), [0, 1]).await;

    nodes
        .discord
        .inject(Fault::Garbage { what: Garbage::Deep { depth: 1_000 } })
        .expect("it can happen");

    let status =
        is_named(&nodes, "payloadSkipped", "skipped an event", "apolo_gateway_excess_total").await;
    assert!(status.contains("degraded"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_presence_of_eris_sends_discord_nothing() {
    let nodes = small_node().await;
    let presence =
        serde_json::json!({ "activities": null, "afk": false, "since": null, "status": "offline" });
    let process =
        Process::identify_with(nodes.gateway(0), &serde_json::json!({ "presence": presence }))
            .await;
    process.ready().await;

    // This follows any presence on its way, and Discord answers it.
    let guild = nodes.guilds()[0].to_string();
    process.say(&serde_json::json!({ "op": 8, "d": { "guild_id": guild, "user_ids": ["1"] } }));
    process.until("the answer", |got| got.count("GUILD_MEMBERS_CHUNK") == 1).await;

    assert_eq!(nodes.discord.presence_updates(), 0);
}
