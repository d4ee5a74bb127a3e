//! Interactions with the slash commands that the bot has registered. Their options have valid values.

use serde_json::{Map, Value, json};

use super::{
    Scene, channel,
    member::{member_members, user_members},
    role,
};
use crate::world::{
    elements,
    lists::{Channel, Role},
    names::{self, pick},
    profile::{Guild, User},
    write::Json,
};

/// Discord's numbers for the types of options.
pub(crate) mod option_type {
    pub(crate) const SUB_COMMAND: u64 = 1;
    pub(crate) const SUB_COMMAND_GROUP: u64 = 2;
    pub(crate) const STRING: u64 = 3;
    pub(crate) const INTEGER: u64 = 4;
    pub(crate) const BOOLEAN: u64 = 5;
    pub(crate) const USER: u64 = 6;
    pub(crate) const CHANNEL: u64 = 7;
    pub(crate) const ROLE: u64 = 8;
    pub(crate) const MENTIONABLE: u64 = 9;
    pub(crate) const NUMBER: u64 = 10;
    pub(crate) const ATTACHMENT: u64 = 11;
}

/// The longest text of an option (API docs, "Application Command Option Structure").
const TEXT_CHARS_MAX: u64 = 6_000;

/// The objects that options refer to, by kind and id.
type Resolved = Map<String, Value>;

/// The `data` of an interaction with one of the registered slash commands. `None` if there are none, or if the guild
/// lacks what the chosen one needs.
pub(super) fn data(scene: &mut Scene<'_>) -> Option<Value> {
    let typed = |command: &&Value| command["type"].as_u64().unwrap_or(1) == 1;
    let commands: Vec<&Value> = scene.commands.iter().filter(typed).collect();
    if commands.is_empty() {
        return None;
    }
    let command = commands[scene.any() as usize % commands.len()];
    let mut resolved = Resolved::new();
    let options = options(scene, &command["options"], &mut resolved)?;
    let mut data =
        json!({ "id": command["id"], "name": command["name"], "type": 1, "options": options });
    if !command["guild_id"].is_null() {
        data["guild_id"] = command["guild_id"].clone();
    }
    if !resolved.is_empty() {
        data["resolved"] = resolved.into();
    }
    Some(data)
}

fn options(scene: &mut Scene<'_>, declared: &Value, resolved: &mut Resolved) -> Option<Vec<Value>> {
    let declared = elements(declared);
    let kind = |option: &Value| option["type"].as_u64().unwrap_or(option_type::STRING);
    let is_nested =
        |kind| matches!(kind, option_type::SUB_COMMAND | option_type::SUB_COMMAND_GROUP);
    if declared.first().is_some_and(|first| is_nested(kind(first))) {
        // One of the subcommands is used, with its own options.
        let chosen = &declared[scene.any() as usize % declared.len()];
        let inner = options(scene, &chosen["options"], resolved)?;
        return Some(vec![
            json!({ "name": chosen["name"], "type": chosen["type"], "options": inner }),
        ]);
    }
    let answer = |option: &Value| {
        let kind = kind(option);
        let value = value(scene, option, kind, resolved)?;
        Some(json!({ "name": option["name"], "type": kind, "value": value }))
    };
    declared.iter().map(answer).collect()
}

fn value(
    scene: &mut Scene<'_>,
    option: &Value,
    kind: u64,
    resolved: &mut Resolved,
) -> Option<Value> {
    let look = scene.any();
    if let Some(choices) = option["choices"].as_array().filter(|choices| !choices.is_empty()) {
        return Some(choices[look as usize % choices.len()]["value"].clone());
    }
    let most = option["max_value"].as_f64();
    let least = option["min_value"].as_f64().unwrap_or_else(|| most.unwrap_or(1.0).min(1.0));
    let number = least + (look % 100) as f64 / 100.0 * most.map_or(100.0, |most| most - least);
    let mut resolve = |kind: &str, id: u64, object: Value| {
        let of_kind = resolved.entry(kind).or_insert_with(|| Value::Object(Map::new()));
        of_kind[id.to_string()] = object;
        Value::from(id.to_string())
    };
    Some(match kind {
        option_type::INTEGER => Value::from(number as i64),
        option_type::NUMBER => Value::from(number),
        option_type::BOOLEAN => Value::from(look.is_multiple_of(2)),
        option_type::USER | option_type::MENTIONABLE => {
            let user = scene.someone();
            resolve("members", user.id(), member(&scene.guild, user));
            resolve("users", user.id(), object(|json| user_members(json, user)))
        }
        option_type::CHANNEL => {
            let types = elements(&option["channel_types"]);
            let guild = &scene.guild;
            let whole = |channel: &Channel| {
                (channel.id, object(|json| channel::fields(json, guild, channel)))
            };
            let mut channels: Vec<_> = guild.list::<Channel>().iter().map(whole).collect();
            channels.retain(|(_, channel)| {
                types.contains(&channel["type"]) || (types.is_empty() && channel["type"] == 0)
            });
            let (id, mut channel) = channels.get(look as usize % channels.len().max(1))?.clone();
            channel["permissions"] = "0".into();
            channel["guild_id"] = guild.id.to_string().into();
            resolve("channels", id, channel)
        }
        option_type::ROLE => {
            // The complete role, because libraries put it into their cache.
            let roles = scene.guild.list::<Role>();
            let role = roles[look as usize % roles.len()];
            resolve("roles", role.id, object(|json| role::fields(json, &role)))
        }
        option_type::ATTACHMENT => {
            let id = scene.recent_id();
            let url = format!("https://cdn.discordapp.com/attachments/1/{id}/notes.txt");
            let file = json!({
                "id": id.to_string(), "filename": "notes.txt", "size": 5, "url": url, "proxy_url": url,
                "content_type": "text/plain",
            });
            resolve("attachments", id, file)
        }
        _ => {
            let phrase = pick(&names::PHRASES, look).chars();
            let least = option["min_length"].as_u64().unwrap_or(1).min(TEXT_CHARS_MAX) as usize;
            let most = option["max_length"].as_u64().unwrap_or(TEXT_CHARS_MAX) as usize;
            let length = phrase.clone().count().min(most).max(least);
            Value::from(phrase.chain(['.']).cycle().take(length).collect::<String>())
        }
    })
}

/// A member as it appears in `resolved`: with its permissions, and without its user.
fn member(guild: &Guild, user: User) -> Value {
    let mut member = object(|json| member_members(json, guild, user));
    member["permissions"] = "0".into();
    member
}

fn object(write: impl FnOnce(&mut Json)) -> Value {
    let mut json = Json::default();
    json.open();
    write(&mut json);
    json.close();
    serde_json::from_str(&json.finish().0).expect("what is written here is JSON")
}
