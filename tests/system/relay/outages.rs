//! Tests what a process sees when its shard begins a new session at Discord.

use apolo::{
    GuildId, ShardId, shard_for_guild,
    simulator::{self, Fault, Injection, world::EventKind},
};
use harness::{
    bot,
    discord::{happen, quiet_discord},
    nodes::{Nodes, TOKEN},
    process::{INTENTS, Process},
    until,
};
use serde_json::json;

use super::repeated;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_session_at_discord_is_an_outage_with_the_joins_and_leaves_in_between() {
    let nodes = Nodes::start(1, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let left = nodes.guilds()[0];
    let shard = shard_for_guild(left, nodes.shards);
    let joined = GuildId(left.0 + (u64::from(nodes.shards.get()) << 42));

    nodes.discord.inject(Injection::from(Fault::Expire).on([shard.0])).expect("it has a session");
    nodes.discord.happen(left, EventKind::GuildDelete).expect("the bot is in it");
    nodes.discord.happen(joined, EventKind::GuildCreate).expect("the bot is not in it");

    let staying = nodes.discord.guild_ids(shard, nodes.shards).len() - 1;
    process.until("the guilds have returned", |got| got.count("outage") == staying).await;
    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(["join", "leave", "READY", "op 9"].map(|name| process.count(name)), [1, 1, 1, 0]);
}

/// discordgo has one event for an outage and for a leave, and identifies again on the same connection after op 9.
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_library_identifies_again_after_a_new_session_and_its_events_wait() {
    let nodes = Nodes::start(1, &[]).await;
    let discordgo = json!({ "properties": { "$browser": "DiscordGo v0.29.0" } });
    let process = Process::identify_with(nodes.gateway(0), &discordgo).await;
    process.ready().await;
    let left = nodes.guilds()[0];
    let shard = shard_for_guild(left, nodes.shards);

    nodes.discord.inject(Injection::from(Fault::Expire).on([shard.0])).expect("it has a session");
    nodes.discord.happen(left, EventKind::GuildDelete).expect("the bot is in it");
    process.until("op 9", |got| got.count("op 9") == 1).await;
    let write = |guild| happen(&nodes.discord, guild, EventKind::MessageCreate);
    let messages: Vec<_> = nodes.guilds().into_iter().map(write).collect();
    process.say(&bot::identify(TOKEN, INTENTS, &discordgo));

    assert_eq!(repeated(&[&process], &messages).await, 0);
    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(
        ["GUILD_DELETE", "join", "READY", "op 9"].map(|name| process.count(name)),
        [0, 0, 2, 1]
    );
    assert_eq!(nodes.identifies_spent(), 1, "only the shard's own");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guild_with_an_outage_at_ready_is_reported_among_the_guilds_of_a_starting_process() {
    let nodes = Nodes::start(1, &[]).await;
    Process::start(nodes.gateway(0), [0, 1]).await.close().await;
    let known = nodes.guilds()[0];
    let all = nodes.guilds().len() + 1;
    let unseen = GuildId(known.0 + (u64::from(nodes.shards.get()) << 42));
    let shard = shard_for_guild(known, nodes.shards);
    nodes.discord.inject(Injection::from(Fault::Expire).on([shard.0])).expect("it has a session");
    nodes.discord.happen(unseen, EventKind::GuildCreate).expect("the bot is not in it");
    for guild in [known, unseen] {
        nodes.discord.begin_outage(guild).expect("the bot is in it");
    }
    let deletes = async || nodes.metric(r#"apolo_events_total{type="GUILD_DELETE""#).await;
    until("the new session has reported both", async || deletes().await == 2.0).await;

    // Its events wait for ten seconds, unless it says that it is ready. A library does so only after all its guilds.
    let url = format!("{}&apolo_starting=1", bot::url(nodes.gateway(0)));
    let process = Process::identify_at(&url, &json!({})).await;

    let has_all =
        |got: &harness::process::Got| got.count("GUILD_CREATE") + got.count("GUILD_DELETE") >= all;
    process.until("each guild or its outage", has_all).await;
    assert!(!nodes.log(0).contains("is_late=true"), "{}", nodes.log(0));
    assert_eq!([known, unseen].map(|guild| process.got().guilds[&guild].clone()), [None, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_counts_from_zero_and_omits_unavailable_causes_no_repeat_and_no_join() {
    let discord =
        simulator::Options { ready_at_zero: true, omit_unavailable: true, ..quiet_discord() };
    let mut nodes = Nodes::start_with(discord, 1, &[]).await;
    let chats = async |nodes: &Nodes| {
        let process = Process::start(nodes.gateway(0), [0, 1]).await;
        let row = async || nodes.view(0).await.expect("it answers").shards.remove(0);
        let before = row().await.sequence;
        let message = happen(&nodes.discord, nodes.guilds()[0], EventKind::MessageCreate);
        process.until("the message", |got| got.messages.contains(&message)).await;
        let is_acknowledged = async || {
            let row = row().await;
            row.checkpoint > before && row.checkpoint == row.sequence
        };
        until("the message is acknowledged", is_acknowledged).await;
        assert_eq!(process.got().guilds.len(), nodes.guilds().len());
        assert_eq!(process.got().messages, [message], "nothing comes twice");
        process
    };

    chats(&nodes).await.close().await;
    nodes.stop(0).await;
    nodes.run(0);
    nodes.are_whole().await;
    let process = chats(&nodes).await;
    let truth = nodes.discord.truth();
    assert_eq!((nodes.identifies_spent(), truth.resumes_accepted), (0, nodes.shards.get().into()));
    assert!(truth.broken.is_empty(), "{:?}", truth.broken);

    nodes.discord.inject(Injection::from(Fault::Expire).on([0])).expect("it has a session");

    let guilds = nodes.discord.guild_ids(ShardId(0), nodes.shards).len();
    process.until("the guilds have returned", |got| got.count("outage") == guilds).await;
    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(process.count("join"), 0);
}
