//! Tests what a consumer sees of a resharding.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tokio::process::Command;

use super::{Beside, Consumer, ack, discord, is_event};

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_stays_connected_and_learns_the_new_total_and_the_guilds_of_the_new_shards() {
    let discord = discord(3, 60.0).await;
    let beside = Beside::start(&discord, &["bot"]).await;
    let mut consumer = Consumer::connect(beside.address).await;
    consumer.say(&json!({ "type": "subscribe", "guilds": true, "notices": true })).await;
    beside.whole(3).await;

    let mut command = Command::from(harness::apolo());
    command.args(["reshard", "2", "--yes", "--pause-max=20s", "--data-dir"]);
    let command = command.arg(beside.directory.path().join("data")).kill_on_drop(true);
    let changed = tokio::spawn(command.output());
    let mut total = None;
    let mut lists = BTreeMap::new();
    let mut messages = BTreeSet::new();
    let deadline = tokio::time::Instant::now() + super::DEADLINE * 2;
    while lists.len() < 3 {
        assert!(tokio::time::Instant::now() < deadline, "{total:?}, {lists:?}");
        let frame = consumer.hear().await.expect("it stays connected");
        if is_event(&frame) {
            let is_new = frame["name"] != "MESSAGE_CREATE"
                || messages.insert(frame["data"]["id"].to_string());
            assert!(is_new, "{frame}");
            consumer.say(&ack(&frame)).await;
        } else if frame["notice"] == "resharded" {
            total = frame["totalShards"].as_u64();
        } else if frame["type"] == "guilds" && total.is_some() {
            lists.insert(frame["shard"].as_u64().unwrap(), frame["ids"].as_array().unwrap().len());
        }
    }

    assert_eq!(total, Some(2));
    assert!(lists[&0] > 0 && lists[&1] > 0 && lists[&2] == 0, "{lists:?}");
    assert!(changed.await.unwrap().unwrap().status.success());
}
