//! Tests a bot while a shard moves from one node to the other.

use std::collections::BTreeSet;

use apolo::{ShardId, simulator::Options};
use harness::{discord::small_bot, nodes::name, said, until};

use super::{bot::Script, stage::Stage};

/// With three shards, two nodes do not move one back after the test has moved one. The guilds are so small
/// that a bot reads many of them at once.
fn many_tiny_guilds() -> Options {
    Options { guilds: 300, tiny_guilds: true, ..small_bot(3, 0.0) }
}

fn move_shard(stage: &Stage, shard: ShardId, to: usize) {
    let moved = stage.nodes.apolo(0, &["move", &shard.0.to_string(), &name(to)]);
    assert!(moved.status.success(), "{}", said(&moved));
}

/// Moves a shard to the other node and back. The bot must get each message once, and notice nothing else.
async fn a_bot_follows_a_shard_to_another_node(script: Script) {
    let stage = Stage::pair(many_tiny_guilds()).await;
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

for_each_library!(a_bot_follows_a_shard_to_another_node);
