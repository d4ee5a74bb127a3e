//! Tests which presence Discord shows for the bot.

use apolo::config::{Config, Presence};
use harness::until;
use serde_json::{Value, json};

use super::{Beside, client::Client, scripted::Scripted};

async fn start() -> (Scripted, Beside) {
    let mut discord = Scripted::start().await;
    let mut config = Config::default();
    config.presence = Some(Presence::parse("idle").expect("a presence"));
    let beside = discord.node(config).await;
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    (discord, beside)
}

/// Starts a process that identifies as discord.js does if the bot has set no presence.
async fn process(beside: &Beside) -> Client {
    let mut bot = beside.connect().await;
    let empty = json!({ "activities": [], "afk": false, "since": null, "status": "online" });
    bot.identify(json!({ "properties": { "browser": "@discordjs/ws 1.2.3" }, "presence": empty }))
        .await;
    bot.ready().await;
    bot
}

async fn set(bot: &mut Client, status: Value) {
    bot.say(&json!({ "op": 3, "d": { "status": status } })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_presence_outlasts_a_new_session_and_ends_with_its_process() {
    let (mut discord, beside) = start().await;
    let mut first = process(&beside).await;
    let last = || discord.heard(3).pop().unwrap_or_default()["status"].take();
    set(&mut first, json!("dnd")).await;
    first.while_reading(until("the bot's presence", async || last() == "dnd")).await;
    let before = discord.heard(3).len();

    discord.end_session();
    discord.ready(&[7]).await;
    discord.introduce(7, &[]);
    let last = || discord.heard(3).pop().unwrap_or_default()["status"].take();
    let is_again = || discord.heard(3).len() > before && last() == "dnd";
    first.while_reading(until("it is shown again", async || is_again())).await;
    first.close().await;

    let mut second = process(&beside).await;
    second.while_reading(until("the node's presence", async || last() == "idle")).await;

    set(&mut second, Value::Null).await;
    second.while_reading(until("the default status", async || last() == "online")).await;
}
