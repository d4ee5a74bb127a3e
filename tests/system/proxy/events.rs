//! Tests that no event is lost when a bot's process or its node is restarted.

use std::collections::BTreeSet;

use apolo::{
    config::Config,
    model::UnixMillis,
    simulator::{Options, Simulator},
};
use harness::{discord::small_bot, until};
use serde_json::json;

use super::{Beside, discord, scripted::Scripted};

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_when_the_bot_is_killed_and_its_node_restarted() {
    // With so many guilds, Discord's buffer holds all events of the test.
    let options = Options { guilds: 240, tiny_guilds: true, ..small_bot(4, 100.0) };
    let discord = Simulator::start(options).await.expect("the simulator starts");
    let mut beside = Beside::start(&discord).await;
    let mut got = Vec::new();

    for round in 0..6 {
        let mut bot = beside.bot().await;
        bot.hear_messages(100).await;
        if round % 3 == 2 {
            let (restarted, _) = tokio::join!(beside.restart(), bot.closed());
            beside = restarted;
        }
        got.append(&mut bot.got.messages);
    }
    discord.set_event_rate(0.0);
    let mut bot = beside.bot().await;
    // The rest comes in parts, because a shard is at most 2,048 events ahead of its checkpoint.
    beside.read_all(&mut [&mut bot]).await;
    got.append(&mut bot.got.messages);

    assert!(beside.repeated(&got) > 0, "a process was killed with some in its hands");
    assert_eq!(discord.truth().identifies_accepted, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_ends_in_order_leaves_no_event_to_be_handled_twice() {
    let discord = discord(1, 100.0).await;
    let beside = Beside::start(&discord).await;
    let mut first = beside.bot().await;
    first.hear_messages(50).await;
    discord.set_event_rate(0.0);
    first.hear_all().await;
    let before = first.got.messages.clone();
    first.close().await;

    let mut second = beside.bot().await;
    discord.set_event_rate(100.0);
    second.hear_messages(20).await;

    let got = [before, second.got.messages].concat();
    assert_eq!(got.iter().collect::<BTreeSet<_>>().len(), got.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guilds_events_do_not_wait_for_each_others_acknowledgement() {
    let discord = discord(1, 1_000.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.bot().await;

    // With one event per second for each of the ten guilds, this would take minutes.
    let hear = bot.hear_messages(1_000);
    tokio::time::timeout(std::time::Duration::from_secs(45), hear).await.expect("events flow");

    let open = || beside.node.registry().shards()[0].progress.open;
    discord.set_event_rate(0.0);
    while open() > 0 {
        bot.hear_all().await;
    }
    until("the checkpoint has come along", async || open() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interaction_that_is_too_old_reaches_no_new_process_behind_thousands_of_events() {
    const DISCORD_EPOCH_MS: u64 = 1_420_070_400_000;
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    let interaction = |age_ms: u64| {
        let id = ((UnixMillis::now().0 - age_ms - DISCORD_EPOCH_MS) << 22).to_string();
        json!({ "id": id, "guild_id": "7" })
    };
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    for _ in 0..2_500 {
        discord.dispatch("TYPING_START", &json!({ "guild_id": "7" }));
    }
    discord.dispatch("INTERACTION_CREATE", &interaction(7_000));

    let mut bot = beside.bot().await;
    // The bot may take seconds to reach this one, but it has it without apolo too.
    bot.event("TYPING_START").await;
    let fresh = interaction(0);
    discord.dispatch("INTERACTION_CREATE", &fresh);

    let first = bot.event("INTERACTION_CREATE").await;
    assert_eq!(first, fresh);
}
