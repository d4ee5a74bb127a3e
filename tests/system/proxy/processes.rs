//! Tests several processes of a bot beside one node.

use harness::DEADLINE;
use serde_json::json;
use tokio::time::Instant;

use super::{
    Beside,
    client::Process,
    discord,
    events::{Got, hear_messages},
};

#[tokio::test(flavor = "multi_thread")]
async fn several_processes_share_a_nodes_shards() {
    let discord = discord(4, 0.0).await;
    let beside = Beside::start(&discord).await;
    let (mut even, mut odd) = (beside.connect().await, beside.connect().await);
    even.identify_as(0, 2).await;
    even.ready().await;
    odd.identify_as(1, 2).await;
    odd.ready().await;

    discord.set_event_rate(200.0);
    tokio::join!(hear_messages(&mut even, 50), hear_messages(&mut odd, 50));
    discord.set_event_rate(0.0);
    read_all(&beside, &mut [&mut even, &mut odd]).await;

    assert!(!even.guilds.is_empty() && !odd.guilds.is_empty());
    assert_eq!((&even.guilds | &odd.guilds).len(), even.guilds.len() + odd.guilds.len());
    assert_eq!(even.guilds.len() + odd.guilds.len(), 40);
    assert_got_all(&beside, &[&even, &odd]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_with_other_shards_waits_until_those_that_it_shares_are_free() {
    let discord = discord(2, 0.0).await;
    let beside = Beside::start(&discord).await;
    let (mut half, mut whole) = (beside.connect().await, beside.connect().await);
    half.identify_as(1, 2).await;
    half.ready().await;

    whole.identify().await;
    assert!(whole.hear_soon().await.is_none());
    whole.say(&json!({ "op": 1, "d": null })).await;
    assert_eq!(whole.hear().await.expect("it is connected")["op"], 11);
    half.close().await;

    whole.ready().await;
    assert_eq!(whole.guilds.len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_takes_over_while_the_old_one_answers() {
    let discord = discord(2, 200.0).await;
    let beside = Beside::start(&discord).await;
    let (mut old, mut new) = (beside.connect().await, beside.connect().await);
    old.start().await;
    hear_messages(&mut old, 20).await;

    // The new process has not read its guilds yet, so the old one still gets the events.
    new.identify().await;
    let takes_over = new.until("READY", |heard| heard["t"] == "READY");
    tokio::select! {
        _ready = takes_over => {}
        end = async { loop { if let Err(end) = old.hear().await { break end; } } } => panic!("{end:?}"),
    }
    let before = old.messages.len();
    hear_messages(&mut old, before + 50).await;
    while new.guilds.len() < 20 {
        new.until("a guild", |heard| heard["t"] == "GUILD_CREATE").await;
    }
    hear_messages(&mut new, 50).await;
    discord.set_event_rate(0.0);
    read_all(&beside, &mut [&mut old, &mut new]).await;

    assert_got_all(&beside, &[&old, &new]);
    assert_eq!(discord.truth().identifies_accepted, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_process_goes_on_if_the_new_one_crashes() {
    let discord = discord(1, 100.0).await;
    let beside = Beside::start(&discord).await;
    let (mut old, mut new) = (beside.connect().await, beside.connect().await);
    old.start().await;
    new.start().await;
    hear_messages(&mut new, 20).await;
    let mut got = Got::default();
    got.add(&new);

    drop(new);
    let again = old.until("the request to identify", |heard| heard["op"] == 9).await;
    assert_eq!(again["d"], false);
    old.sequence = 0;
    old.start().await;
    let before = old.messages.len();
    hear_messages(&mut old, before + 20).await;
    discord.set_event_rate(0.0);
    read_all(&beside, &mut [&mut old]).await;

    got.add(&old);
    let sent = beside.messages.lock().expect("no panic").clone();
    assert_eq!(sent.difference(&got.messages).count(), 0, "{} were sent", sent.len());
}

/// Lets these processes read until every event is handled.
async fn read_all(beside: &Beside, bots: &mut [&mut Process]) {
    let deadline = Instant::now() + DEADLINE;
    while beside.is_busy() {
        assert!(Instant::now() < deadline, "events wait for ever");
        for bot in &mut *bots {
            while let Some(heard) = bot.hear_soon().await {
                heard.expect("it is connected");
            }
        }
    }
}

/// Checks that each message has reached exactly one of these processes.
fn assert_got_all(beside: &Beside, bots: &[&Process]) {
    let mut got = Got::default();
    bots.iter().for_each(|bot| got.add(bot));
    let sent = beside.messages.lock().expect("no panic").clone();
    assert_eq!(sent.difference(&got.messages).count(), 0, "{} were sent", sent.len());
    assert_eq!(got.twice, 0);
}
