//! Tests that each process gets the events, and the content, that it gets when it is connected to Discord.

use apolo::{GuildId, simulator::Options};
use futures_util::future::join_all;
use harness::{
    discord::small_bot,
    nodes::Nodes,
    process::{INTENTS, Process},
};
use serde_json::{Value, json};

/// One shard with two bot shards, and a guild of the second.
async fn start() -> (Nodes, Vec<Process>, GuildId) {
    let discord = Options { tiny_guilds: true, ..small_bot(1, 0.0) };
    let nodes = Nodes::start_with(discord, 1, &["--intents=ALL"]).await;
    let processes =
        join_all([0, 1].map(|index| Process::start(nodes.gateway(0), [index, 2]))).await;
    let guild = *processes[1].got().named.first().expect("it has guilds");
    (nodes, processes, guild)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_reaches_the_process_that_asked_and_an_entitlement_the_first() {
    let (nodes, processes, guild) = start().await;
    let request =
        json!({ "op": 8, "d": { "guild_id": guild.to_string(), "query": "", "limit": 0 } });
    // Another session uses up the limit, so that the node has no members to answer with.
    let fields = json!({ "shard": [1, 2], "intents": INTENTS | 1 << 1 });
    let direct = Process::identify_with(nodes.discord.addr(), &fields).await;
    direct.ready().await;
    direct.say(&request);
    direct.until("the members", |got| got.count("GUILD_MEMBERS_CHUNK") == 1).await;

    nodes.discord.entitle(guild).expect("the bot is in it");

    processes[0].until("the entitlement", |got| got.count("ENTITLEMENT_CREATE") == 1).await;
    for asking in [&direct, &processes[1]] {
        asking.say(&request);
        asking.until("the rate limit", |got| got.count("RATE_LIMITED") == 1).await;
        assert_eq!(asking.count("ENTITLEMENT_CREATE"), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_without_the_intent_sees_no_content_of_a_forwarded_message() {
    let (nodes, processes, guild) = start().await;
    let direct = Process::start(nodes.discord.addr(), [1, 2]).await;

    nodes.discord.forward_message(guild).unwrap();

    for process in [&direct, &processes[1]] {
        process.until("the message", |got| got.last["message_snapshots"] != Value::Null).await;
    }
    assert_eq!(direct.got().last["message_snapshots"][0]["message"]["content"], "");
    assert_eq!(processes[1].got().last, direct.got().last);
}
