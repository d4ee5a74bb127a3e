//! Tests small bots directly against the simulator, without a node.

use std::process::Stdio;

use apolo::{
    ShardTotal,
    simulator::{Options, Simulator},
};
use harness::DEADLINE;
use tokio::{process::Command, time::timeout};

use super::bot::{Script, place};

/// Runs a bot against the simulator until it ends, and returns its output.
async fn says(mut bot: Command) -> String {
    let options = Options {
        guilds: 20,
        recommended_shards: ShardTotal::new(1).expect("a valid total"),
        event_rate: 200.0,
        ..Options::default()
    };
    let discord = Simulator::start(options).await.expect("the simulator starts");
    bot.env("DISCORD_API", discord.api_url()).env("DISCORD_TOKEN", "any").stderr(Stdio::null());

    let ended = timeout(DEADLINE, bot.kill_on_drop(true).output()).await;

    let output = ended.expect("it ends").expect("it starts");
    let broken = discord.truth().broken;
    assert!(broken.is_empty(), "{broken:?}");
    String::from_utf8(output.stdout).expect("it writes text")
}

fn check(said: &str) {
    let mut steps: Vec<_> = said.lines().collect();
    steps.sort_unstable();
    assert_eq!(steps, ["answered a command", "heard itself", "looked around", "replied"], "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_bot_in_discord_js_works_against_the_simulator() {
    if !Script("hello.mjs").can_run() {
        return;
    }
    let mut bot = Command::new("node");
    bot.arg(place("hello.mjs"));

    check(&says(bot).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_bot_in_discord_py_works_against_the_simulator() {
    if !Script("hello.py").can_run() {
        return;
    }
    let mut bot = Command::new(place(".venv/bin/python"));
    bot.arg(place("hello.py"));

    check(&says(bot).await);
}
