//! Tests that voice calls last as long as their process, wherever its connection and its shards go.

use apolo::{GuildId, simulator::world::EventKind};
use harness::{nodes::Nodes, process::Process, until};
use serde_json::json;

const CHANNEL: &str = "5";

fn set_channel(process: &Process, guild: GuildId, channel: Option<&str>) {
    let state = json!({ "guild_id": guild.to_string(), "channel_id": channel, "self_mute": false, "self_deaf": true });
    process.say(&json!({ "op": 4, "d": state }));
}

/// Waits for all that earlier commands in this guild have caused. Discord itself answers a request with presences.
async fn settle(process: &Process, guild: GuildId) {
    let ask = json!({ "guild_id": guild.to_string(), "user_ids": "7", "presences": true });
    process.say(&json!({ "op": 8, "d": ask }));
    process.until("the answer", |got| got.count("GUILD_MEMBERS_CHUNK") == 1).await;
}

/// Joins a voice channel in each guild, and waits until Discord has said where to connect.
pub(super) async fn join(process: &Process, guilds: &[GuildId]) {
    let servers = process.count("VOICE_SERVER_UPDATE") + guilds.len();
    for guild in guilds {
        set_channel(process, *guild, Some(CHANNEL));
    }
    process.until("the servers", |got| got.count("VOICE_SERVER_UPDATE") == servers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_begins_while_hundreds_of_requests_for_members_wait() {
    let discord = harness::discord::small_bot(1, 0.0);
    let nodes = Nodes::start_with(discord, 1, &[harness::nodes::PATIENT]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let guild = guilds(&nodes)[0];
    let ask = json!({ "guild_id": guild.to_string(), "user_ids": "7", "presences": true });
    (0..500).for_each(|_| process.say(&json!({ "op": 8, "d": ask })));
    process.until("the first answers", |got| got.count("GUILD_MEMBERS_CHUNK") >= 90).await;

    join(&process, &[guild]).await;

    assert!(process.count("GUILD_MEMBERS_CHUNK") <= 100, "within the same minute");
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
    // The lost node's shards may repeat the voice servers of the first joins. These messages come after them.
    let write = |guild: &GuildId| super::happen(&nodes.discord, *guild, EventKind::MessageCreate);
    super::repeated(&[&again], &guilds.iter().map(write).collect::<Vec<_>>()).await;
    assert_eq!(nodes.calls(), guilds.len());

    // The process may be a new one after all.
    join(&again, &guilds[..2]).await;
    again.close().await;
    until("the bot leaves", async || nodes.calls() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_joins_a_channel_is_told_where_to_connect_and_the_bot_leaves_when_it_ends() {
    let nodes = Nodes::start(1, &[]).await;

    for is_killed in [true, false] {
        let process = Process::start(nodes.gateway(0), [0, 1]).await;
        join(&process, &guilds(&nodes)[..1]).await;
        assert!(process.got().voice_channels.contains(&CHANNEL.into()));
        assert_eq!(nodes.calls(), 1);
        if !is_killed {
            process.close().await;
        }
    }

    until("the bot leaves", async || nodes.calls() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_joins_before_it_hears_of_a_killed_ones_join_gets_its_voice_server() {
    let nodes = Nodes::start(1, &[]).await;
    let mut old = Process::start(nodes.gateway(0), [0, 1]).await;
    let guild = guilds(&nodes)[0];
    old.reads(false);
    set_channel(&old, guild, Some(CHANNEL));
    let has_come = async || nodes.metric(r#"apolo_events_total{type="VOICE_SERVER"#).await > 0.0;
    until("the answer waits as an event", has_come).await;
    old.kill().await;

    let new = Process::identify(nodes.gateway(0), [0, 1]).await;
    join(&new, &[guild]).await;

    assert_eq!(new.got().voice_channels, [CHANNEL]);
    assert_eq!(nodes.calls(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_is_resumed_keeps_its_voice_channels() {
    let nodes = Nodes::start(1, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let guild = guilds(&nodes)[0];
    join(&process, &[guild]).await;

    let process = process.resume(nodes.gateway(0)).await;

    settle(&process, guild).await;
    let order = process.got().order.clone();
    assert_eq!(order[order.len() - 2..], ["RESUMED", "GUILD_MEMBERS_CHUNK"]);
    assert_eq!(process.got().voice_channels, [CHANNEL]);
    assert_eq!(nodes.calls(), 1);
    process.close().await;
    until("the bot leaves", async || nodes.calls() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_takes_over_the_calls_of_one_that_still_runs() {
    let nodes = Nodes::start(1, &[]).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let guilds = guilds(&nodes);
    join(&old, &guilds).await;

    let new = Process::identify(nodes.gateway(0), [0, 1]).await;
    new.until("READY", |got| got.count("READY") == 1).await;
    join(&new, &guilds[..3]).await;

    until("the calls are taken over", async || nodes.calls() == 3).await;
    // Libraries end their call when they are told that the bot has left the channel.
    assert_eq!(new.got().voice_channels, [CHANNEL; 3], "only its own joins");

    set_channel(&old, guilds[0], None);
    old.close().await;
    settle(&new, guilds[0]).await;
    assert_eq!(nodes.calls(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_takes_over_again_identifies_if_it_had_a_call() {
    let nodes = Nodes::start(1, &[]).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let guild = guilds(&nodes)[0];
    join(&old, &[guild]).await;

    Process::start(nodes.gateway(0), [0, 1]).await.close().await;

    old.until("it is told to identify", |got| got.count("op 9") == 1).await;
}
