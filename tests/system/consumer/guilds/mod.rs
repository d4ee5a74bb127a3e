//! Tests that a consumer has all of the bot's guilds after the bot and its node were killed.

mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use apolo::{GuildId, ShardId, ShardTotal, simulator::Simulator};
use harness::{DEADLINE, apolo, free_address, until};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    Beside, Consumer, ack, discord, discord_for_kills, is_event, survive::start_node,
    within_the_buffer,
};
use crate::relay::damage::cut_in_half;

const SHARDS: u32 = 2;

/// How many events a consumer handles before it is killed.
const EVENTS: usize = 300;

/// The guilds that a consumer was sent, as the events in their order leave them.
#[derive(Default)]
struct Told {
    guilds: BTreeMap<GuildId, Value>,
    /// Guilds of which an event came before the guild itself.
    unknown: BTreeSet<GuildId>,
    /// The guilds that were named in the shards' lists.
    listed: Vec<GuildId>,
    events: usize,
}

fn guild_id(value: &Value) -> Option<GuildId> {
    value.as_str()?.parse().ok().map(GuildId)
}

impl Told {
    async fn hear(&mut self, consumer: &mut Consumer, frame: &Value) {
        if frame["type"] == "guild" {
            let guild = guild_id(&frame["data"]["id"]).expect("an id");
            assert!(self.guilds.insert(guild, frame["data"].clone()).is_none(), "{guild} twice");
        }
        if frame["type"] == "guilds" {
            let ids = frame["ids"].as_array().expect("a list");
            self.listed.extend(ids.iter().filter_map(guild_id));
        }
        if !is_event(frame) {
            return;
        }
        self.events += 1;
        let whole = frame["name"] == "GUILD_CREATE";
        let guild = guild_id(&frame["data"][if whole { "id" } else { "guild_id" }]);
        match guild {
            Some(guild) if whole => drop(self.guilds.insert(guild, frame["data"].clone())),
            Some(guild) if frame["name"] != "GUILD_DELETE" && !self.guilds.contains_key(&guild) => {
                self.unknown.insert(guild);
            }
            _ => {}
        }
        consumer.say(&ack(frame)).await;
    }
}

async fn subscribed(address: std::net::SocketAddr) -> Consumer {
    let mut consumer = super::survive::connect(address).await;
    consumer.say(&json!({ "type": "subscribe", "guilds": true })).await;
    consumer
}

/// A guild as `apolo guild` prints it.
fn shown(data: &Path, guild: GuildId) -> Value {
    let mut command = apolo();
    command.args(["guild", &guild.to_string(), "--json"]).arg("--data-dir").arg(data);
    let output = command.output().expect("the binary was built for this test");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Whether the node at this HTTP address has committed every event that it has received.
async fn has_handled_all(address: std::net::SocketAddr) -> bool {
    let answer = reqwest::get(format!("http://{address}/api/v1/status")).await.expect("it answers");
    let status: Value = serde_json::from_str(&answer.text().await.expect("a body")).expect("JSON");
    let shards = status["shards"].as_array().expect("it lists them");
    shards.iter().all(|shard| shard["sequence"] == shard["checkpoint"])
}

/// Every guild as the simulator has it.
fn truth(discord: &Simulator) -> BTreeMap<GuildId, Value> {
    let total = ShardTotal::new(SHARDS).expect("a valid total");
    let ids = (0..SHARDS).flat_map(|shard| discord.guild_ids(ShardId(shard), total));
    ids.filter_map(|id| Some((id, discord.guild(id)?))).collect()
}

/// Removes what a node's copy leaves out, and sorts the guild's lists by id, so that two guilds can be compared.
pub(crate) fn comparable(mut guild: Value) -> Value {
    fn tidy(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.remove("last_message_id");
                fields.values_mut().for_each(tidy);
            }
            Value::Array(items) => {
                items.iter_mut().for_each(tidy);
                items.sort_by_key(|item| {
                    let key = item.get("id").or_else(|| item.get("user_id"));
                    key.unwrap_or(item).to_string()
                });
            }
            _ => {}
        }
    }
    if let Value::Object(fields) = &mut guild {
        for left_out in ["members", "presences", "unavailable"] {
            fields.remove(left_out);
        }
    }
    tidy(&mut guild);
    guild
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_of_the_bot_gets_every_guild_as_it_is_now_after_node_and_bot_were_killed() {
    let discord = discord_for_kills(SHARDS, 400.0).await;
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let places = [free_address(), free_address()];
    let kills = async {
        for _ in 0..3 {
            let _killed_at_the_end = start_node(&discord, &data, places);
            let mut consumer = subscribed(places[0]).await;
            let mut told = Told::default();
            while told.events < EVENTS {
                let frame = consumer.hear().await.expect("it goes on");
                told.hear(&mut consumer, &frame).await;
            }
            assert!(told.unknown.is_empty(), "events before their guilds: {:?}", told.unknown);
        }
    };
    within_the_buffer(&discord, Box::pin(kills)).await;

    let _node = start_node(&discord, &data, places);
    let mut first = subscribed(places[0]).await;
    let mut told = Told::default();
    let truth = truth(&discord);
    // Events whose checkpoint the killed node had not committed come again once the shards have resumed.
    let mut outdated = truth.clone();
    let catches_up = async {
        loop {
            while let Some(frame) = first.hear_soon().await {
                told.hear(&mut first, &frame).await;
            }
            // Each comparison starts a process, and the consumer acknowledges nothing meanwhile.
            if !has_handled_all(places[1]).await {
                continue;
            }
            while let Some(guild) = outdated.first_entry()
                && comparable(shown(&data, *guild.key())) == comparable(guild.get().clone())
            {
                guild.remove();
            }
            // A guild is sent as it was before its first unhandled event.
            if outdated.is_empty() && has_handled_all(places[1]).await {
                break;
            }
        }
    };
    let has_caught_up = timeout(DEADLINE, catches_up).await.is_ok();
    if let Some((id, guild)) = outdated.pop_first() {
        let resumes = discord.truth().resumes;
        assert_eq!(comparable(shown(&data, id)), comparable(guild), "after {resumes:?}");
    }
    assert!(has_caught_up, "not all events are handled: {:?}", discord.truth().sessions);
    drop(first);
    let mut last = subscribed(places[0]).await;
    let mut told = Told::default();
    while told.guilds.len() < truth.len() {
        let frame = last.hear().await.expect("it goes on");
        told.hear(&mut last, &frame).await;
    }

    assert!(truth.len() > 5, "{} guilds", truth.len());
    let (id, guild) = truth.first_key_value().expect("a guild");
    assert_eq!(comparable(shown(&data, *id)), comparable(guild.clone()));
    let listed: BTreeSet<_> = told.listed.iter().copied().collect();
    assert_eq!(listed, truth.keys().copied().collect());
    for (id, guild) in truth {
        let got = told.guilds.remove(&id).unwrap_or_else(|| panic!("{id} did not come"));
        assert_eq!(comparable(got), comparable(guild), "guild {id}");
    }
    let truth = discord.truth();
    assert_eq!(truth.identifies_accepted, u64::from(SHARDS), "{:?}", truth.resumes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_got_a_damaged_copy_gets_all_guilds_and_their_list_after_the_repair() {
    let discord = discord(1, 0.0).await;
    let beside = Beside::start(&discord, &[]).await;
    let all = discord.guild_ids(ShardId(0), ShardTotal::ONE).len();
    let shard = || beside.node.registry().shards().pop();
    let written =
        || shard().and_then(|shard| shard.progress.written).map(|sequence| sequence.0 as usize);
    until("the guilds are written", async || written() > Some(all)).await;
    cut_in_half(&beside.directory.path().join("data/guilds/0"));
    until("the damage is noticed", async || shard().is_some_and(|shard| shard.lacks_guilds)).await;

    let mut consumer = Consumer::connect(beside.address).await;
    consumer.say(&json!({ "type": "subscribe", "guilds": true })).await;

    let mut listed = 0;
    let mut came = 0;
    while (listed, came) != (all, all) {
        let frame = consumer.hear().await.expect("it goes on");
        if frame["type"] == "guilds" {
            (listed, came) = (frame["ids"].as_array().expect("a list").len(), 0);
        }
        came += usize::from(frame["type"] == "guild");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_does_not_ask_for_guilds_is_sent_none() {
    let discord = discord(1, 200.0).await;
    let beside = Beside::start(&discord, &["bot"]).await;
    let mut consumer = Consumer::connect(beside.address).await;
    consumer.say(&json!({ "type": "subscribe" })).await;

    for _ in 0..EVENTS {
        let frame = consumer.hear().await.expect("it goes on");
        assert_ne!(frame["type"], "guild");
        if is_event(&frame) {
            consumer.say(&ack(&frame)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_takes_over_a_shard_within_a_group_gets_its_guilds() {
    let discord = discord(SHARDS, 100.0).await;
    let beside = Beside::start(&discord, &["bot"]).await;
    beside.whole(SHARDS).await;
    let guilds = truth(&discord).len();
    let mut both = [Told::default(), Told::default()];
    let mut first = subscribed(beside.address).await;
    while both[0].guilds.len() < guilds {
        let frame = first.hear().await.expect("it goes on");
        both[0].hear(&mut first, &frame).await;
    }

    let mut second = subscribed(beside.address).await;
    drop(first);
    while both[1].guilds.len() < guilds {
        let frame = second.hear().await.expect("it goes on");
        both[1].hear(&mut second, &frame).await;
    }

    assert!(both[1].unknown.is_empty(), "{:?}", both[1].unknown);
}
