//! A simple model of a shard's guilds: JSON values in a map, which each event changes. Also generates random events.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// The bot's user.
const BOT: u8 = 0;

/// The guilds, by id.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) guilds: BTreeMap<u64, Value>,
}

impl Model {
    /// A guild as the copy should show it.
    pub(super) fn shown(&self, guild: u64) -> Option<Value> {
        let mut guild = self.guilds.get(&guild)?.clone();
        fields(&mut guild).entry("unavailable").or_insert(json!(false));
        Some(guild)
    }

    /// Whether Discord could send this event now. It sends nothing about a guild that has been in an outage from the
    /// start.
    pub(super) fn may_come(&self, data: &Value) -> bool {
        let id = data["guild_id"]
            .as_str()
            .or_else(|| data["id"].as_str())
            .and_then(|id| id.parse().ok());
        let guild = id.and_then(|id: u64| self.guilds.get(&id));
        data["unavailable"].is_boolean() || guild.is_none_or(|guild| guild["channels"].is_array())
    }

    pub(super) fn take(&mut self, name: &str, data: &Value) {
        match name {
            "READY" => {
                let named = data["guilds"].as_array().unwrap();
                let named: Vec<_> = named.iter().map(|guild| snowflake(&guild["id"])).collect();
                self.guilds.retain(|guild, _| named.contains(guild));
            }
            "GUILD_CREATE" | "GUILD_DELETE" => {
                let id = snowflake(&data["id"]);
                match (data["unavailable"] == true, self.guilds.get_mut(&id)) {
                    (true, Some(guild)) => guild["unavailable"] = json!(true),
                    (false, _) if name == "GUILD_DELETE" => drop(self.guilds.remove(&id)),
                    _ => drop(self.guilds.insert(id, trimmed(data.clone()))),
                }
            }
            "USER_UPDATE" => {
                for guild in self.guilds.values_mut().filter(|guild| guild["members"].is_array()) {
                    let members = list(guild, "members");
                    for member in
                        members.iter_mut().filter(|member| member["user"]["id"] == data["id"])
                    {
                        for (name, value) in fields(&mut member["user"]) {
                            *value = data.get(name).unwrap_or(value).clone();
                        }
                    }
                }
            }
            _ => {
                let key = if name == "GUILD_UPDATE" { "id" } else { "guild_id" };
                if let Some(guild) = self.guilds.get_mut(&snowflake(&data[key])) {
                    change(guild, name, data.clone());
                }
            }
        }
    }
}

fn trimmed(mut guild: Value) -> Value {
    if guild.get("members").is_some() {
        let states = list(&mut guild, "voice_states").clone();
        let is_kept = |member: &Value| {
            let user = &member["user"]["id"];
            *user == id(30, BOT) || states.iter().any(|state| state["user_id"] == *user)
        };
        list(&mut guild, "members").retain(is_kept);
        guild["presences"] = json!([]);
    }
    guild
}

fn change(guild: &mut Value, name: &str, mut data: Value) {
    let one = data["id"].clone();
    match name {
        "GUILD_UPDATE" | "GUILD_EMOJIS_UPDATE" => {
            fields(&mut data).remove("guild_id");
            merge(guild, data);
        }
        "GUILD_ROLE_CREATE" | "GUILD_ROLE_UPDATE" => put(list(guild, "roles"), data["role"].take()),
        "GUILD_ROLE_DELETE" => list(guild, "roles").retain(|role| role["id"] != data["role_id"]),
        "CHANNEL_CREATE" | "CHANNEL_UPDATE" => {
            fields(&mut data).remove("guild_id");
            put(list(guild, "channels"), data);
        }
        "CHANNEL_DELETE" => {
            list(guild, "channels").retain(|channel| channel["id"] != one);
            list(guild, "threads").retain(|thread| thread["parent_id"] != one);
        }
        "THREAD_CREATE" | "THREAD_UPDATE" => {
            if data["thread_metadata"]["archived"] == true {
                list(guild, "threads").retain(|thread| thread["id"] != one);
            } else {
                fields(&mut data).remove("newly_created");
                put(list(guild, "threads"), data);
            }
        }
        "GUILD_MEMBER_ADD" => {
            let user = &data["user"]["id"];
            if !list(guild, "members").iter().any(|member| member["user"]["id"] == *user) {
                count(guild, 1);
            }
        }
        "GUILD_MEMBER_REMOVE" => {
            count(guild, -1);
            let user = &data["user"]["id"];
            list(guild, "members").retain(|member| member["user"]["id"] != *user);
            list(guild, "voice_states").retain(|state| state["user_id"] != *user);
        }
        "GUILD_MEMBER_UPDATE" => {
            fields(&mut data).remove("guild_id");
            let members = list(guild, "members");
            let user = &data["user"]["id"];
            match members.iter_mut().find(|member| member["user"]["id"] == *user) {
                Some(member) => merge(member, data),
                None if *user == id(30, BOT) => members.push(data),
                None => {}
            }
        }
        "VOICE_STATE_UPDATE" => {
            let user = data["user_id"].clone();
            let member = fields(&mut data).remove("member").unwrap();
            fields(&mut data).remove("guild_id");
            list(guild, "voice_states").retain(|state| state["user_id"] != user);
            let is_in_voice = !data["channel_id"].is_null();
            if is_in_voice {
                list(guild, "voice_states").push(data);
            }
            let members = list(guild, "members");
            match members.iter().position(|member| member["user"]["id"] == user) {
                Some(at) if is_in_voice => merge(&mut members[at], member),
                Some(at) if user != id(30, BOT) => drop(members.remove(at)),
                None if is_in_voice => members.push(member),
                _ => {}
            }
        }
        _ => panic!("the model does not know {name}"),
    }
}

fn fields(value: &mut Value) -> &mut Map<String, Value> {
    value.as_object_mut().unwrap()
}

fn list<'v>(guild: &'v mut Value, name: &str) -> &'v mut Vec<Value> {
    guild[name].as_array_mut().unwrap()
}

fn merge(old: &mut Value, new: Value) {
    fields(old).extend(new.as_object().unwrap().clone());
}

fn put(list: &mut Vec<Value>, element: Value) {
    match list.iter_mut().find(|old| old["id"] == element["id"]) {
        Some(old) => merge(old, element),
        None => list.push(element),
    }
}

fn count(guild: &mut Value, more: i64) {
    guild["member_count"] = json!((guild["member_count"].as_i64().unwrap() + more).max(0));
}

fn snowflake(id: &Value) -> u64 {
    id.as_str().unwrap().parse().unwrap()
}

/// One of a few ids, so that random events often concern the same element.
fn id(kind: u64, nth: u8) -> Value {
    json!((kind + u64::from(nth % 4)).to_string())
}

/// A value that no version of apolo knows.
fn unknown(seed: u8) -> Value {
    json!({"text": format!("\u{1F980} \"{seed}\" \\ {{["), "list": [seed, null, {"deep": [1.5e3, seed]}]})
}

fn member(user: u8, seed: u8) -> Value {
    json!({"user": {"id": id(30, user), "username": seed, "new": unknown(seed)}, "roles": [], "new": unknown(seed)})
}

/// The number of kinds of events.
const KINDS: u8 = 20;

/// Returns an event's name and `d`, derived from four numbers.
pub(super) fn dispatch([kind, guild, one, seed]: [u8; 4]) -> (&'static str, Value) {
    let guild_id = id(10, guild);
    let element = |kind| json!({"id": id(kind, one), "name": seed, "new": unknown(seed)});
    let within = |mut element: Value| {
        element["guild_id"] = guild_id.clone();
        element
    };
    match kind % KINDS {
        0 | 1 => ("GUILD_CREATE", whole_guild(guild, one, seed)),
        2 => ("GUILD_CREATE", json!({"id": guild_id, "unavailable": true})),
        3 if seed % 2 == 0 => ("GUILD_DELETE", json!({"id": guild_id, "unavailable": true})),
        3 => ("GUILD_DELETE", json!({"id": guild_id})),
        4 => ("GUILD_UPDATE", json!({"id": guild_id, "name": seed, "newer": unknown(seed)})),
        5 => ("GUILD_EMOJIS_UPDATE", json!({"guild_id": guild_id, "emojis": [unknown(seed)]})),
        6 => ("GUILD_ROLE_CREATE", json!({"guild_id": guild_id, "role": element(20)})),
        7 => ("GUILD_ROLE_DELETE", json!({"guild_id": guild_id, "role_id": id(20, one)})),
        8 => ("CHANNEL_CREATE", within(element(40))),
        9 => ("CHANNEL_UPDATE", within(element(40))),
        10 => ("CHANNEL_DELETE", within(element(40))),
        11 | 12 => {
            let mut thread = within(element(50));
            thread["parent_id"] = id(40, seed);
            thread["thread_metadata"] = json!({"archived": seed % 3 == 0});
            thread["newly_created"] = json!(true);
            (if kind % 2 == 0 { "THREAD_CREATE" } else { "THREAD_UPDATE" }, thread)
        }
        13 => ("GUILD_MEMBER_ADD", within(member(one, seed))),
        14 => {
            ("GUILD_MEMBER_REMOVE", json!({"guild_id": guild_id, "user": {"id": id(30, one | 1)}}))
        }
        15 => ("GUILD_MEMBER_UPDATE", within(member(one, seed))),
        16 => ("USER_UPDATE", json!({"id": id(30, BOT), "username": seed, "email": "a@b"})),
        _ => {
            let channel = if seed % 3 == 0 { json!(null) } else { id(40, seed) };
            let user = id(30, one);
            let state = json!({
                "guild_id": guild_id, "channel_id": channel, "user_id": user, "member": member(one, seed), "new": seed,
            });
            ("VOICE_STATE_UPDATE", state)
        }
    }
}

fn whole_guild(guild: u8, one: u8, seed: u8) -> Value {
    let mut whole = json!({
        "id": id(10, guild),
        "name": seed,
        "new": unknown(seed),
        "member_count": seed,
        "roles": [{"id": id(20, one)}],
        "emojis": [],
        "channels": [{"id": id(40, one), "new": unknown(seed)}],
        "threads": [],
        "members": [member(BOT, seed), member(1, seed), member(2, seed)],
        "voice_states": [{"user_id": id(30, 1), "channel_id": id(40, one)}],
        "presences": [{"user": {"id": id(30, 2)}}],
    });
    if seed.is_multiple_of(2) {
        whole["unavailable"] = json!(false);
    }
    whole
}

/// The READY of a session. The bot is in the guilds whose bit is set.
pub(super) fn ready(guilds: u8) -> Value {
    let guilds = (0..4).filter(|nth| guilds & (1 << nth) != 0);
    let guilds: Vec<_> =
        guilds.map(|nth| json!({"id": id(10, nth), "unavailable": true})).collect();
    json!({"v": 10, "user": {"id": id(30, BOT)}, "guilds": guilds, "session_id": "s", "new": unknown(1)})
}

/// The guilds that the random events are about.
pub(super) const GUILDS: std::ops::Range<u64> = 10..14;
