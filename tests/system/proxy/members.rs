//! Tests requests for guild members: Discord answers the first one, and the node answers the others.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use apolo::{
    GuildId, ShardId, ShardTotal,
    config::{Config, Intents},
    model::SessionNumber,
    simulator::{self, Fault, Simulator, When, world::EventKind},
};
use harness::until;
use serde_json::{Value, json};

use super::{Beside, client::Client};

/// Starts a simulated Discord where only the test causes events. Some of its guilds need several chunks.
async fn discord() -> Simulator {
    let options =
        simulator::Options { guilds: 200, event_rate: 0.0, ..simulator::Options::default() };
    Simulator::start(options).await.expect("the simulator starts")
}

async fn beside(discord: &Simulator) -> Beside {
    let mut config = Config::default();
    config.intents = Intents::parse("GUILDS,GUILD_MEMBERS").expect("they exist");
    Beside::start_with(discord, config).await
}

/// A process with the intents `GUILDS` and `GUILD_MEMBERS` that has its guilds.
async fn process(beside: &Beside) -> Client {
    let mut bot = beside.connect().await;
    bot.identify(json!({ "intents": 0b11 })).await;
    bot.ready().await;
    bot
}

/// The guild whose member count is closest to `members`.
fn guild_of(discord: &Simulator, members: u64) -> GuildId {
    let count = |guild: &GuildId| {
        discord.guild(*guild).expect("it is there")["member_count"].as_u64().expect("a count")
    };
    let guilds = discord.guild_ids(ShardId(0), ShardTotal::ONE).into_iter();
    guilds.min_by_key(|guild| count(guild).abs_diff(members)).expect("there are guilds")
}

/// Requests members, and returns the chunks that answer.
async fn ask(bot: &mut Client, guild: GuildId, wanted: Value) -> Vec<Value> {
    // A chunk that an earlier process has not handled is delivered again. The nonce tells it from the answer.
    static ASKED: AtomicU64 = AtomicU64::new(0);
    let nonce = ASKED.fetch_add(1, Relaxed).to_string();
    let mut data = json!({ "guild_id": guild.0.to_string(), "limit": 0, "nonce": nonce });
    let fields = data.as_object_mut().expect("it is one");
    fields.extend(wanted.as_object().expect("it is one").clone());
    bot.say(&json!({ "op": 8, "d": data })).await;
    let mut chunks: Vec<Value> = Vec::new();
    while chunks.last().is_none_or(|last| last["chunk_count"] != chunks.len()) {
        let is_it =
            |heard: &Value| heard["t"] == "GUILD_MEMBERS_CHUNK" && heard["d"]["nonce"] == *nonce;
        chunks.push(bot.until("a chunk", is_it).await["d"].take());
    }
    chunks
}

async fn ask_for_all(bot: &mut Client, guild: GuildId) -> Vec<Value> {
    ask(bot, guild, json!({ "query": "" })).await
}

/// Members by user id.
fn members(chunks: &[Value]) -> BTreeMap<String, Value> {
    let members = chunks.iter().flat_map(|chunk| chunk["members"].as_array().expect("a list"));
    let id = |member: &Value| member["user"]["id"].as_str().expect("an id").to_owned();
    members.map(|member| (id(member), member.clone())).collect()
}

/// The chunks without members and nonces, but with the number of their members.
fn frames(chunks: &[Value]) -> Vec<Value> {
    let frame = |chunk: &Value| {
        let mut chunk = chunk.clone();
        chunk["members"] = chunk["members"].as_array().expect("a list").len().into();
        chunk["nonce"].take();
        chunk
    };
    chunks.iter().map(frame).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_answers_as_discord_does_once_it_has_a_guilds_members() {
    let discord = discord().await;
    let beside = beside(&discord).await;
    let mut bot = process(&beside).await;
    let guild = guild_of(&discord, 2_500);

    let first = ask_for_all(&mut bot, guild).await;
    let second = ask_for_all(&mut bot, guild).await;

    assert!(first.len() > 1, "{} members need several chunks", members(&first).len());
    assert_eq!((frames(&second), members(&second)), (frames(&first), members(&first)));
    assert_eq!(discord.truth().member_requests, 1);

    // A request with presences always goes to Discord, so its answer serves as the reference.
    let ids: Vec<_> = members(&first).into_keys().step_by(100).chain(["7".to_owned()]).collect();
    let user = &members(&first)[&ids[0]]["user"];
    let name = user["username"].as_str().expect("a name");
    for wanted in [
        json!({ "user_ids": ids }),
        json!({ "user_ids": ids[0] }),
        json!({ "query": name, "limit": 1 }),
    ] {
        let mut with_presences = wanted.clone();
        with_presences["presences"] = true.into();
        let answer = ask(&mut bot, guild, wanted).await;
        let discords = ask(&mut bot, guild, with_presences).await;
        assert_eq!((frames(&answer), members(&answer)), (frames(&discords), members(&discords)));
    }
    assert_eq!(discord.truth().member_requests, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_stay_right_while_they_change_and_while_the_node_restarts() {
    let discord = discord().await;
    let mut beside = beside(&discord).await;
    let mut bot = process(&beside).await;
    let guild = guild_of(&discord, 60);
    ask_for_all(&mut bot, guild).await;

    for _ in 0..3 {
        for _ in 0..40 {
            discord.happen(guild, EventKind::MemberUpdate).expect("the guild allows it");
        }
        discord.happen(guild, EventKind::MemberRemove).expect("the guild allows it");
        let last = discord.happen(guild, EventKind::MemberUpdate).expect("the guild allows it");
        let last: Value = serde_json::from_str(&last.data).expect("it is JSON");
        let is_last = |heard: &Value| heard["t"] == "GUILD_MEMBER_UPDATE" && heard["d"] == last;
        bot.until("the last update", is_last).await;

        let known = members(&ask_for_all(&mut bot, guild).await);
        let ids: Vec<_> = known.keys().take(100).collect();
        let asked = json!({ "user_ids": ids, "presences": true });
        let discords = members(&ask(&mut bot, guild, asked).await);
        let count = discord.guild(guild).expect("it is there")["member_count"].clone();
        assert_eq!(known.len(), count.as_u64().expect("a count") as usize);
        assert!(discords.iter().all(|(id, member)| known[id] == *member));

        bot.close().await;
        beside = Box::pin(beside.restart()).await;
        bot = process(&beside).await;
    }

    assert_eq!(discord.truth().member_requests, 4, "one for all, and three to compare");
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_and_events_go_on_while_a_large_guild_is_sent() {
    let discord = discord().await;
    let beside = beside(&discord).await;
    let mut bot = process(&beside).await;
    // If all chunks fitted into the kernel's buffers, the node could send the last before the bot reads the first.
    bot.connection.limit_receive_buffer(128 << 10).expect("it is open");
    let guild = guild_of(&discord, 20_000);
    let chunks = ask_for_all(&mut bot, guild).await.len();
    assert!(chunks > 5, "{chunks} chunks");

    let all = json!({ "guild_id": guild.0.to_string(), "query": "", "limit": 0, "nonce": "n" });
    bot.say(&json!({ "op": 8, "d": all })).await;
    let is_chunk = |heard: &Value| heard["d"]["nonce"] == "n";
    bot.until("the first chunk", is_chunk).await;
    bot.say(&json!({ "op": 1, "d": null })).await;
    discord.happen(guild, EventKind::MemberUpdate).expect("the guild allows it");

    let mut came = 1;
    let mut beats = 0;
    let mut events = 0;
    while came < chunks {
        let heard = bot.hear().await.expect("it is connected");
        came += usize::from(is_chunk(&heard));
        beats += usize::from(heard["op"] == 11);
        events += usize::from(heard["t"] == "GUILD_MEMBER_UPDATE");
    }
    assert_eq!((beats, events), (1, 1), "before the last chunk");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_session_makes_the_members_unknown() {
    let discord = discord().await;
    let beside = beside(&discord).await;
    let mut bot = process(&beside).await;
    let guild = guild_of(&discord, 60);
    ask_for_all(&mut bot, guild).await;

    let dropped = Fault::InvalidSession { resumable: false, when: When::Now };
    discord.inject(dropped).expect("it can strike");
    let session = || beside.node.registry().shards()[0].progress.session;
    until("a new session begins", async || session() == SessionNumber(2)).await;
    bot.close().await;
    let mut bot = process(&beside).await;
    ask(&mut bot, guild, json!({ "user_ids": "7" })).await;

    assert_eq!(discord.truth().member_requests, 2);
}
