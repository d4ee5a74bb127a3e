//! Tests bots beside two nodes while a shard moves from one node to the other.

use std::collections::BTreeSet;

use tokio::time::{sleep, timeout};

use super::{
    bot::{LOOK_EVERY, Script, WITHIN, until},
    pair::Pair,
};

/// Moves a shard. Its guilds must leave one bot's cache and appear in the other's. Neither bot may report that it
/// joined or left a guild, or start again.
async fn moves_a_shard(script: Script) {
    if script.can_run() {
        moves_a_shard_of(Pair::with_tiny_guilds().await, script).await;
    }
}

async fn moves_a_shard_of(pair: Pair, script: Script) {
    let mut bots = [script.start(&pair.url(0)), script.start(&pair.url(1))];
    for bot in &mut bots {
        bot.ready().await;
    }
    // A shard may start after the bots are ready, and its guilds come then.
    let all = async {
        loop {
            let first = pair.shards_of(&bots[0].cache().await);
            let second = pair.shards_of(&bots[1].cache().await);
            if first.len() + second.len() == 3 {
                return [first, second];
            }
            sleep(LOOK_EVERY).await;
        }
    };
    let mut shards = timeout(WITHIN, all).await.expect("the bots have every shard");
    let (from, to) = if shards[0].len() > shards[1].len() { (0, 1) } else { (1, 0) };

    let resumes = pair.discord.truth().resumes_accepted;
    let moved = shards[from].pop_first().expect("it has two");
    pair.move_shard(moved, to);
    shards[to].insert(moved);

    bots[from].knows(|| pair.guilds(&shards[from])).await;
    let resumed = async || pair.discord.truth().resumes_accepted > resumes;
    until("the shard goes on", resumed).await;
    bots[to].knows(|| pair.guilds(&shards[to])).await;
    for (bot, shards) in bots.iter_mut().zip(&shards) {
        let messages = pair.busy(shards);
        bot.noticed("message", &messages).await;
        bot.knows(|| pair.guilds(shards)).await;
        assert_eq!((bot.ids("join"), bot.ids("leave")), (BTreeSet::new(), BTreeSet::new()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_follows_a_shard_to_another_node() {
    moves_a_shard(Script("bot_discordjs.mjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_follows_a_shard_with_large_guilds() {
    let script = Script("bot_discordjs.mjs");
    if script.can_run() {
        moves_a_shard_of(Pair::start().await, script).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_py_bot_follows_a_shard_to_another_node() {
    moves_a_shard(Script("bot_discordpy.py")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oceanic_bot_follows_a_shard_to_another_node() {
    moves_a_shard(Script("bot_oceanic.mjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_eris_bot_follows_a_shard_to_another_node() {
    moves_a_shard(Script("bot_eris.mjs")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hikari_bot_follows_a_shard_to_another_node() {
    moves_a_shard(Script("bot_hikari.py")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disnake_bot_follows_a_shard_to_another_node() {
    moves_a_shard(Script("bot_disnake.py")).await;
}
