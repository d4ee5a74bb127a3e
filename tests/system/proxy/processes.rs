//! Tests several processes of a bot beside one node.

use serde_json::json;

use super::{Beside, discord};

#[tokio::test(flavor = "multi_thread")]
async fn several_processes_share_a_nodes_shards() {
    let discord = discord(4, 0.0).await;
    let beside = Beside::start(&discord).await;
    let (mut even, mut odd) = (beside.connect().await, beside.connect().await);
    even.identify(json!({ "shard": [0, 2] })).await;
    even.ready().await;
    odd.identify(json!({ "shard": [1, 2] })).await;
    odd.ready().await;

    discord.set_event_rate(200.0);
    tokio::join!(even.hear_messages(50), odd.hear_messages(50));
    discord.set_event_rate(0.0);
    beside.read_all(&mut [&mut even, &mut odd]).await;

    assert!(!even.got.guilds.is_empty() && !odd.got.guilds.is_empty());
    assert_eq!(even.got.guilds.keys().find(|guild| odd.got.guilds.contains_key(guild)), None);
    assert_eq!(even.got.guilds.len() + odd.got.guilds.len(), 40);
    assert_eq!(beside.repeated(&[even.got.messages, odd.got.messages].concat()), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_with_other_shards_waits_until_those_that_it_shares_are_free() {
    let discord = discord(2, 0.0).await;
    let beside = Beside::start(&discord).await;
    let (mut half, mut whole) = (beside.connect().await, beside.connect().await);
    half.identify(json!({ "shard": [1, 2] })).await;
    half.ready().await;

    whole.identify(json!({})).await;
    assert_eq!(whole.hear_all().await, 0);
    whole.say(&json!({ "op": 1, "d": null })).await;
    assert_eq!(whole.hear().await.expect("it is connected")["op"], 11);
    half.close().await;

    whole.ready().await;
    assert_eq!(whole.got.guilds.len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_takes_over_while_the_old_one_answers() {
    let discord = discord(2, 200.0).await;
    let beside = Beside::start(&discord).await;
    let (mut old, mut new) = (beside.connect().await, beside.connect().await);
    old.start().await;
    old.hear_messages(20).await;

    // The new process has not read its guilds yet, so the old one still gets the events.
    new.identify(json!({})).await;
    old.while_reading(new.event("READY")).await;
    let before = old.got.messages.len();
    old.hear_messages(before + 50).await;
    new.load().await;
    assert_eq!(new.got.guilds.len(), 20);
    new.hear_messages(50).await;
    discord.set_event_rate(0.0);
    beside.read_all(&mut [&mut old, &mut new]).await;

    assert_eq!(beside.repeated(&[old.got.messages, new.got.messages].concat()), 0);
    assert_eq!(discord.truth().identifies_accepted, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_process_goes_on_if_the_new_one_crashes() {
    let discord = discord(1, 100.0).await;
    let beside = Beside::start(&discord).await;
    let (mut old, mut new) = (beside.connect().await, beside.connect().await);
    old.start().await;
    new.start().await;
    new.hear_messages(20).await;
    let got = new.got.messages.clone();

    drop(new);
    let again = old.until("the request to identify", |heard| heard["op"] == 9).await;
    assert_eq!(again["d"], false);
    old.start().await;
    let before = old.got.messages.len();
    old.hear_messages(before + 20).await;
    discord.set_event_rate(0.0);
    beside.read_all(&mut [&mut old]).await;

    beside.repeated(&[got, old.got.messages].concat());
}
