//! Tests `POST /simulator/say`, and the calls by which a bot answers and moderates.

use std::collections::BTreeSet;

use apolo::{
    GuildId,
    simulator::{Simulator, world::EventKind},
};
use serde_json::{Value, json};

use super::{
    client::{Client, identify, start},
    guilds::{ask, first_guild, next},
};

/// Sends a request such as `GET /users/@me`, and returns the status and the body of its answer.
async fn call(simulator: &Simulator, request: &str, body: Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').unwrap();
    let base = if path == "/say" { "/simulator" } else { "/api/v10" };
    let answer = ask(simulator, method.parse().unwrap(), &format!("{base}{path}"), body).await;
    (answer.status().as_u16(), answer.json().await.unwrap_or_default())
}

async fn done(simulator: &Simulator, request: &str, body: Value) -> Value {
    let (status, answer) = call(simulator, request, body).await;
    assert!(status < 300, "{request}: {status} {answer}");
    answer
}

async fn connected() -> (Simulator, Client, GuildId) {
    let simulator = start(|options| options.guilds = 1).await;
    let mut client = Client::connect(&simulator.gateway_url()).await;
    let mut login = identify(0, 1);
    // Guilds, members, moderation and messages, but not their content.
    login["d"]["intents"] = 0b10_0000_0111.into();
    client.send(login).await;
    next(&mut client, "READY").await;
    let guild = first_guild(&simulator);
    (simulator, client, guild)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

async fn register(simulator: &Simulator) {
    let options = json!([
        { "name": "long", "type": 3, "min_length": 300, "max_length": 301 },
        { "name": "cold", "type": 4, "max_value": -5, "required": true },
        { "name": "voice", "type": 7, "channel_types": [2] },
    ]);
    let commands = json!([{ "name": "try", "description": "Tries", "options": options }]);
    done(simulator, "PUT /applications/1/commands", commands).await;
}

#[tokio::test]
async fn say_speaks_as_the_owner_and_returns_the_bots_answer() {
    let (simulator, mut client, _) = connected().await;
    let bot = async {
        let message = next(&mut client, "MESSAGE_CREATE").await;
        let request = format!("POST /channels/{}/messages", text(&message["channel_id"]));
        done(&simulator, &request, json!({ "content": "pong" })).await;
        message
    };

    let turn = json!({ "content": "!ping", "wait_ms": 60_000 });
    let (said, message) = tokio::join!(done(&simulator, "POST /say", turn), bot);

    assert_eq!(said["answers"][0]["content"], "pong");
    let guild = simulator.guild(GuildId(text(&message["guild_id"]).parse().unwrap())).unwrap();
    let application = done(&simulator, "GET /applications/@me", Value::Null).await;
    assert_eq!([&guild["owner_id"], &application["owner"]["id"]], [&message["author"]["id"]; 2]);
    assert_eq!(message["content"], "", "the bot lacks the intent");
    assert!(message["author"]["bot"].is_null());
}

#[tokio::test]
async fn say_waits_for_a_deferred_answer_that_comes_as_a_form() {
    let (simulator, mut client, _) = connected().await;
    register(&simulator).await;
    let bot = async {
        let used = next(&mut client, "INTERACTION_CREATE").await;
        let id = text(&used["id"]);
        let token = text(&used["token"]);
        let callback = format!("POST /interactions/{id}/{token}/callback");
        done(&simulator, &callback, json!({ "type": 5 })).await;
        assert_eq!(call(&simulator, &callback, json!({ "type": 5 })).await.1["code"], 40_060);
        let request =
            reqwest::Client::new().post(format!("{}/webhooks/1/{token}", simulator.api_url()));
        request.form(&[("payload_json", r#"{"content":"a & b"}"#)]).send().await.unwrap();
    };

    let turn =
        json!({ "content": "/try", "options": { "cold": -9 }, "wait_ms": 60_000, "quiet_ms": 0 });
    let (said, ()) = tokio::join!(done(&simulator, "POST /say", turn), bot);

    assert_eq!(said["answers"].as_array().unwrap().len(), 1);
    assert_eq!(said["answers"][0]["content"], "a & b");
}

#[tokio::test]
async fn the_time_of_an_embed_comes_back_in_discords_form() {
    let (simulator, _client, guild) = connected().await;
    let guild = simulator.guild(guild).unwrap();
    let channel =
        guild["channels"].as_array().unwrap().iter().find(|channel| channel["type"] == 0).unwrap();
    let request = format!("POST /channels/{}/messages", text(&channel["id"]));
    let post = async |time: &str| {
        call(&simulator, &request, json!({ "embeds": [{ "timestamp": time }] })).await
    };

    for time in
        ["2024-03-01T12:30:00.250Z", "2024-03-01T14:30:00.25+02:00", "2024-03-01T12:30:00.25"]
    {
        let (_, message) = post(time).await;

        assert_eq!(message["embeds"][0]["timestamp"], "2024-03-01T12:30:00.250000+00:00", "{time}");
    }
    assert_eq!(post("yesterday").await.1["code"], 50_035);
}

#[tokio::test]
async fn say_refuses_what_discord_would_not_let_a_user_do() {
    let (simulator, _client, _) = connected().await;
    register(&simulator).await;
    let with = |options: Value| json!({ "command": "try", "options": options });

    for (mut turn, reason) in [
        (json!({}), "exactly one of"),
        (json!({ "text": "hi" }), "unknown field"),
        (json!({ "content": " " }), "1 to 2,000"),
        (json!({ "content": "hi", "channel_id": "7" }), "no channel"),
        (json!({ "command": "other" }), "not registered"),
        (json!({ "custom_id": "next" }), "no message has"),
        (json!({ "custom_id": "form", "fields": {} }), "not shown"),
        (with(json!({})), "`cold` is required"),
        (with(json!({ "cold": 0 })), "at most -5"),
        (with(json!({ "warm": 0 })), "no option `warm`"),
        (with(json!({ "cold": -5, "voice": "general" })), "wrong type"),
    ] {
        turn["wait_ms"] = 0.into();
        let (status, answer) = call(&simulator, "POST /say", turn).await;

        assert!(status == 400 && text(&answer["message"]).contains(reason), "{reason}: {answer}");
    }
}

#[tokio::test]
async fn only_the_page_itself_may_press_a_button() {
    let simulator = start(|_| {}).await;
    let own = simulator.addr().to_string();
    let status = async |path: &str, host: &str, origin: Option<&str>| {
        let mut request = reqwest::Client::new().post(format!("http://{own}/simulator/{path}"));
        if let Some(origin) = origin {
            request = request.header("origin", format!("http://{origin}"));
        }
        request.header("host", host).send().await.unwrap().status()
    };

    let button = "chat/buttons/kill-bot";
    for path in [button, "say"] {
        assert_eq!(status(path, &own, Some("site.example")).await, 403);
        assert_eq!(status(path, &own, Some("127.0.0.1:1")).await, 403);
        assert_eq!(status(path, "site.example", Some("site.example")).await, 403);
    }
    assert_eq!(status(button, &own, None).await, 403);
    assert_eq!(status(button, &own, Some(&own)).await, 409, "there is no bot to kill");
}

#[tokio::test]
async fn users_type_only_registered_commands_with_valid_options() {
    let (simulator, _client, guild) = connected().await;
    register(&simulator).await;

    for _ in 0..50 {
        let event = simulator.happen(guild, EventKind::InteractionCreate).unwrap();

        let data = serde_json::from_str::<Value>(&event.data).unwrap()["data"].take();
        let [long, cold, voice] = [0, 1, 2].map(|nth| &data["options"][nth]["value"]);
        assert_eq!(data["name"], "try");
        assert!((300..=301).contains(&text(long).chars().count()) && cold.as_i64().unwrap() <= -5);
        assert_eq!(data["resolved"]["channels"][text(voice)]["type"], 2);
    }
}

#[tokio::test]
async fn messages_of_users_are_read_and_deleted_in_bulk() {
    let (simulator, mut client, guild) = connected().await;
    for _ in 0..60 {
        simulator.happen(guild, EventKind::MessageCreate).unwrap();
    }
    let path = format!("/channels/{}/messages", guild.0 + 2);

    let latest = done(&simulator, &format!("GET {path}?limit=2"), Value::Null).await;
    let ids: Value =
        latest.as_array().unwrap().iter().map(|message| message["id"].clone()).collect();
    let read = format!("GET {path}/{}", text(&ids[0]));
    assert_eq!(done(&simulator, &read, Value::Null).await, latest[0]);
    done(&simulator, &format!("POST {path}/bulk-delete"), json!({ "messages": ids })).await;

    assert_eq!(next(&mut client, "MESSAGE_DELETE_BULK").await["ids"], ids);
    assert_eq!(call(&simulator, &read, Value::Null).await.0, 404);
}

#[tokio::test]
async fn moderation_has_events_and_no_later_event_undoes_it() {
    let (simulator, mut client, guild) = connected().await;
    simulator.happen(guild, EventKind::MemberAdd).unwrap();
    let user = next(&mut client, "GUILD_MEMBER_ADD").await["user"]["id"].take();
    let user = text(&user);
    let old = guild.0 + 2;
    let before = simulator.guild(guild).unwrap();
    let mut causes = async |request: String, event: &str| {
        done(&simulator, &request, json!({ "name": "new" })).await;
        next(&mut client, event).await
    };

    let channel = causes(format!("POST /guilds/{guild}/channels"), "CHANNEL_CREATE").await;
    causes(format!("DELETE /channels/{old}"), "CHANNEL_DELETE").await;
    let role =
        causes(format!("POST /guilds/{guild}/roles"), "GUILD_ROLE_CREATE").await["role"].take();
    let assign = format!("PUT /guilds/{guild}/members/{user}/roles/{}", text(&role["id"]));
    let member = causes(assign, "GUILD_MEMBER_UPDATE").await;
    causes(format!("DELETE /guilds/{guild}/members/{user}"), "GUILD_MEMBER_REMOVE").await;
    causes(format!("PUT /guilds/{guild}/bans/{user}"), "GUILD_BAN_ADD").await;
    causes(format!("DELETE /guilds/{guild}/bans/{user}"), "GUILD_BAN_REMOVE").await;

    for kind in
        [EventKind::MessageCreate, EventKind::ChannelUpdate, EventKind::MemberRemove].repeat(20)
    {
        let data = simulator.happen(guild, kind).unwrap().data;
        assert!(!data.contains(&format!("\"{user}\"")) && !data.contains(&format!("\"{old}\"")));
    }
    let now = simulator.guild(guild).unwrap();
    let channels: BTreeSet<_> =
        now["channels"].as_array().unwrap().iter().map(|channel| text(&channel["id"])).collect();
    assert!(channels.contains(text(&channel["id"])) && !channels.contains(&*old.to_string()));
    assert!(now["roles"].as_array().unwrap().contains(&role));
    assert!(member["roles"].as_array().unwrap().contains(&role["id"]));
    assert_eq!(now["member_count"], before["member_count"].as_u64().unwrap() - 1);
    assert_eq!(
        call(&simulator, &format!("GET /guilds/{guild}/members/{user}"), Value::Null).await.0,
        404
    );
}
