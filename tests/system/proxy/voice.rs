//! Tests that voice calls end with their node. `relay::voice` has the tests for both ports.

use apolo::{ShardId, ShardTotal};
use harness::until;
use serde_json::{Value, json};

use super::{Beside, discord};

#[tokio::test(flavor = "multi_thread")]
async fn a_process_does_not_see_the_bot_in_a_voice_channel_that_it_has_not_joined() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord).await;
    let mut bot = beside.bot().await;
    let guild = bot.got.named.first().expect("it has some").to_string();
    let state =
        json!({ "guild_id": guild, "channel_id": "5", "self_mute": false, "self_deaf": true });
    bot.say(&json!({ "op": 4, "d": state })).await;
    assert_eq!(bot.event("VOICE_STATE_UPDATE").await["channel_id"], "5");
    bot.event("VOICE_SERVER_UPDATE").await;
    // After a restart, the node does not know which process has joined the channel.
    let (beside, _) = tokio::join!(beside.restart(), bot.closed());

    let mut bot = beside.connect().await;
    bot.identify(json!({})).await;
    let is_it = |heard: &Value| heard["t"] == "GUILD_CREATE" && heard["d"]["id"] == *guild;
    let seen = bot.until("the guild", is_it).await;

    let states = seen["d"]["voice_states"].as_array().expect("a list");
    assert!(states.iter().all(|state| state["channel_id"] != "5"), "{states:?}");
    let has_left = async || discord.voice_channels(ShardId(0), ShardTotal::ONE).is_empty();
    until("the bot leaves", has_left).await;
}
