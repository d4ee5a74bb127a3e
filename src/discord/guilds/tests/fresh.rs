//! The parts of a guild that a new session would refresh: members, presences, last messages and visible threads.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    super::*,
    interface::{data_dir, session, take},
};
use crate::guilds::change::apply;
use apolo_base::model::GuildId;

/// A shard with guild 5, whose bot is user 1.
struct Scene {
    copy: GuildCopy,
    intents: u64,
    last: u64,
    data_dir: TempDir,
}

impl Scene {
    fn new(intents: u64, guild: &Value) -> Self {
        let data_dir = data_dir();
        let copy = open(&data_dir, intents, 0);
        let mut scene = Self { copy, intents, last: 0, data_dir };
        scene.copy.begin_session(&session("a"));
        scene.take("READY", json!({"user": {"id": "1"}, "guilds": [{"id": "5"}], "presences": []}));
        scene.take("GUILD_CREATE", guild.clone());
        scene
    }

    fn take(&mut self, name: &str, mut data: Value) {
        if !matches!(name, "READY" | "GUILD_CREATE") {
            data["guild_id"] = json!("5");
        }
        self.last += 1;
        take(&mut self.copy, name, self.last, &data);
    }

    fn restart(self) -> Self {
        let Self { copy, intents, last, data_dir } = self;
        drop(copy);
        Self { copy: open(&data_dir, intents, last), intents, last, data_dir }
    }

    async fn before(&self, before: u64) -> Value {
        let guild = self.copy.reader().guild(GuildId(5), Sequence(before)).await.unwrap();
        serde_json::from_str(&guild).unwrap()
    }

    async fn now(&self) -> Value {
        self.before(u64::MAX).await
    }
}

fn open(data_dir: &TempDir, intents: u64, checkpoint: u64) -> GuildCopy {
    let guilds = Guilds::open(data_dir.path());
    guilds.note_intents(intents);
    guilds.shard(ShardId(0), Some(&session("a")), Sequence(checkpoint))
}

fn member(id: u64, roles: &[&str]) -> Value {
    json!({"user": {"id": id.to_string()}, "roles": roles, "joined_at": "noon"})
}

fn presence(id: u64, status: &str) -> Value {
    json!({"user": {"id": id.to_string()}, "status": status, "client_status": {}, "activities": []})
}

fn small_guild() -> Value {
    json!({
        "id": "5", "large": false, "member_count": 4, "roles": [{"id": "9"}],
        "members": [member(1, &[]), member(2, &["9"]), member(3, &[]), member(4, &[])],
        "presences": [presence(1, "online"), presence(2, "idle"), presence(3, "dnd")],
    })
}

#[tokio::test]
async fn a_small_guild_with_presences_keeps_all_members_up_to_date() {
    let mut scene = Scene::new(PRESENCES, &small_guild());

    scene.take("GUILD_MEMBER_ADD", member(6, &[]));
    scene.take("GUILD_MEMBER_ADD", member(4, &[]));
    scene.take("GUILD_MEMBER_REMOVE", member(3, &[]));
    scene.take("GUILD_MEMBER_UPDATE", member(4, &["8"]));
    scene.take("GUILD_ROLE_DELETE", json!({"role_id": "9"}));
    scene.take("VOICE_STATE_UPDATE", json!({"user_id": "2", "channel_id": null}));
    let guild = scene.restart().now().await;

    let members = [member(1, &[]), member(2, &[]), member(4, &["8"]), member(6, &[])];
    assert_eq!(guild["members"], json!(members));
    assert_eq!((&guild["member_count"], &guild["large"]), (&json!(4), &json!(false)));
}

#[tokio::test]
async fn a_small_guild_that_grows_too_much_becomes_a_large_one() {
    let mut guild = small_guild();
    guild["members"] = (1..=apply::ALL_MEMBERS_MAX as u64).map(|id| member(id, &[])).collect();
    guild["member_count"] = json!(apply::ALL_MEMBERS_MAX);
    let mut scene = Scene::new(PRESENCES, &guild);

    scene.take("GUILD_MEMBER_ADD", member(9_000, &[]));
    scene.take("GUILD_MEMBER_ADD", member(9_001, &[]));

    let guild = scene.now().await;
    assert_eq!((&guild["large"], &guild["members"]), (&json!(true), &json!([member(1, &[])])));
    assert_eq!(guild["member_count"], apply::ALL_MEMBERS_MAX + 2);
}

#[tokio::test]
async fn presences_follow_their_events_and_the_bots_own_survives_a_restart() {
    let mut scene = Scene::new(PRESENCES, &small_guild());
    assert_eq!(scene.now().await["presences"], small_guild()["presences"]);

    for (user, status) in [(1, "dnd"), (2, "offline"), (4, "online")] {
        scene.take("PRESENCE_UPDATE", presence(user, status));
    }
    let changed = scene.now().await;
    let scene = scene.restart();

    let presences = [presence(1, "dnd"), presence(3, "dnd"), presence(4, "online")];
    assert_eq!(changed["presences"], json!(presences));
    assert_eq!(scene.now().await["presences"], json!([presence(1, "dnd")]));
    assert!(scene.copy.reader().ready().await.unwrap().contains(r#""presences":[]"#));
}

#[tokio::test]
async fn a_small_guild_that_was_stored_without_its_members_is_shown_as_large() {
    let stored = json!({
        "id": "5", "large": false, "member_count": 4, "members": [member(1, &[])], "presences": [],
    });

    let with = Scene::new(PRESENCES, &stored);
    let without = Scene::new(0, &stored);
    let with = with.now().await;
    let without = without.now().await;

    assert_eq!(
        (&with["large"], &with["presences"]),
        (&json!(true), &json!([presence(1, "online")]))
    );
    assert_eq!((&without["large"], &without["presences"]), (&json!(false), &json!([])));
}

#[tokio::test]
async fn a_member_that_is_there_already_is_not_counted_again() {
    let members = [member(1, &[]), member(2, &[])];
    let guild = json!({"id": "5", "member_count": 900, "members": members, "voice_states": [{"user_id": "2"}]});
    let mut scene = Scene::new(0, &guild);

    for user in [1, 2, 3, 3, 4] {
        scene.take("GUILD_MEMBER_ADD", member(user, &[]));
    }
    scene.take("GUILD_MEMBER_REMOVE", member(4, &[]));
    scene.take("GUILD_MEMBER_ADD", member(4, &[]));
    let guild = scene.restart().now().await;

    assert_eq!((&guild["member_count"], &guild["members"]), (&json!(902), &json!(members)));
}

#[tokio::test]
async fn channels_threads_and_forums_show_their_last_message() {
    let channels = json!([{"id": "6", "last_message_id": "10"}, {"id": "7", "type": 15}]);
    let mut scene = Scene::new(0, &json!({"id": "5", "channels": channels}));

    scene.take("THREAD_CREATE", json!({"id": "20", "parent_id": "7", "newly_created": true}));
    scene.take("MESSAGE_CREATE", json!({"id": "21", "channel_id": "20"}));
    let quoted = json!({"id": "1", "channel_id": "7"});
    scene.take("MESSAGE_CREATE", json!({"a": quoted, "id": "22", "channel_id": "6"}));
    scene.take("MESSAGE_CREATE", json!({"id": "23", "channel_id": "6", "flags": 64}));
    let guild = scene.now().await;
    let earlier = scene.before(scene.last - 1).await;

    assert_eq!(guild["channels"][0]["last_message_id"], "22");
    assert_eq!(guild["channels"][1]["last_message_id"], "20");
    assert_eq!(guild["threads"][0]["last_message_id"], "21");
    assert_eq!(earlier["channels"][0]["last_message_id"], "10");
}

#[tokio::test]
async fn threads_are_removed_when_the_bot_loses_sight_of_them() {
    let overwrite = |id, allow, deny| json!({"id": id, "allow": allow, "deny": deny});
    let channel = |id, overwrites: &[Value]| json!({"id": id, "permission_overwrites": overwrites});
    let hidden = overwrite("5", "0", "1024");
    let for_role = overwrite("9", "1024", "0");
    let guild = json!({
        "id": "5", "members": [member(1, &["9"])],
        "roles": [{"id": "5", "permissions": "1024"}, {"id": "9", "permissions": "0"}],
        "channels": [channel("6", &[]), channel("7", &[hidden.clone(), for_role])],
        "threads": [
            {"id": "60", "parent_id": "6", "type": 11}, {"id": "70", "parent_id": "7", "type": 11},
            {"id": "61", "parent_id": "6", "type": 12, "member": {}},
        ],
    });
    let role = |permissions| json!({"role": {"id": "5", "permissions": permissions}});
    let cases = [
        ("CHANNEL_UPDATE", channel("6", std::slice::from_ref(&hidden)), json!(["70"])),
        (
            "CHANNEL_UPDATE",
            channel("7", &[hidden, overwrite("1", "1024", "0")]),
            json!(["60", "70", "61"]),
        ),
        ("GUILD_ROLE_UPDATE", role("0"), json!(["70"])),
        ("GUILD_ROLE_UPDATE", role("8"), json!(["60", "70", "61"])),
        ("GUILD_ROLE_DELETE", json!({"role_id": "9"}), json!(["60", "61"])),
        ("GUILD_MEMBER_UPDATE", member(1, &[]), json!(["60", "61"])),
        (
            "THREAD_MEMBERS_UPDATE",
            json!({"id": "61", "removed_member_ids": ["1"]}),
            json!(["60", "70"]),
        ),
    ];

    for (name, data, expected) in cases {
        let mut scene = Scene::new(0, &guild);
        scene.take(name, data);

        let guild = scene.now().await;
        let threads =
            guild["threads"].as_array().unwrap().iter().map(|thread| thread["id"].clone());
        assert_eq!(threads.collect::<Value>(), expected, "{name}");
    }
}
