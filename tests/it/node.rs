//! Tests the binary as a single node, which needs no lease and so can't lose one on a busy machine.

use apolo::simulator::{Fault, When, world::EventKind};
use harness::{
    discord::{happen, small_bot},
    nodes::Nodes,
    process::Process,
    until,
};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_on_the_clusters_gateway_gets_its_guilds_and_a_message() {
    let nodes = Nodes::start_with(small_bot(1, 0.0), 1, &[]).await;
    let bot = Process::start(nodes.gateway(0), [0, 1]).await;

    let message = happen(&nodes.discord, nodes.guilds()[0], EventKind::MessageCreate);

    bot.until("the message", |got| !got.messages.is_empty()).await;
    assert_eq!(bot.got().messages, [message]);
    nodes.is_known_to(&bot, [0, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_log_filter_selects_the_lines_of_its_modules() {
    let settings =
        ["--log-format=json", "--log-level=apolo::gateway=debug,apolo::node::start=info"];
    let mut nodes = Nodes::start_with(small_bot(1, 0.0), 1, &settings).await;

    nodes.discord.inject(Fault::Reconnect { when: When::Now }).unwrap();
    until("the gateway has logged", async || nodes.log(0).contains(r#""apolo::gateway::"#)).await;
    nodes.stop(0).await;

    let log = nodes.log(0);
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let targets: Vec<_> = lines.map(|line| line["target"].as_str().unwrap().to_owned()).collect();
    let count = |start| targets.iter().filter(|target| target.starts_with(start)).count();
    let gateway = count("apolo::gateway::");
    let start = count("apolo::node::start::");
    assert!(gateway > 0 && start > 0, "{log}");
    assert_eq!(count("apolo"), gateway + start, "{log}");
}
