//! Tests that voice calls last as long as their process, wherever its connection and its shards go.

use apolo::GuildId;
use harness::{nodes::Nodes, process::Process, until};
use serde_json::json;

/// Joins a voice channel in each guild, and waits until Discord has said where to connect.
pub(super) async fn join(process: &Process, guilds: &[GuildId]) {
    for guild in guilds {
        let state = json!({ "guild_id": guild.to_string(), "channel_id": "5", "self_mute": false, "self_deaf": true });
        process.say(&json!({ "op": 4, "d": state }));
    }
    process.until("the servers", |got| got.count("VOICE_SERVER_UPDATE") == guilds.len()).await;
}

/// One guild of each shard.
pub(super) fn guilds(nodes: &Nodes) -> Vec<GuildId> {
    nodes.shards.shards().map(|shard| nodes.discord.guild_ids(shard, nodes.shards)[0]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_survive_a_drain_and_the_loss_of_the_entry_node_and_end_with_their_process() {
    let mut nodes = Nodes::start(3, &[]).await;
    let guilds = guilds(&nodes);
    let process = Process::start(nodes.gateway(1), [0, 1]).await;
    join(&process, &guilds).await;

    nodes.drain(2).await;
    nodes.are_whole().await;
    nodes.kill(1);
    // As discord.js does after a refused connection.
    let again = Process::start(nodes.gateway(0), [0, 1]).await;
    let message =
        super::happen(&nodes.discord, guilds[0], apolo::simulator::world::EventKind::MessageCreate);
    super::repeated(&[&again], &[message]).await;
    assert_eq!(nodes.calls(), guilds.len());

    // The process may be a new one after all.
    join(&again, &guilds[..2]).await;
    again.close().await;
    until("the bot leaves", async || nodes.calls() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_gets_a_voice_server_for_the_channel_that_the_old_one_holds() {
    let nodes = Nodes::start(1, &[]).await;
    let guilds = guilds(&nodes);
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    join(&old, &guilds).await;

    let new = Process::identify(nodes.gateway(0), [0, 1]).await;
    new.until("READY", |got| got.count("READY") == 1).await;
    join(&new, &guilds[..3]).await;

    until("the other calls end", async || nodes.calls() == 3).await;
    assert_eq!(new.count("VOICE_STATE_UPDATE"), 3, "it hears only of its own joins");
}
