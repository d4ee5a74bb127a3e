//! Tests how a bot is told of its guilds: after READY, in a new session of Discord, and when it joins one.

use std::time::Duration;

use apolo::{ShardId, config::Config};
use harness::until;
use serde_json::json;
use tokio::time::timeout;

use super::{
    TOKEN,
    client::Client,
    scripted::{Scripted, guild},
};

/// Longer than the node waits for its shards.
const SLOW_START: Duration = Duration::from_secs(11);

/// Longer than the node takes to ask a bot to identify again.
const RENEWED_WITHIN: Duration = Duration::from_secs(3);

/// The dispatches up to the next TYPING_START, each as its name, its id and its field `unavailable`.
async fn story(discord: &Scripted, bot: &mut Client) -> Vec<String> {
    discord.dispatch("TYPING_START", &json!({}));
    let mut story = Vec::new();
    loop {
        let heard = bot.hear().await.expect("it is connected");
        let name = heard["t"].as_str().unwrap_or_else(|| panic!("{heard} after {story:?}"));
        if name == "TYPING_START" {
            return story;
        }
        let id = heard["d"]["id"].as_str().unwrap_or("-");
        story.push(format!("{name} {id} {}", heard["d"]["unavailable"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_follows_a_ready_until_it_has_been_read() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    let mut bot = beside.connect().await;

    bot.say(&json!({ "op": 2, "d": { "token": TOKEN, "intents": 1 } })).await;

    assert!(
        bot.frame().await.is_ok_and(|result| result.is_some_and(|frame| frame["t"] == "READY"))
    );
    assert_eq!(bot.frame().await, Ok(None), "a ping after READY");
    bot.event("GUILD_CREATE").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_gets_its_guilds_if_their_shard_restarts_behind_ready() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    let mut bot = beside.connect().await;
    bot.identify(json!({ "properties": { "browser": "Eris" } })).await;
    bot.event("READY").await;
    // Otherwise the restart would bring the guild from Discord once more.
    let checkpoint = || beside.node.state().shards()[&ShardId(0)].checkpoint().sequence.0;
    until("the guild is committed", async || checkpoint() == 2).await;

    assert!(beside.node.registry().respawn(ShardId(0)));
    until("the shard resumes", async || !discord.heard(6).is_empty()).await;

    bot.event("GUILD_CREATE").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_has_waited_long_for_discords_ready_keeps_its_session() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    let mut bot = beside.connect().await;
    bot.identify(json!({})).await;
    assert!(timeout(SLOW_START, bot.hear()).await.is_err(), "there is no READY yet");

    discord.ready(&[7]).await;
    discord.introduce(7, &[]);

    bot.ready().await;
    let invalid = timeout(RENEWED_WITHIN, bot.until("op 9", |heard| heard["op"] == 9)).await;
    assert_eq!((bot.got.guilds.len(), invalid.ok()), (1, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guild_that_ready_has_named_is_no_join_until_the_bot_has_left_it() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7]).await;
    discord.dispatch("GUILD_CREATE", &guild(7, &[]));
    let mut bot = beside.connect().await;

    bot.identify(json!({})).await;
    let ready = bot.event("READY").await;
    discord.dispatch("GUILD_DELETE", &json!({ "id": "7" }));
    discord.dispatch("GUILD_CREATE", &guild(7, &[]));

    assert_eq!(ready["guilds"][0]["id"], "7");
    let expected = ["GUILD_CREATE 7 false", "GUILD_DELETE 7 null", "GUILD_CREATE 7 null"];
    assert_eq!(story(&discord, &mut bot).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_of_an_unavailable_guild_is_passed_on() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    let mut bot = beside.bot().await;

    discord.dispatch("GUILD_CREATE", &json!({ "id": "8", "unavailable": true }));
    discord.introduce(8, &[]);

    assert_eq!(story(&discord, &mut bot).await, ["GUILD_CREATE 8 true", "GUILD_CREATE 8 false"]);
}

async fn story_of_a_new_session(library: &str) -> Vec<String> {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7, 8]).await;
    discord.introduce(7, &[70, 71]);
    discord.introduce(8, &[]);
    let mut bot = beside.connect().await;
    bot.identify(json!({ "properties": { "browser": library } })).await;
    bot.ready().await;

    // Between the sessions, the bot leaves a guild, and a channel is deleted.
    discord.end_session();
    discord.ready(&[7]).await;
    discord.introduce(7, &[70]);

    story(&discord, &mut bot).await
}

#[tokio::test(flavor = "multi_thread")]
async fn discord_py_learns_of_a_channel_that_was_deleted_during_an_outage() {
    let story = story_of_a_new_session("discord.py").await;

    assert_eq!(story[story.len() - 2..], ["GUILD_CREATE 7 false", "CHANNEL_DELETE 71 null"]);
}
