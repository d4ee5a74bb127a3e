//! Tests how a bot's sessions with the node begin and end.

use std::time::Duration;

use harness::{bot::Closed, until};
use serde_json::json;
use tokio::time::Instant;

use super::{Beside, discord};

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_has_its_guilds_after_its_node_has_restarted() {
    let discord = discord(2, 50.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.bot().await;

    let (beside, end) = tokio::join!(beside.restart(), bot.closed());
    let bot = beside.bot().await;

    assert_eq!((end, bot.got.guilds.len()), (Closed(4000), 20));
    assert_eq!(discord.truth().identifies_accepted, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_is_not_answered_before_its_sender_has_noted_the_time() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.connect().await;

    let sent = Instant::now();
    bot.say(&json!({ "op": 1, "d": null })).await;
    assert_eq!(bot.hear().await.expect("it is connected")["op"], 11);

    assert!(sent.elapsed() >= Duration::from_millis(20), "{:?}", sent.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_session_is_refused_and_the_bot_may_identify_on_the_same_connection() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.connect().await;

    for session in [json!("x"), json!(null)] {
        let resume = json!({ "token": super::TOKEN, "session_id": session, "seq": null });
        bot.say(&json!({ "op": 6, "d": resume })).await;

        let refused = bot.hear().await.expect("it is connected");
        assert_eq!((&refused["op"], &refused["d"]), (&json!(9), &json!(false)), "{session}");
    }
    bot.start().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_reach_discord_over_their_guilds_shard() {
    let discord = discord(2, 0.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.bot().await;
    let ready = || beside.node.system_health().map_or(0, |health| health.ready_shards) == 2;
    until("every shard connected", async || ready()).await;

    for guild in bot.got.named.clone().iter().map(ToString::to_string) {
        let ask = json!({ "guild_id": guild, "query": "", "limit": 0, "nonce": guild });
        bot.say(&json!({ "op": 8, "d": ask })).await;
        bot.until("its members", |heard| heard["d"]["nonce"] == *guild).await;
    }
}
