//! Tests how a bot is told of its guilds: after READY, in a new session of Discord, and when it joins one.

use apolo::{ShardId, config::Config};
use serde_json::{Value, json};

use super::{
    client::Process,
    scripted::{Scripted, guild},
    until,
};

/// The dispatches up to the next TYPING_START, each as its name, its id and its field `unavailable`.
async fn story(discord: &Scripted, bot: &mut Process) -> Vec<String> {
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
    let is_ready = |heard: &Value| heard["t"] == "READY";

    bot.identify_with("@discordjs/ws 1.2.3", Value::Null).await;
    bot.until("READY", is_ready).await;
    assert!(bot.is_pinged_next().await, "after the first READY");
    bot.until("its guild", |heard| heard["t"] == "GUILD_CREATE").await;

    // discord.js gets a guild that it does not have with a second READY.
    discord.introduce(8, &[]);
    bot.until("a second READY", is_ready).await;
    assert!(bot.is_pinged_next().await, "after the second READY");
    assert_eq!(story(&discord, &mut bot).await, ["GUILD_CREATE 8 false"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_gets_its_guilds_if_their_shard_restarts_behind_ready() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    let mut bot = beside.connect().await;
    bot.identify_with("Eris", Value::Null).await;
    bot.until("READY", |heard| heard["t"] == "READY").await;
    // Otherwise the restart would bring the guild from Discord once more.
    let checkpoint = || beside.node.state().shards()[&ShardId(0)].checkpoint().sequence.0;
    until("the guild is committed", || checkpoint() == 2).await;

    assert!(beside.node.registry().respawn(ShardId(0)));
    until("the shard resumes", || !discord.heard(6).is_empty()).await;

    bot.until("its guild", |heard| heard["t"] == "GUILD_CREATE").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guild_that_is_late_is_unavailable_until_it_comes() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7, 8]).await;
    discord.introduce(7, &[]);
    let mut bot = beside.connect().await;

    bot.identify().await;
    let ready = bot.until("READY", |heard| heard["t"] == "READY").await;
    discord.dispatch("GUILD_CREATE", &guild(8, &[]));

    assert_eq!(ready["d"]["guilds"].as_array().expect("a list").len(), 2);
    let expected = ["GUILD_CREATE 7 false", "GUILD_DELETE 8 true", "GUILD_CREATE 8 false"];
    assert_eq!(story(&discord, &mut bot).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guild_that_ready_has_named_is_no_join_until_the_bot_has_left_it() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7]).await;
    discord.dispatch("GUILD_CREATE", &guild(7, &[]));
    let mut bot = beside.connect().await;

    bot.identify().await;
    let ready = bot.until("READY", |heard| heard["t"] == "READY").await;
    discord.dispatch("GUILD_DELETE", &json!({ "id": "7" }));
    discord.dispatch("GUILD_CREATE", &guild(7, &[]));

    assert_eq!(ready["d"]["guilds"][0]["id"], "7");
    let expected = ["GUILD_CREATE 7 false", "GUILD_DELETE 7 null", "GUILD_CREATE 7 null"];
    assert_eq!(story(&discord, &mut bot).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_of_an_unavailable_guild_is_passed_on() {
    let mut discord = Scripted::start().await;
    let beside = discord.node(Config::default()).await;
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    let mut bot = beside.connect().await;
    bot.start().await;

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
    bot.identify_with(library, Value::Null).await;
    bot.ready().await;

    // Between the sessions, the bot leaves a guild, and a channel is deleted.
    discord.end_session();
    discord.ready(&[7]).await;
    discord.introduce(7, &[70]);

    story(&discord, &mut bot).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_session_of_discord_is_an_outage_for_every_library() {
    let (python, unknown) =
        tokio::join!(story_of_a_new_session("discord.py"), story_of_a_new_session("JDA"));

    assert_eq!(unknown, ["GUILD_DELETE 8 null", "GUILD_DELETE 7 true", "GUILD_CREATE 7 false"]);
    assert_eq!(python, [unknown, vec!["CHANNEL_DELETE 71 null".to_owned()]].concat());
}
