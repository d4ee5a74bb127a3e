//! Tests that the sessions of nodes with a bot's command follow the bot's IDENTIFY.

use apolo::{
    ShardId, ShardTotal,
    simulator::{Fault, Injection, Options, When, world::EventKind},
};
use harness::{
    discord::{happen, small_bot},
    nodes::{Nodes, PATIENT, TOKEN},
    process::{INTENTS, Process},
    until,
};
use serde_json::json;

use super::{Chat, repeated};

const MEMBERS: u64 = 1 << 1;
const TYPING: u64 = 1 << 11;

/// `GUILD_PRESENCES`, which is not enabled in the developer portal.
const REFUSED: u64 = 1 << 8;

/// Nodes whose command does nothing, so that the test can be the bot.
async fn launch(count: usize, shards: u32) -> Nodes {
    let discord =
        Options { disallowed_intents: REFUSED, tiny_guilds: true, ..small_bot(shards, 0.0) };
    let settings = [PATIENT, "--bot-moves=always", "--", "/bin/sleep", "600"];
    let nodes = Nodes::launch(discord, count, &settings).await;
    let client = reqwest::Client::new();
    for nth in 0..count {
        let url = format!("http://{}/api/v10/gateway/bot", nodes.gateway(nth));
        let ask = || client.get(&url).header("authorization", format!("Bot {TOKEN}")).send();
        until("the gateway", async || ask().await.is_ok_and(|answer| answer.status().is_success()))
            .await;
    }
    nodes
}

async fn identify(nodes: &Nodes, nth: usize, more: u64) -> Process {
    Process::identify_with(nodes.gateway(nth), &json!({ "intents": INTENTS | more })).await
}

async fn has_switched(nodes: &Nodes) {
    let is_done = async || {
        nodes
            .view(0)
            .await
            .and_then(|view| view.resharding)
            .is_some_and(|resharding| resharding.set > 0)
    };
    until("the switch", is_done).await;
}

async fn a_deploy_adds_an_intent_unless_discord_refuses_it(count: usize) {
    let nodes = launch(count, 3).await;
    let old = identify(&nodes, 0, 1 << 17).await;
    old.ready().await;
    let chat = Chat::at(&nodes, 10);

    assert_eq!(identify(&nodes, count - 1, REFUSED).await.closed().await, 4014);
    let advice = "Discord refuses GUILD_PRESENCES";
    until(advice, async || nodes.log(count - 1).contains(advice)).await;
    // Until this process says that it is ready, the old one gets the events that it has asked for.
    let url = format!("{}&apolo_starting=1", harness::bot::url(nodes.gateway(count / 2)));
    let new = Process::identify_at(&url, &json!({ "intents": INTENTS | TYPING })).await;
    new.ready().await;
    has_switched(&nodes).await;

    happen(&nodes.discord, nodes.guilds()[0], EventKind::TypingStart);
    let later = happen(&nodes.discord, nodes.guilds()[0], EventKind::MessageCreate);
    repeated(&[&old, &new], &[later]).await;
    new.say(&json!({ "op": 100, "d": null }));
    new.until("the new intent's event", |got| got.count("TYPING_START") == 1).await;
    assert_eq!(repeated(&[&old, &new], &chat.stop().await).await, 0);
    assert_eq!((old.count("op 9"), old.count("outage"), new.count("outage")), (0, 0, 0));
    assert_eq!((nodes.identifies_spent(), nodes.discord.truth().identifies_refused), (3, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_follows_the_intents_of_each_deploy() {
    a_deploy_adds_an_intent_unless_discord_refuses_it(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_follows_the_intents_of_a_deploy_at_any_node() {
    a_deploy_adds_an_intent_unless_discord_refuses_it(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_that_restarts_with_more_intents_misses_no_message_and_gets_its_members() {
    let nodes = launch(1, 1).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    old.close().await;
    let chat = Chat::at(&nodes, 10);
    let guild = nodes.guilds()[0];
    chat.goes_on(5).await;

    let new = identify(&nodes, 0, MEMBERS).await;
    new.ready().await;
    new.say(&json!({ "op": 8, "d": { "guild_id": guild.to_string(), "query": "", "limit": 0 } }));

    let missing = async || nodes.view(0).await?.gateway?.missing_intents;
    assert_eq!(missing().await.as_deref(), Some("GUILD_MEMBERS"));
    new.until("the members", |got| got.count("GUILD_MEMBERS_CHUNK") == 1).await;
    assert_eq!(missing().await, None);
    new.until("the guilds anew", |got| got.count("GUILD_CREATE") == 20).await;
    happen(&nodes.discord, guild, EventKind::MemberAdd);
    new.until("the new intent's event", |got| got.count("GUILD_MEMBER_ADD") == 1).await;
    assert_eq!((repeated(&[&new], &chat.stop().await).await, new.count("join")), (0, 0));
    nodes.is_known_to(&new, [0, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_whose_first_intents_are_refused_starts_without_them_and_with_its_properties() {
    let nodes = launch(1, 1).await;
    assert_eq!(identify(&nodes, 0, REFUSED).await.closed().await, 4014);
    until("the advice", async || nodes.log(0).contains("apolo tries again by itself")).await;
    let told = nodes.log(0) + &harness::said(&nodes.apolo(0, &["status"]));
    assert!(!told.contains("apolo unhalt") && !told.contains("--new-sessions"), "{told}");

    let fields = json!({ "properties": { "$browser": "Discord iOS" }, "capabilities": 1 << 15 });
    Process::identify_with(nodes.gateway(0), &fields).await.ready().await;

    assert!(nodes.discord.is_on_mobile() && nodes.log(0).contains("the capabilities 0x8000"));
    assert_eq!((nodes.identifies_spent(), nodes.discord.truth().identifies_refused), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a whole resharding"]
async fn a_bot_that_adds_the_mobile_status_gets_new_sessions() {
    let nodes = launch(1, 1).await;
    Process::start(nodes.gateway(0), [0, 1]).await.close().await;
    assert!(!nodes.discord.is_on_mobile());
    let chat = Chat::at(&nodes, 10);

    let fields = json!({ "properties": { "browser": "Discord Android" } });
    let new = Process::identify_with(nodes.gateway(0), &fields).await;
    has_switched(&nodes).await;
    chat.goes_on(10).await;

    assert!(nodes.discord.is_on_mobile() && nodes.are_connected());
    assert_eq!((repeated(&[&new], &chat.stop().await).await, nodes.identifies_spent()), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_intent_that_the_bot_has_dropped_costs_only_the_refused_session() {
    let nodes = launch(1, 3).await;
    let old = identify(&nodes, 0, MEMBERS).await;
    old.ready().await;
    old.close().await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let guild = nodes.discord.guild_ids(ShardId(1), nodes.shards)[0];

    nodes.discord.withdraw_intents(MEMBERS);
    let fault = Fault::Close { code: Some(4009), when: When::Now };
    nodes.discord.inject(Injection::from(fault).on([0])).expect("it can strike");
    let mut messages = Vec::new();
    until("a new session", async || {
        messages.push(happen(&nodes.discord, guild, EventKind::MessageCreate));
        nodes.identifies_spent() > 0
    })
    .await;

    // The other sessions still have the intent, which no later process may notice.
    assert_eq!(repeated(&[&process], &messages).await, 0);
    process.close().await;
    let next = Process::start(nodes.gateway(0), [0, 1]).await;
    happen(&nodes.discord, guild, EventKind::MemberAdd);
    messages = vec![happen(&nodes.discord, guild, EventKind::MessageCreate)];
    assert_eq!((repeated(&[&next], &messages).await, next.count("GUILD_MEMBER_ADD")), (0, 0));
    assert_eq!((nodes.identifies_spent(), nodes.discord.truth().identifies_refused), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_without_their_intent_gets_no_events_about_emojis_and_sees_them_after_a_restart() {
    let nodes = launch(1, 1).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let guild = nodes.guilds()[0];
    let emojis = || nodes.discord.guild(guild).expect("the bot is in it")["emojis"].clone();
    happen(&nodes.discord, guild, EventKind::GuildEmojisUpdate);
    repeated(&[&old], &[happen(&nodes.discord, guild, EventKind::MessageCreate)]).await;
    old.close().await;
    // This change still waits when the next process begins.
    let before = emojis();
    while emojis() == before || emojis() == json!([]) {
        happen(&nodes.discord, guild, EventKind::GuildEmojisUpdate);
    }
    happen(&nodes.discord, guild, EventKind::MessageCreate);
    let is_taken =
        async || nodes.metric(r#"apolo_events_total{type="MESSAGE_CREATE""#).await >= 2.0;
    until("the node has the change", is_taken).await;

    let mut new = harness::bot::Connection::open(&harness::bot::url(nodes.gateway(0)))
        .await
        .expect("it is let in");
    let _ = new.say(&harness::bot::identify(TOKEN, INTENTS, &json!({}))).await;
    let shown = loop {
        let frame = new.frame().await.expect("a frame");
        let payload: serde_json::Value =
            serde_json::from_str(frame.as_text().unwrap_or("{}")).expect("JSON");
        if payload["t"] == "GUILD_CREATE" && payload["d"]["id"] == guild.to_string() {
            break payload["d"]["emojis"].clone();
        }
    };

    assert_eq!((shown, old.count("GUILD_EMOJIS_UPDATE")), (emojis(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_starts_with_the_shards_of_its_bot() {
    let mut nodes = launch(3, 1).await;

    Process::start(nodes.gateway(1), [2, 4]).await;

    nodes.shards = ShardTotal::new(4).expect("a valid total");
    nodes.are_whole().await;
    assert_eq!(nodes.identifies_spent(), 0);
}
