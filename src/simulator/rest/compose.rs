//! Makes message objects from what the bot sends. Pure.

use axum::http::StatusCode;
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use serde_json::{Value, json};

use super::{Refusal, body::Sent, invalid};
use crate::{
    http::error,
    world::{elements, id_of, text_of_time},
};
use apolo_base::model::UnixMillis;

/// The maximum length of a message's content, in characters (API docs, "Create Message").
pub(crate) const CONTENT_CHARS_MAX: usize = 2_000;

/// The `flags` bit of a message that only one user sees.
pub(super) const EPHEMERAL: u64 = 1 << 6;

/// The `flags` bit of a message whose content follows later.
pub(crate) const LOADING: u64 = 1 << 7;

/// The `flags` bit of a message that consists of components alone.
const COMPONENTS_V2: u64 = 1 << 15;

/// The `flags` that an edit can set: that one, and the bit that hides embeds.
const EDITABLE: u64 = COMPONENTS_V2 | (1 << 2);

/// The type of a message that replies to another one.
const REPLY: u8 = 19;

pub(crate) fn flags(message: &Value) -> u64 {
    message["flags"].as_u64().unwrap_or(0)
}

/// A message without content.
pub(crate) fn blank((id, channel): (u64, u64), author: &Value, now: UnixMillis) -> Value {
    json!({
        "id": id.to_string(), "channel_id": channel.to_string(), "type": 0, "author": author, "content": "",
        "timestamp": text_of_time(now), "edited_timestamp": null, "tts": false, "pinned": false, "flags": 0,
        "mention_everyone": false, "mentions": [], "mention_roles": [], "attachments": [], "embeds": [], "components": [],
    })
}

/// Fills a blank message.
pub(super) fn fill(message: &mut Value, sent: &Sent) -> Result<(), Refusal> {
    change(message, sent)?;
    let Sent { json, files } = sent;
    let holds = |key: &str| !elements(&json[key]).is_empty();
    let something = ["embeds", "components", "sticker_ids", "attachments"].into_iter().any(holds)
        || json["poll"].is_object()
        || json["message_reference"]["type"] == 1
        || flags(json) & LOADING != 0;
    if message["content"] == "" && files.is_empty() && !something {
        return Err(error(StatusCode::BAD_REQUEST, 50_006, "Cannot send an empty message").into());
    }
    message["flags"] = flags(json).into();
    message["tts"] = (json["tts"] == true).into();
    if !json["nonce"].is_null() {
        message["nonce"] = json["nonce"].clone();
    }
    let mut reference = json["message_reference"].clone();
    if reference.is_object() {
        reference["type"] = reference["type"].as_u64().unwrap_or(0).into();
        if reference["channel_id"].is_null() {
            reference["channel_id"] = message["channel_id"].clone();
        }
        for key in ["message_id", "channel_id", "guild_id"] {
            if let Some(id) = id_of(&reference[key]) {
                reference[key] = id.to_string().into();
            }
        }
        message["type"] = REPLY.into();
        message["message_reference"] = reference;
    }
    Ok(())
}

/// Applies an edit. A field that is left out stays the same, and `null` empties it.
pub(super) fn change(message: &mut Value, Sent { json, files }: &Sent) -> Result<(), Refusal> {
    let has_content =
        json.get("content").unwrap_or_else(|| &message["content"]).as_str() > Some("");
    if has_content && flags(json) & COMPONENTS_V2 != 0 {
        let text = "The 'content' field cannot be used with components V2.";
        return Err(invalid(
            "content",
            "MESSAGE_CANNOT_USE_LEGACY_FIELDS_WITH_COMPONENTS_V2",
            text,
        )
        .into());
    }
    let embeds = objects(&json["embeds"]).map(embed).collect::<Result<Value, Refusal>>()?;
    if let Some(content) = json.get("content").map(|content| content.as_str().unwrap_or_default()) {
        if content.chars().count() > CONTENT_CHARS_MAX {
            let text = "Must be 2000 or fewer in length.";
            return Err(invalid("content", "BASE_TYPE_MAX_LENGTH", text).into());
        }
        message["content"] = content.into();
    }
    if json.get("embeds").is_some() {
        message["embeds"] = embeds;
    }
    if let Some(list) = json.get("components") {
        message["components"] = objects(list).collect();
    }
    number_components(message, &mut 0);
    if !files.is_empty() {
        let [id, channel] = ["id", "channel_id"].map(|key| id_of(&message[key]).unwrap_or(0));
        let file = |(nth, (name, size)): (u64, &(String, usize))| {
            attachment((id + nth, channel), name, *size)
        };
        message["attachments"] = (1..).zip(files).map(file).collect();
    }
    let old = flags(message);
    let new = json["flags"].as_u64();
    message["flags"] = ((new.unwrap_or(old) & EDITABLE) | (old & !(LOADING | EDITABLE))).into();
    Ok(())
}

fn objects(list: &Value) -> impl Iterator<Item = Value> {
    elements(list).iter().filter(|element| element.is_object()).cloned()
}

fn embed(mut embed: Value) -> Result<Value, Refusal> {
    embed["type"] = "rich".into();
    if let Some(time) = embed.get_mut("timestamp") {
        *time = discords_time("timestamp", time)?;
    }
    Ok(embed)
}

/// Discord takes any time in ISO 8601, and sends it in one form. twilight reads no other. Without an offset, it is UTC.
pub(super) fn discords_time(field: &str, given: &Value) -> Result<Value, Refusal> {
    if given.is_null() {
        return Ok(Value::Null);
    }
    let text = given.as_str().unwrap_or_default();
    let in_utc = text.parse::<Timestamp>().map(|at| Offset::UTC.to_datetime(at));
    let Ok(at) = in_utc.or_else(|_| text.parse::<DateTime>()) else {
        return Err(invalid(field, "DATE_TIME_TYPE_PARSE", "Should be ISO8601.").into());
    };
    Ok(format!("{at:.6}+00:00").into())
}

/// A file's description. Its bytes are not kept.
pub(crate) fn attachment((id, channel): (u64, u64), name: &str, size: usize) -> Value {
    let url = format!("https://cdn.discordapp.com/attachments/{channel}/{id}/{name}");
    json!({ "id": id.to_string(), "filename": name, "size": size, "url": url, "proxy_url": url })
}

/// Gives an id to each component that has none, as Discord does.
pub(super) fn number_components(parent: &mut Value, last: &mut u64) {
    for key in ["components", "component", "accessory"] {
        let children = match parent.get_mut(key) {
            Some(Value::Array(list)) => list.as_mut_slice(),
            Some(child) => std::slice::from_mut(child),
            None => continue,
        };
        for child in children.iter_mut().filter(|child| child.is_object()) {
            let id = child["id"].as_u64().unwrap_or_else(|| last.saturating_add(1));
            child["id"] = id.into();
            *last = id.max(*last);
            number_components(child, last);
        }
    }
}
