//! How each event changes a guild, with payloads as in Discord's documentation.

use serde_json::{Value, json};

use crate::guilds::change::{
    fold::{fold, show, trim},
    table::Change,
};

const BOT: u64 = 1;

fn after(guild: &Value, events: &[(&str, Value)]) -> Value {
    let changes: Vec<_> = events
        .iter()
        .map(|(name, data)| (Change::new(name).expect("it changes guilds"), data.to_string()))
        .collect();
    serde_json::from_str(&fold(guild.to_string(), &changes, Some(BOT), |_| {})).expect("it is JSON")
}

fn user(id: u64) -> Value {
    json!({"id": id.to_string(), "username": "someone", "discriminator": "0", "avatar": null})
}

fn member(id: u64) -> Value {
    json!({"user": user(id), "roles": [], "joined_at": "2020-01-01T00:00:00Z", "deaf": false, "x": [1]})
}

#[test]
fn a_guild_update_replaces_members_by_name() {
    let guild = json!({"id": "5", "name": "old", "member_count": 9, "channels": [{"id": "6"}]});
    let update = json!({"id": "5", "guild_id": "5", "name": "new", "roles": [{"id": "7"}]});

    let seen = after(&guild, &[("GUILD_UPDATE", update)]);

    let expected = json!({
        "id": "5", "name": "new", "member_count": 9, "channels": [{"id": "6"}], "roles": [{"id": "7"}]
    });
    assert_eq!(seen, expected);
}

#[test]
fn emojis_and_stickers_come_as_whole_lists_and_sounds_are_merged_by_id() {
    let guild = json!({"id": "5", "emojis": [{"id": "6"}], "stickers": [], "soundboard_sounds": [{"sound_id": "4"}]});

    let seen = after(
        &guild,
        &[
            ("GUILD_EMOJIS_UPDATE", json!({"guild_id": "5", "emojis": [{"id": "7"}]})),
            ("GUILD_STICKERS_UPDATE", json!({"guild_id": "5", "stickers": [{"id": "8"}]})),
            (
                "GUILD_SOUNDBOARD_SOUNDS_UPDATE",
                json!({"guild_id": "5", "soundboard_sounds": [{"sound_id": "9"}]}),
            ),
        ],
    );

    let expected = json!({
        "id": "5", "emojis": [{"id": "7"}], "stickers": [{"id": "8"}],
        "soundboard_sounds": [{"sound_id": "4"}, {"sound_id": "9"}],
    });
    assert_eq!(seen, expected);
}

#[test]
fn an_outage_leaves_the_guild_as_it_was_but_unavailable() {
    let guild = json!({"id": "5", "unavailable": false, "name": "a"});

    let seen = after(&guild, &[("GUILD_DELETE", json!({"id": "5", "unavailable": true}))]);

    assert_eq!(seen, json!({"id": "5", "unavailable": true, "name": "a"}));
}

#[test]
fn roles_come_change_and_go_by_their_id() {
    let guild = json!({"roles": [{"id": "5", "name": "@everyone", "new": {"x": 1}}, {"id": "6"}]});

    let seen = after(
        &guild,
        &[
            ("GUILD_ROLE_CREATE", json!({"guild_id": "5", "role": {"id": "7", "name": "a"}})),
            ("GUILD_ROLE_UPDATE", json!({"guild_id": "5", "role": {"id": "5", "name": "b"}})),
            ("GUILD_ROLE_DELETE", json!({"guild_id": "5", "role_id": "6"})),
        ],
    );

    let expected =
        json!({"roles": [{"id": "5", "name": "b", "new": {"x": 1}}, {"id": "7", "name": "a"}]});
    assert_eq!(seen, expected);
}

#[test]
fn a_channel_takes_its_threads_with_it() {
    let guild = json!({
        "channels": [{"id": "6", "name": "a"}, {"id": "7", "name": "b"}],
        "threads": [{"id": "8", "parent_id": "6"}, {"id": "9", "parent_id": "7"}],
    });

    let seen = after(
        &guild,
        &[
            ("CHANNEL_CREATE", json!({"id": "10", "guild_id": "5", "name": "c"})),
            ("CHANNEL_UPDATE", json!({"id": "7", "guild_id": "5", "name": "d"})),
            ("CHANNEL_DELETE", json!({"id": "6", "guild_id": "5", "name": "a"})),
        ],
    );

    let expected = json!({
        "channels": [{"id": "7", "name": "d"}, {"id": "10", "name": "c"}],
        "threads": [{"id": "9", "parent_id": "7"}],
    });
    assert_eq!(seen, expected);
}

#[test]
fn pins_and_a_voice_channels_status_change_one_field() {
    let guild = json!({
        "channels": [{"id": "6", "last_pin_timestamp": null}, {"id": "7"}],
        "threads": [{"id": "8", "last_pin_timestamp": "2020-01-01T00:00:00Z"}],
    });
    let time = "2026-01-01T00:00:00Z";

    let seen = after(
        &guild,
        &[
            (
                "CHANNEL_PINS_UPDATE",
                json!({"guild_id": "5", "channel_id": "6", "last_pin_timestamp": time}),
            ),
            ("CHANNEL_PINS_UPDATE", json!({"guild_id": "5", "channel_id": "8"})),
            ("VOICE_CHANNEL_STATUS_UPDATE", json!({"guild_id": "5", "id": "7", "status": "music"})),
        ],
    );

    let expected = json!({
        "channels": [{"id": "6", "last_pin_timestamp": time}, {"id": "7", "status": "music"}],
        "threads": [{"id": "8", "last_pin_timestamp": null}],
    });
    assert_eq!(seen, expected);
}

#[test]
fn only_active_threads_are_listed() {
    let open = json!({"archived": false, "locked": false});
    let archived = json!({"archived": true, "locked": false});
    let guild = json!({"threads": [
        {"id": "8", "guild_id": "5", "thread_metadata": open, "member": {"flags": 1}},
        {"id": "9", "thread_metadata": open},
        {"id": "10", "thread_metadata": open},
    ]});

    let seen = after(
        &guild,
        &[
            (
                "THREAD_CREATE",
                json!({"id": "11", "guild_id": "5", "newly_created": true, "thread_metadata": open}),
            ),
            (
                "THREAD_UPDATE",
                json!({"id": "8", "guild_id": "5", "name": "a", "thread_metadata": open}),
            ),
            ("THREAD_UPDATE", json!({"id": "9", "guild_id": "5", "thread_metadata": archived})),
            ("THREAD_DELETE", json!({"id": "10", "guild_id": "5", "parent_id": "6", "type": 11})),
        ],
    );

    let expected = json!({"threads": [
        {"id": "8", "guild_id": "5", "name": "a", "thread_metadata": open, "member": {"flags": 1}},
        {"id": "11", "guild_id": "5", "thread_metadata": open},
    ]});
    assert_eq!(seen, expected);
}

#[test]
fn a_thread_list_replaces_the_threads_of_its_channels() {
    let guild = json!({"threads": [{"id": "8", "parent_id": "6"}, {"id": "9", "parent_id": "7"}]});
    let list = json!({
        "guild_id": "5",
        "channel_ids": ["6"],
        "threads": [{"id": "10", "parent_id": "6"}, {"id": "11", "parent_id": "6"}],
        "members": [{"id": "11", "user_id": "1", "flags": 0}],
    });
    let all = json!({"guild_id": "5", "threads": [{"id": "12", "parent_id": "7"}], "members": []});

    let of_one_channel = after(&guild, &[("THREAD_LIST_SYNC", list)]);
    let of_all = after(&guild, &[("THREAD_LIST_SYNC", all)]);

    let expected = json!({"threads": [
        {"id": "9", "parent_id": "7"},
        {"id": "10", "parent_id": "6"},
        {"id": "11", "parent_id": "6", "member": {"flags": 0}},
    ]});
    assert_eq!(of_one_channel, expected);
    assert_eq!(of_all, json!({"threads": [{"id": "12", "parent_id": "7"}]}));
}

#[test]
fn of_a_threads_members_the_count_and_the_bots_own_are_kept() {
    let guild = json!({"threads": [{"id": "8", "member_count": 2}, {"id": "9", "member": {}}]});
    let own = json!({"id": "8", "user_id": "1", "flags": 0, "member": member(1), "presence": null});
    let other =
        json!({"id": "8", "user_id": "2", "flags": 0, "member": member(2), "presence": null});

    let added = (
        "THREAD_MEMBERS_UPDATE",
        json!({
            "id": "8", "guild_id": "5", "member_count": 4, "added_members": [other, own], "removed_member_ids": ["3"],
        }),
    );
    let removed = (
        "THREAD_MEMBERS_UPDATE",
        json!({
            "id": "9", "guild_id": "5", "member_count": 1, "removed_member_ids": ["3", "1"],
        }),
    );
    let updated =
        ("THREAD_MEMBER_UPDATE", json!({"id": "8", "guild_id": "5", "user_id": "1", "flags": 2}));

    let before = after(&guild, &[added.clone(), removed]);
    let last = after(&guild, &[added, updated]);

    let expected = json!({"threads": [
        {"id": "8", "member_count": 4, "member": {"flags": 0}},
        {"id": "9", "member_count": 1},
    ]});
    assert_eq!(before, expected);
    assert_eq!(last["threads"][0]["member"], json!({"flags": 2}));
}

#[test]
fn members_are_counted_and_a_removed_member_leaves_every_list() {
    let guild = json!({
        "member_count": 7,
        "members": [member(1), member(2)],
        "voice_states": [{"user_id": "2", "channel_id": "6"}],
        "presences": [],
    });
    let mut joins = member(3);
    joins["guild_id"] = json!("5");

    let seen = after(
        &guild,
        &[
            ("GUILD_MEMBER_ADD", joins.clone()),
            ("GUILD_MEMBER_ADD", joins),
            ("GUILD_MEMBER_REMOVE", json!({"guild_id": "5", "user": user(2)})),
        ],
    );

    let expected = json!({
        "member_count": 8, "members": [member(1)], "voice_states": [], "presences": [],
    });
    assert_eq!(seen, expected);
}

#[test]
fn a_member_update_reaches_the_bot_and_members_in_voice() {
    let guild = json!({"members": [member(2)]});
    let update = |id| {
        (
            "GUILD_MEMBER_UPDATE",
            json!({"guild_id": "5", "user": user(id), "roles": ["9"], "nick": "n"}),
        )
    };

    let seen = after(&guild, &[update(1), update(2), update(3)]);

    let mut two = member(2);
    two["roles"] = json!(["9"]);
    two["nick"] = json!("n");
    assert_eq!(seen, json!({"members": [two, {"user": user(1), "roles": ["9"], "nick": "n"}]}));
}

#[test]
fn a_user_is_listed_as_a_member_while_in_a_voice_channel() {
    let state = |user: u64, channel: Value, member: Value| {
        (
            "VOICE_STATE_UPDATE",
            json!({
                "guild_id": "5", "channel_id": channel, "user_id": user.to_string(), "member": member, "session_id": "a",
            }),
        )
    };
    let mut streams = state(2, json!("6"), member(2));
    streams.1["self_stream"] = json!(true);
    let guild = json!({"members": [member(1)]});

    let joined = after(&guild, &[streams, state(2, json!("7"), member(2))]);
    let left = after(
        &joined,
        &[
            state(1, json!("7"), member(1)),
            state(2, json!(null), member(2)),
            state(1, json!(null), member(1)),
        ],
    );

    let expected = json!({
        "members": [member(1), member(2)],
        "voice_states": [{"channel_id": "7", "user_id": "2", "session_id": "a"}],
    });
    assert_eq!(joined, expected);
    assert_eq!(left, json!({"members": [member(1)], "voice_states": []}));
}

#[test]
fn stages_events_and_sounds_are_lists_by_id() {
    let guild = json!({
        "stage_instances": [{"id": "6", "topic": "a"}],
        "guild_scheduled_events": [{"id": "7", "status": 1}, {"id": "8", "status": 2}, {"id": "9", "status": 1}],
        "soundboard_sounds": [{"sound_id": "10", "name": "a"}],
    });
    let sound = |name: &str| json!({"sound_id": "11", "guild_id": "5", "name": name});

    let seen = after(
        &guild,
        &[
            ("STAGE_INSTANCE_CREATE", json!({"id": "12", "guild_id": "5", "topic": "b"})),
            ("STAGE_INSTANCE_UPDATE", json!({"id": "12", "guild_id": "5", "topic": "c"})),
            ("STAGE_INSTANCE_DELETE", json!({"id": "6", "guild_id": "5"})),
            ("GUILD_SCHEDULED_EVENT_CREATE", json!({"id": "13", "guild_id": "5", "status": 1})),
            ("GUILD_SCHEDULED_EVENT_UPDATE", json!({"id": "7", "guild_id": "5", "status": 3})),
            ("GUILD_SCHEDULED_EVENT_UPDATE", json!({"id": "8", "guild_id": "5", "status": 4})),
            ("GUILD_SCHEDULED_EVENT_DELETE", json!({"id": "9", "guild_id": "5", "status": 1})),
            ("GUILD_SOUNDBOARD_SOUND_CREATE", sound("b")),
            ("GUILD_SOUNDBOARD_SOUND_UPDATE", sound("c")),
            ("GUILD_SOUNDBOARD_SOUND_DELETE", json!({"sound_id": "10", "guild_id": "5"})),
        ],
    );

    let expected = json!({
        "stage_instances": [{"id": "12", "guild_id": "5", "topic": "c"}],
        "guild_scheduled_events": [{"id": "13", "guild_id": "5", "status": 1}],
        "soundboard_sounds": [sound("c")],
    });
    assert_eq!(seen, expected);
}

#[test]
fn the_bots_user_changes_in_ready_and_among_the_members() {
    let update =
        json!({"id": "1", "username": "new", "avatar": "a", "email": "private@example.com"});
    let ready = json!({"v": 10, "user": user(1), "guilds": []});
    let guild = json!({"members": [member(2), member(1)]});

    let ready = after(&ready, &[("USER_UPDATE", update.clone())]);
    let guild = after(&guild, &[("USER_UPDATE", update)]);

    assert_eq!(ready["user"]["email"], "private@example.com");
    assert_eq!(guild["members"][0], member(2));
    assert_eq!(
        guild["members"][1]["user"],
        json!({"id": "1", "username": "new", "discriminator": "0", "avatar": "a"})
    );
}

#[test]
fn a_dispatch_that_lacks_what_it_needs_changes_nothing() {
    let guild = json!({"id": "5", "members": [member(1)], "threads": [{"id": "8"}], "roles": null});
    let needs_nothing = [Change::Outage, Change::MemberAdd];

    for change in Change::ALL.iter().filter(|change| !needs_nothing.contains(change)) {
        for data in [json!({}), json!(null), json!([{}]), json!("a")] {
            assert_eq!(after(&guild, &[(change.name(), data)]), guild, "{change:?}");
        }
    }
}

#[test]
fn presences_and_members_that_discord_sends_with_their_intents_are_left_out() {
    let guild = json!({
        "id": "5",
        "members": [member(1), member(2), member(3)],
        "voice_states": [{"user_id": "3"}],
        "presences": [{"user": {"id": "2"}, "status": "online"}],
    });
    let expected = json!({
        "id": "5", "members": [member(1), member(3)], "voice_states": [{"user_id": "3"}], "presences": [],
    });

    let text = guild.to_string();
    let trimmed = trim(&text, Some(BOT));

    assert_eq!(serde_json::from_str::<Value>(&trimmed).unwrap(), expected);
    assert_eq!(trim(&trimmed, Some(BOT)), trimmed, "the rest comes as it is");
    assert_eq!(trim(&text, None), text);
}

#[test]
fn a_guild_that_was_joined_is_shown_as_one_that_was_there() {
    assert_eq!(
        fold(r#"{"id":"5"}"#.to_owned(), &[], None, show),
        r#"{"id":"5","unavailable":false}"#
    );
    assert_eq!(
        fold(r#"{"unavailable":true}"#.to_owned(), &[], None, show),
        r#"{"unavailable":true}"#
    );
}
