//! Tests that each event reaches one process while processes replace each other.

use apolo::simulator::world::EventKind;
use futures_util::future::join_all;
use harness::{
    discord::happen,
    nodes::{Nodes, PATIENT},
    process::Process,
    until,
};

use super::{Chat, repeated};

const LOGS_CONNECTIONS: &str = "--log-level=info,apolo::transport::peer=debug";

/// Lets the nodes renew their certificates, and waits until the first one has new connections.
async fn replace_connections(nodes: &Nodes) {
    let replaced = || nodes.log(0).matches("connection replaced").count();
    let before = replaced();
    nodes.rotate_ca();
    until("both connections are replaced", async || replaced() >= before + 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_neither_loses_nor_repeats_an_event_even_with_another_number_of_shards() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    let mut all = vec![Process::start(nodes.gateway(0), [0, 1]).await];
    let chat = Chat::start(&nodes);

    for (round, total) in [1, 3, 3, 5].into_iter().enumerate() {
        chat.goes_on(30).await;
        let start =
            |index| Process::start(nodes.gateway((round + index as usize + 1) % 3), [index, total]);
        let new = join_all((0..total).map(start)).await;
        chat.reaches(|| new.iter().flat_map(|process| process.got().messages.clone()).collect())
            .await;
        for old in &mut all {
            old.kill().await;
        }
        all.extend(new);
    }

    assert_eq!(repeated(&all.iter().collect::<Vec<_>>(), &chat.stop().await).await, 0);
    for (index, process) in (0..).zip(&all[all.len() - 5..]) {
        nodes.is_known_to(process, [index, 5]).await;
    }
    assert_eq!(all.iter().map(|process| process.count("repeated role")).sum::<usize>(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_process_goes_on_and_nothing_repeats_while_the_nodes_renew_their_certificates() {
    let nodes = Nodes::start(3, &[PATIENT, LOGS_CONNECTIONS]).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let new = Process::identify(nodes.gateway(1), [0, 1]).await;
    new.reads(false);
    until("the old one hands over", async || nodes.log(0).contains("takes over")).await;
    let chat = Chat::at(&nodes, 50);
    old.until("it still gets events", |got| !got.messages.is_empty()).await;
    old.reads(false);
    chat.goes_on(nodes.guilds().len()).await;

    replace_connections(&nodes).await;
    old.reads(true);
    for guild in nodes.guilds() {
        happen(&nodes.discord, guild, EventKind::InteractionCreate);
    }
    let guilds = nodes.guilds().len();
    old.until("a command of each guild", |got| got.count("INTERACTION_CREATE") == guilds).await;
    new.reads(true);
    chat.reaches(|| new.got().messages.iter().cloned().collect()).await;
    old.close().await;

    assert_eq!(repeated(&[&old, &new], &chat.stop().await).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_sees_no_outage_if_the_nodes_replace_their_connections_while_it_starts() {
    let nodes = Nodes::start(3, &[PATIENT, LOGS_CONNECTIONS]).await;
    // So all guilds come from other nodes.
    nodes.drain(0).await;
    Process::start(nodes.gateway(0), [0, 1]).await.close().await;
    let chat = Chat::start(&nodes);
    chat.goes_on(nodes.guilds().len()).await;
    let new = Process::identify(nodes.gateway(0), [0, 1]).await;
    new.hangs_after("GUILD_CREATE");
    new.until("its first guild", |got| got.count("GUILD_CREATE") > 0).await;

    replace_connections(&nodes).await;
    chat.goes_on(100).await;
    new.reads(true);
    // The channels then move to the new connections.
    chat.goes_on(200).await;

    assert_eq!(repeated(&[&new], &chat.stop().await).await, 0);
    nodes.is_known_to(&new, [0, 1]).await;
    assert_eq!((new.count("outage"), new.count("repeated role")), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_takes_over_again_keeps_its_session_and_its_presence() {
    let nodes = Nodes::start(1, &["--repeats=on"]).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let shards = u64::from(nodes.shards.get());
    let has_updates = async |rounds: u64| {
        until("each shard has the presence", async || {
            nodes.discord.presence_updates() == rounds * shards
        })
        .await;
    };
    let presence =
        serde_json::json!({ "since": null, "activities": [], "status": "dnd", "afk": false });
    old.say(&serde_json::json!({ "op": 3, "d": presence }));
    has_updates(1).await;
    let new = Process::start(nodes.gateway(0), [0, 1]).await;
    has_updates(2).await;
    let chat = Chat::start(&nodes);
    chat.reaches(|| new.got().messages.iter().cloned().collect()).await;

    new.close().await;

    has_updates(3).await;
    repeated(&[&old, &new], &chat.stop().await).await;
    nodes.is_known_to(&old, [0, 1]).await;
    assert_eq!(["READY", "op 9"].map(|name| old.count(name)), [1, 0]);
}
