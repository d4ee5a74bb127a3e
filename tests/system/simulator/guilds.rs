//! Tests that guilds change with their events, and look the same in a new session, over REST and in the control API.

use std::collections::BTreeSet;

use apolo::{
    GuildId, ShardId, ShardTotal,
    simulator::{
        Simulator,
        world::{EventKind, HappenError},
    },
};
use reqwest::{Client as Http, Method, Response};
use serde_json::{Value, json};

use super::client::{Client, identify, start};

pub(super) async fn ask(
    simulator: &Simulator,
    method: Method,
    path: &str,
    body: Value,
) -> Response {
    let url = format!("http://{}{path}", simulator.addr());
    let request = Http::new().request(method, url).header("authorization", "Bot t");
    request.json(&body).send().await.unwrap()
}

async fn get(simulator: &Simulator, path: &str) -> Value {
    ask(simulator, Method::GET, path, Value::Null).await.json().await.unwrap()
}

/// The data of the next dispatch with this name.
pub(super) async fn next(client: &mut Client, name: &str) -> Value {
    loop {
        let mut payload = client.json().await;
        if payload["t"] == name {
            return payload["d"].take();
        }
    }
}

/// The data of the guild's GUILD_CREATE after READY.
async fn arrival(client: &mut Client, guild: GuildId) -> Value {
    loop {
        let data = next(client, "GUILD_CREATE").await;
        if data["id"] == guild.to_string() {
            return data;
        }
    }
}

pub(super) fn first_guild(simulator: &Simulator) -> GuildId {
    simulator.guild_ids(ShardId(0), ShardTotal::ONE)[0]
}

#[tokio::test]
async fn a_new_session_rest_and_the_control_api_say_what_the_events_have_said() {
    let simulator = start(|_| {}).await;
    let (mut client, _) = Client::ready(&simulator, 0, 1).await;
    let guild = first_guild(&simulator);
    let before = arrival(&mut client, guild).await;

    let happen = |kind| simulator.happen(guild, kind).unwrap();
    for kind in [EventKind::GuildUpdate, EventKind::ChannelCreate, EventKind::RoleCreate] {
        happen(kind);
    }
    let update = next(&mut client, "GUILD_UPDATE").await;
    let channel = next(&mut client, "CHANNEL_CREATE").await;
    let role = next(&mut client, "GUILD_ROLE_CREATE").await["role"].take();

    // A change of the number of buckets resets them, so that the shard can identify again at once.
    let buckets = json!({ "max_concurrency": 16 });
    ask(&simulator, Method::PATCH, "/simulator/settings", buckets).await;
    let (mut second, _) = Client::ready(&simulator, 0, 1).await;
    let now = arrival(&mut second, guild).await;
    let rest = get(&simulator, &format!("/api/v10/guilds/{guild}")).await;
    let channels = get(&simulator, &format!("/api/v10/guilds/{guild}/channels")).await;
    let roles = get(&simulator, &format!("/api/v10/guilds/{guild}/roles")).await;
    let id = channel["id"].as_str().unwrap();
    let one = get(&simulator, &format!("/api/v10/channels/{id}")).await;

    assert_ne!(now["icon"], before["icon"]);
    assert_eq!((&now["name"], &now["icon"]), (&update["name"], &update["icon"]));
    assert_eq!((&rest["name"], &rest["icon"]), (&update["name"], &update["icon"]));
    assert_eq!(channels.as_array().unwrap().last(), Some(&channel));
    assert_eq!(one, channel);
    assert_eq!(roles.as_array().unwrap().last(), Some(&role));
    assert_eq!(now["roles"], roles);
    assert_eq!(now["channels"].as_array().unwrap().len(), channels.as_array().unwrap().len());
    assert_eq!(simulator.guild(guild), Some(now.clone()));
    assert_eq!(get(&simulator, &format!("/simulator/guilds/{guild}")).await, now);
}

#[tokio::test]
async fn a_join_an_outage_and_a_leave_can_be_told_apart() {
    let simulator = start(|_| {}).await;
    let (mut client, _) = Client::ready(&simulator, 0, 1).await;
    let guild = first_guild(&simulator);
    let after_ready = arrival(&mut client, guild).await;

    simulator.begin_outage(guild).unwrap();
    let outage = next(&mut client, "GUILD_DELETE").await;
    let during = simulator.guild(guild).unwrap();
    simulator.happen(guild, EventKind::GuildCreate).unwrap();
    let back = next(&mut client, "GUILD_CREATE").await;
    simulator.happen(guild, EventKind::GuildDelete).unwrap();
    let leave = next(&mut client, "GUILD_DELETE").await;
    let gone = simulator.guild(guild);
    simulator.happen(guild, EventKind::GuildCreate).unwrap();
    let join = next(&mut client, "GUILD_CREATE").await;

    let id = guild.to_string();
    assert_eq!(after_ready["unavailable"], false);
    assert_eq!(outage, json!({ "id": id, "unavailable": true }));
    assert_eq!((&during["unavailable"], &during["name"]), (&json!(true), &after_ready["name"]));
    assert_eq!(back, after_ready);
    assert_eq!(leave, json!({ "id": id }));
    assert_eq!(gone, None);
    assert_eq!((&join["id"], join.get("unavailable")), (&json!(id), None));
    let shard = simulator.truth().shards[0];
    assert_eq!((shard.joins, shard.leaves, shard.guilds), (1, 1, 20));
}

#[tokio::test]
async fn guilds_are_listed_and_events_are_ordered_over_http() {
    let simulator = start(|_| {}).await;
    let (mut client, ready) = Client::ready(&simulator, 1, 2).await;
    let named: BTreeSet<&str> = ready["guilds"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|guild| guild["id"].as_str())
        .collect();
    let ours = get(&simulator, "/simulator/guilds?shard=1&total=2").await;
    let others = get(&simulator, "/simulator/guilds?shard=0").await;
    let listed: BTreeSet<&str> =
        ours.as_array().unwrap().iter().filter_map(Value::as_str).collect();
    assert_eq!((listed, others), (named, json!([])));
    let events = format!("/simulator/guilds/{}/events", ours[0].as_str().unwrap());
    let post = |body| ask(&simulator, Method::POST, &events, body);

    let done = post(json!({ "event": "GUILD_MEMBER_UPDATE", "own": true })).await;

    assert_eq!(done.status(), 200);
    let told = next(&mut client, "GUILD_MEMBER_UPDATE").await;
    assert_eq!(
        done.json::<Value>().await.unwrap(),
        json!({ "t": "GUILD_MEMBER_UPDATE", "d": told })
    );
    for (status, body) in [
        (400, json!({ "event": "GUILD_RENAMED" })),
        (400, json!({ "event": "GUILD_UPDATE", "unavailable": true })),
        (400, json!({ "evnt": "GUILD_UPDATE" })),
        (409, json!({ "event": "GUILD_CREATE" })),
        (409, json!({ "event": "STAGE_INSTANCE_DELETE" })),
        (200, json!({ "event": "GUILD_DELETE", "unavailable": true })),
        (409, json!({ "event": "GUILD_UPDATE" })),
    ] {
        assert_eq!(post(body.clone()).await.status(), status, "{body}");
    }
    assert_eq!(
        ask(&simulator, Method::GET, "/simulator/guilds/7", json!(null)).await.status(),
        404
    );
}

#[tokio::test]
async fn a_refused_guild_event_says_how_to_make_it_possible() {
    let simulator = start(|_| {}).await;
    let (_client, _) = Client::ready(&simulator, 0, 1).await;

    let refused = simulator.happen(GuildId(7), EventKind::GuildUpdate).unwrap_err();

    assert_eq!(refused, HappenError::NotJoined);
    assert!(refused.to_string().contains("GUILD_CREATE lets it join"));
}

#[tokio::test]
async fn tiny_guilds_have_about_three_kilobytes_and_can_look_like_spacebars() {
    let simulator = start(|options| {
        (options.tiny_guilds, options.ready_at_zero, options.omit_unavailable) = (true, true, true);
    })
    .await;
    let mut client = Client::connect(&simulator.gateway_url()).await;

    client.send(identify(0, 1)).await;
    let ready = client.json().await;
    let guild = client.json().await;
    let session = ready["d"]["session_id"].as_str().unwrap();
    let mut resumed = Client::resume(&simulator.gateway_url(), session, 0).await;

    assert_eq!((&ready["s"], &guild["s"]), (&json!(0), &json!(1)));
    assert_eq!(guild["d"].get("unavailable"), None);
    assert!((2_500..3_800).contains(&guild.to_string().len()), "{guild}");
    assert_eq!(resumed.json().await, guild);
}

#[tokio::test]
async fn with_the_presence_intent_small_guilds_come_with_all_members_and_presences() {
    let simulator = start(|options| options.guilds = 30).await;
    let mut client = Client::connect(&simulator.gateway_url()).await;
    let mut asked = identify(0, 1);
    asked["d"]["intents"] = json!(1 | 1 << 1 | 1 << 8);
    asked["d"]["large_threshold"] = json!(250);

    client.send(asked).await;
    let bot = next(&mut client, "READY").await["user"]["id"].take();
    let mut guilds = Vec::new();
    for _ in 0..30 {
        guilds.push(next(&mut client, "GUILD_CREATE").await);
    }
    simulator.happen(first_guild(&simulator), EventKind::GuildDelete).unwrap();
    simulator.happen(GuildId(1 << 40), EventKind::GuildCreate).unwrap();
    guilds.push(next(&mut client, "GUILD_CREATE").await);

    let count = |guild: &Value| guild["member_count"].as_u64().unwrap() as usize;
    assert!(guilds.iter().any(|guild| (60..250).contains(&count(guild))));
    for guild in &guilds {
        let is_whole = guild["members"].as_array().unwrap().len() == count(guild);
        assert_eq!(guild["large"], count(guild) > 251);
        assert_eq!(guild["large"], !is_whole);
        assert_eq!(guild["presences"][0]["user"]["id"], bot);
    }
}
