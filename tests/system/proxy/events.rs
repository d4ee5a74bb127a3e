//! Tests that no event is lost when a bot's process or its node is restarted.

use std::collections::BTreeSet;

use apolo::{config::Config, model::UnixMillis};
use harness::{DEADLINE, until};
use serde_json::json;
use tokio::time::Instant;

use super::{Beside, client::Process, discord, scripted::Scripted};

/// The messages that all processes of a bot have received.
#[derive(Default)]
pub(super) struct Got {
    pub(super) messages: BTreeSet<String>,
    pub(super) twice: usize,
}

impl Got {
    pub(super) fn add(&mut self, bot: &Process) {
        for message in &bot.messages {
            self.twice += usize::from(!self.messages.insert(message.clone()));
        }
    }
}

pub(super) async fn hear_messages(bot: &mut Process, messages: usize) {
    while bot.messages.len() < messages {
        bot.hear().await.expect("it is connected");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_when_the_bot_is_killed_and_its_node_restarted() {
    // Discord buffers the last 750 events of shards this small. At a higher rate, a restart could lose a session.
    let discord = discord(4, 100.0).await;
    let mut beside = Beside::start(&discord).await;
    let mut got = Got::default();

    for round in 0..6 {
        let mut bot = beside.connect().await;
        bot.start().await;
        hear_messages(&mut bot, 100).await;
        if round % 3 == 2 {
            let (restarted, ()) =
                tokio::join!(beside.restart(), async { while bot.hear().await.is_ok() {} });
            beside = restarted;
        }
        got.add(&bot);
    }
    discord.set_event_rate(0.0);
    let mut bot = beside.connect().await;
    bot.start().await;
    // The rest comes in parts, because a shard is at most 2,048 events ahead of its checkpoint.
    let deadline = Instant::now() + DEADLINE;
    while beside.is_busy() {
        assert!(Instant::now() < deadline, "events wait for ever");
        while let Some(heard) = bot.hear_soon().await {
            heard.expect("it is connected");
        }
    }
    got.add(&bot);

    let sent = beside.messages.lock().expect("no panic").clone();
    assert_eq!(sent.difference(&got.messages).count(), 0, "{} were sent", sent.len());
    assert!(got.twice > 0, "a process was killed with some in its hands");
    assert_eq!(discord.truth().identifies_accepted, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_ends_in_order_leaves_no_event_to_be_handled_twice() {
    let discord = discord(1, 100.0).await;
    let beside = Beside::start(&discord).await;
    let mut got = Got::default();
    let mut first = beside.connect().await;
    first.start().await;
    hear_messages(&mut first, 50).await;
    discord.set_event_rate(0.0);
    // The client answers pings only while it reads.
    while let Some(heard) = first.hear_soon().await {
        heard.expect("it is connected");
    }
    got.add(&first);
    first.close().await;

    let mut second = beside.connect().await;
    second.start().await;
    discord.set_event_rate(100.0);
    hear_messages(&mut second, 20).await;

    got.add(&second);
    assert_eq!(got.twice, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guilds_events_do_not_wait_for_each_others_acknowledgement() {
    let discord = discord(1, 1_000.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.connect().await;
    bot.start().await;

    // With one event per second for each of the ten guilds, this would take minutes.
    let hear = hear_messages(&mut bot, 1_000);
    tokio::time::timeout(std::time::Duration::from_secs(45), hear).await.expect("events flow");

    let open = || beside.node.registry().shards()[0].progress.open;
    discord.set_event_rate(0.0);
    while open() > 0 {
        let _ = bot.hear_soon().await;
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

    let mut bot = beside.connect().await;
    bot.start().await;
    // The bot may take seconds to reach this one, but it has it without apolo too.
    bot.until("an event", |heard| heard["t"] == "TYPING_START").await;
    let fresh = interaction(0);
    discord.dispatch("INTERACTION_CREATE", &fresh);

    let first = bot.until("an interaction", |heard| heard["t"] == "INTERACTION_CREATE").await;
    assert_eq!(first["d"], fresh);
}
