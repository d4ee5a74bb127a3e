//! Presses buttons, chooses in select menus, and submits modals.

use serde_json::{Value, json};

use super::{
    command::{text, within},
    room::{Interaction, Room},
    say::Say,
    transcript::{EntryKind, TurnKind},
};
use crate::{
    core::lock,
    world::{elements, id_of},
};

/// Discord's types of components (API docs, "Component Types").
mod kind {
    pub(super) const BUTTON: u64 = 2;
    pub(super) const TEXT_INPUT: u64 = 4;
    pub(super) const USER_SELECT: u64 = 5;
    pub(super) const ROLE_SELECT: u64 = 6;
    pub(super) const MENTIONABLE_SELECT: u64 = 7;
    pub(super) const CHANNEL_SELECT: u64 = 8;
    pub(super) const RADIO_GROUP: u64 = 21;
    pub(super) const CHECKBOX_GROUP: u64 = 22;
    pub(super) const CHECKBOX: u64 = 23;
}

/// Uses a component of the given message, or of the latest one that has it.
pub(super) fn press(room: &Room<'_>, custom_id: &str, say: &Say) -> Result<Interaction, String> {
    let found = lock(&room.core.rest.messages)
        .in_chat()
        .filter(|message| say.message_id.as_ref().is_none_or(|id| id_of(id) == id_of(message)))
        .find_map(|message| Some((find(message, custom_id)?.clone(), message.clone())));
    let (component, message) =
        found.ok_or_else(|| format!("no message has the component `{custom_id}`"))?;
    if component["disabled"] == true {
        return Err(format!("the component `{custom_id}` is disabled"));
    }
    let mut data = json!({ "custom_id": custom_id, "component_type": component["type"], "id": component["id"] });
    if component["type"] != kind::BUTTON {
        data["values"] = chosen(room, &component, &say.values, &mut data)?;
    }
    let label =
        [&component["label"], &component["emoji"]["name"]].into_iter().find_map(Value::as_str);
    let label = label.unwrap_or(custom_id).to_owned();
    let channel = id_of(&message["channel_id"]);
    Ok(Interaction { kind: TurnKind::Component, data, channel, message: Some(message), label })
}

/// Submits the latest modal with this id.
pub(super) fn submit(room: &Room<'_>, custom_id: &str, say: &Say) -> Result<Interaction, String> {
    let shown = || {
        let transcript = room.core.chat.0.borrow();
        let mut modals = transcript.entries.iter().filter(|entry| entry.kind == EntryKind::Modal);
        let entry = modals.rfind(|entry| entry.data["custom_id"] == custom_id)?;
        let turn = transcript.turns.iter().find(|turn| entry.turn == Some(turn.id.to_string()))?;
        Some((entry.data.clone(), turn.clone()))
    };
    let (modal, turn) =
        shown().ok_or_else(|| format!("the bot has not shown the modal `{custom_id}`"))?;
    if let Some((name, _)) =
        say.fields.iter().flatten().find(|(name, _)| find(&modal, name).is_none())
    {
        return Err(format!("the modal has no field `{name}`"));
    }
    let mut data = json!({ "custom_id": custom_id });
    data["components"] = filled(room, &modal, say, &mut data)?["components"].take();
    let message = turn.source.and_then(|id| lock(&room.core.rest.messages).find(id));
    let channel = Some(turn.channel);
    let label = text(&modal["title"]);
    Ok(Interaction { kind: TurnKind::Modal, data, channel, message, label })
}

fn find<'a>(parent: &'a Value, custom_id: &str) -> Option<&'a Value> {
    let single = ["component", "accessory"].into_iter().filter_map(|key| parent.get(key));
    let mut children = elements(&parent["components"]).iter().chain(single);
    children.find_map(|child| {
        if child["custom_id"] == custom_id { Some(child) } else { find(child, custom_id) }
    })
}

/// A part of a modal, as it comes back with the user's input.
fn filled(room: &Room<'_>, part: &Value, say: &Say, data: &mut Value) -> Result<Value, String> {
    let mut answer = json!({ "type": part["type"], "id": part["id"] });
    if let Some(children) = part["components"].as_array() {
        let children = children.iter().map(|child| filled(room, child, say, data));
        answer["components"] = children.collect::<Result<_, _>>()?;
    } else if let Some(child) = part.get("component") {
        answer["component"] = filled(room, child, say, data)?;
    } else if let Some(name) = part["custom_id"].as_str() {
        let given = say
            .fields
            .as_ref()
            .and_then(|fields| fields.get(name))
            .unwrap_or_else(|| &part["value"]);
        let (key, value) =
            input(room, part, given, data).map_err(|why| format!("field `{name}`: {why}"))?;
        answer["custom_id"] = name.into();
        answer[key] = value;
    }
    Ok(answer)
}

fn input(
    room: &Room<'_>,
    field: &Value,
    given: &Value,
    data: &mut Value,
) -> Result<(&'static str, Value), String> {
    let values = match given {
        Value::Array(values) => values.as_slice(),
        _ if given.is_null() || given == "" => &[],
        _ => std::slice::from_ref(given),
    };
    Ok(match (field["type"].as_u64().unwrap_or(0), values) {
        (kind::CHECKBOX, _) => ("value", (text(given) == "true").into()),
        (_, []) if field["required"] != false => return Err("it is required".to_owned()),
        (kind::TEXT_INPUT, []) => ("value", "".into()),
        (kind::TEXT_INPUT, _) => {
            within(field, "length", text(given).chars().count() as f64)?;
            ("value", text(given).into())
        }
        (kind::RADIO_GROUP, _) => ("value", values.first().cloned().into()),
        (_, []) => ("values", json!([])),
        _ => ("values", chosen(room, field, values, data)?),
    })
}

fn chosen(
    room: &Room<'_>,
    menu: &Value,
    values: &[Value],
    data: &mut Value,
) -> Result<Value, String> {
    let options = elements(&menu["options"]);
    let usual = if menu["type"] == kind::CHECKBOX_GROUP { options.len() as u64 } else { 1 };
    let least = menu["min_values"].as_u64().unwrap_or(1);
    let most = menu["max_values"].as_u64().unwrap_or(usual);
    if !(least..=most).contains(&(values.len() as u64)) {
        return Err(format!("choose at least {least} and at most {most}"));
    }
    let one = |value: &Value| match menu["type"].as_u64().unwrap_or(0) {
        kind::USER_SELECT => room.resolve(&["members"], value, data),
        kind::ROLE_SELECT => room.resolve(&["roles"], value, data),
        kind::MENTIONABLE_SELECT => room.resolve(&["members", "roles"], value, data),
        kind::CHANNEL_SELECT => room.resolve(&["channels"], value, data),
        _ if options.iter().any(|option| text(&option["value"]) == text(value)) => {
            Ok(text(value).into())
        }
        _ => Err(format!("the menu has no option {value}")),
    };
    values.iter().map(one).collect()
}
