//! Uses a registered command. Like Discord, it refuses options that the command does not allow.

use serde_json::{Value, json};

use super::{
    room::{Interaction, Room},
    say::Say,
    transcript::TurnKind,
};
use crate::{
    core::{SimulatorCore, lock},
    rest::{compose::attachment, offer},
    world::{HOME_CHANNEL, elements, id_of, option_type, owner_id},
};

/// Discord's types of commands.
const SLASH: u64 = 1;
const ON_USER: u64 = 2;

/// The command that a name such as `tag add` belongs to. That of any guild counts, because a bot's settings have the id
/// of a real one.
pub(super) fn find(core: &SimulatorCore, name: &str, say: &Say) -> Option<Value> {
    let first = name.split(' ').next()?;
    let commands = offer(core);
    let named = commands
        .iter()
        .filter(|command| command["name"] == if command["type"] == SLASH { first } else { name });
    named
        .max_by_key(|command| {
            ((command["type"] == SLASH) == say.target.is_none(), id_of(&command["version"]))
        })
        .cloned()
}

pub(super) fn interaction(room: &Room<'_>, name: &str, say: &Say) -> Result<Interaction, String> {
    let command =
        find(room.core, name, say).ok_or_else(|| format!("the bot has not registered /{name}"))?;
    let mut data = json!({ "id": command["id"], "name": command["name"], "type": command["type"] });
    if let Some(guild) = command.get("guild_id") {
        data["guild_id"] = guild.clone();
    }
    if command["type"] == SLASH {
        let path: Vec<_> = name.split_whitespace().skip(1).collect();
        data["options"] = options(room, &command, &path, say, &mut data)?;
    } else if command["type"] == ON_USER {
        let target = say.target.clone().unwrap_or_else(|| owner_id().into());
        data["target_id"] = room.resolve(&["members"], &target, &mut data)?;
    } else {
        let is_it =
            |message: &&Value| say.target.as_ref().is_none_or(|id| id_of(id) == id_of(message));
        let message = lock(&room.core.rest.messages).in_chat().find(is_it).cloned();
        let message = message.ok_or("the chat has no such message")?;
        data["target_id"] = message["id"].clone();
        data["resolved"]["messages"][text(&message["id"])] = message.clone();
    }
    let kind = if say.focused.is_some() { TurnKind::Autocomplete } else { TurnKind::Command };
    Ok(Interaction { kind, data, channel: say.channel(), message: None, label: name.to_owned() })
}

fn options(
    room: &Room<'_>,
    parent: &Value,
    path: &[&str],
    say: &Say,
    data: &mut Value,
) -> Result<Value, String> {
    let declared = elements(&parent["options"]);
    let named = |name: &str| declared.iter().find(|option| option["name"] == name);
    let nested = [option_type::SUB_COMMAND, option_type::SUB_COMMAND_GROUP].map(Some);
    if declared.iter().any(|option| nested.contains(&option["type"].as_u64())) {
        let names: Vec<_> = declared.iter().map(|option| text(&option["name"])).collect();
        let chosen = path.first().and_then(|name| named(name));
        let chosen =
            chosen.ok_or_else(|| format!("expected a subcommand: {}", names.join(", ")))?;
        let inner = options(room, chosen, &path[1..], say, data)?;
        return Ok(json!([{ "name": chosen["name"], "type": chosen["type"], "options": inner }]));
    }
    if let Some(word) = path.first() {
        return Err(format!("there is no subcommand `{word}`; values belong in the options"));
    }
    if let Some(name) = say.options.keys().chain(&say.focused).find(|name| named(name).is_none()) {
        return Err(format!("there is no option `{name}`"));
    }
    let mut filled = Vec::new();
    for option in declared {
        let name = text(&option["name"]);
        let kind = &option["type"];
        let given = say.options.get(&name).filter(|value| !value.is_null());
        if say.focused.as_ref() == Some(&name) {
            let typed = given.map(text).unwrap_or_default();
            filled.push(json!({ "name": name, "type": kind, "value": typed, "focused": true }));
        } else if let Some(given) = given {
            let value = value(room, option, given, data)
                .map_err(|why| format!("option `{name}`: {why}"))?;
            filled.push(json!({ "name": name, "type": kind, "value": value }));
        } else if option["required"] == true && say.focused.is_none() {
            return Err(format!("the option `{name}` is required"));
        }
    }
    Ok(filled.into())
}

fn value(
    room: &Room<'_>,
    option: &Value,
    given: &Value,
    data: &mut Value,
) -> Result<Value, String> {
    let typed = text(given);
    let choices = elements(&option["choices"]);
    if !choices.is_empty() {
        let values = choices.iter().map(|choice| &choice["value"]);
        let is_it = |value: &&Value| {
            **value == typed || (value.is_number() && value.as_f64() == typed.parse().ok())
        };
        let chosen = values.clone().find(is_it).cloned();
        return chosen
            .ok_or_else(|| format!("expected one of {}", values.cloned().collect::<Value>()));
    }
    match option["type"].as_u64().unwrap_or(option_type::STRING) {
        option_type::INTEGER => {
            let number: i64 = typed.parse().map_err(|_| "expected a whole number")?;
            within(option, "value", number as f64).map(|()| number.into())
        }
        option_type::NUMBER => {
            let number = typed
                .parse::<f64>()
                .ok()
                .filter(|number| number.is_finite())
                .ok_or("expected a number")?;
            within(option, "value", number).map(|()| number.into())
        }
        option_type::BOOLEAN => {
            Ok(typed.parse::<bool>().map_err(|_| "expected true or false")?.into())
        }
        option_type::USER => room.resolve(&["members"], given, data),
        option_type::ROLE => room.resolve(&["roles"], given, data),
        option_type::MENTIONABLE => room.resolve(&["members", "roles"], given, data),
        option_type::CHANNEL => {
            let id = room.resolve(&["channels"], given, data)?;
            let types = elements(&option["channel_types"]);
            let fits = types.is_empty()
                || types.contains(&data["resolved"]["channels"][text(&id)]["type"]);
            if fits { Ok(id) } else { Err("the channel has the wrong type".to_owned()) }
        }
        option_type::ATTACHMENT => {
            let id = room.core.rest.new_id();
            data["resolved"]["attachments"][id.to_string()] =
                attachment((id, HOME_CHANNEL), &typed, 0);
            Ok(id.to_string().into())
        }
        _ => within(option, "length", typed.chars().count() as f64).map(|()| typed.into()),
    }
}

/// Checks a number against the fields `min_{what}` and `max_{what}`.
pub(super) fn within(limits: &Value, what: &str, number: f64) -> Result<(), String> {
    match ["min", "max"].map(|end| limits[format!("{end}_{what}")].as_f64()) {
        [Some(least), _] if number < least => Err(format!("the {what} must be at least {least}")),
        [_, Some(most)] if number > most => Err(format!("the {what} must be at most {most}")),
        _ => Ok(()),
    }
}

/// A value as a user would type it.
pub(super) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
