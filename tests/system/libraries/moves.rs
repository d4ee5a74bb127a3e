//! Tests bots beside two nodes while a shard moves from one node to the other.

use std::collections::BTreeSet;

use apolo::{ShardId, simulator::Options};
use harness::{DEADLINE, discord::small_bot, nodes::name, said, until};
use tokio::time::{sleep, timeout};

use super::{
    bot::{LOOK_EVERY, Script},
    stage::{Port, Stage},
};

/// With three shards, two nodes do not move one back after the test has moved one. The guilds are enough for several
/// READYs, and so small that a bot reads many of them at once.
fn many_tiny_guilds() -> Options {
    Options { guilds: 300, tiny_guilds: true, ..small_bot(3, 0.0) }
}

pub(super) fn move_shard(stage: &Stage, shard: ShardId, to: usize) {
    let moved = stage.nodes.apolo(0, &["move", &shard.0.to_string(), &name(to)]);
    assert!(moved.status.success(), "{}", said(&moved));
}

async fn a_bot_follows_a_shard_to_another_node(script: Script, port: Port) {
    let stage = Stage::pair(port, many_tiny_guilds()).await;
    match port {
        Port::Gateway => keeps_its_guilds(stage, script).await,
        Port::PerNode => guilds_move_between_bots(stage, script).await,
    }
}

/// Moves a shard to the other node and back. The bot must get each message once, and notice nothing else.
async fn keeps_its_guilds(stage: Stage, script: Script) {
    let mut bot = script.start(&stage.url(0));
    bot.ready().await;
    stage.nodes.are_whole().await;
    // The node with two shards gives one away, so that the cluster has nothing to balance.
    let owner = async |shard| stage.nodes.owner(ShardId(shard)).await;
    let shard = ShardId(if owner(0).await == owner(1).await { 0 } else { 2 });
    let from = owner(shard.0).await;

    for to in [1 - from, from] {
        let resumes = stage.nodes.discord.truth().resumes_accepted;
        let mut messages = stage.busy_on([shard]);
        move_shard(&stage, shard, to);
        let is_resumed = async || stage.nodes.discord.truth().resumes_accepted > resumes;
        until("the shard goes on", is_resumed).await;
        messages.extend(stage.busy_on([shard]));
        bot.noticed("message", &messages).await;
        stage.nodes.are_whole().await;
    }

    bot.knows(|| stage.guilds()).await;
    assert_eq!(bot.reports("message").len(), bot.ids("message").len(), "some came twice");
    assert_eq!((bot.ids("join"), bot.ids("leave")), (BTreeSet::new(), BTreeSet::new()));
    assert_eq!(stage.nodes.identifies_spent(), 0);
}

/// Moves a shard. Its guilds must leave one bot's cache and appear in the other's. Neither bot may report that it
/// joined or left a guild, or start again.
async fn guilds_move_between_bots(stage: Stage, script: Script) {
    let mut bots = [script.start(&stage.url(0)), script.start(&stage.url(1))];
    for bot in &mut bots {
        bot.ready().await;
    }
    // A shard may start after the bots are ready, and its guilds come then.
    let all = async {
        loop {
            let first = stage.shards_of(&bots[0].cache().await);
            let second = stage.shards_of(&bots[1].cache().await);
            if first.len() + second.len() == 3 {
                return [first, second];
            }
            sleep(LOOK_EVERY).await;
        }
    };
    let mut shards = timeout(DEADLINE, all).await.expect("the bots have every shard");
    let (from, to) = if shards[0].len() > shards[1].len() { (0, 1) } else { (1, 0) };

    let resumes = stage.nodes.discord.truth().resumes_accepted;
    let moved = shards[from].pop_first().expect("it has two");
    move_shard(&stage, moved, to);
    shards[to].insert(moved);

    bots[from].knows(|| stage.guilds_of(shards[from].clone())).await;
    let resumed = async || stage.nodes.discord.truth().resumes_accepted > resumes;
    until("the shard goes on", resumed).await;
    bots[to].knows(|| stage.guilds_of(shards[to].clone())).await;
    for (bot, shards) in bots.iter_mut().zip(&shards) {
        let messages = stage.busy_on(shards.clone());
        bot.noticed("message", &messages).await;
        bot.knows(|| stage.guilds_of(shards.clone())).await;
        assert_eq!((bot.ids("join"), bot.ids("leave")), (BTreeSet::new(), BTreeSet::new()));
    }
}

for_each_library!(a_bot_follows_a_shard_to_another_node);

#[tokio::test(flavor = "multi_thread")]
async fn a_discord_js_bot_follows_a_shard_with_large_guilds() {
    let script = Script("bot_discordjs.mjs");
    if script.can_run() {
        guilds_move_between_bots(Stage::pair(Port::PerNode, small_bot(3, 0.0)).await, script).await;
    }
}
