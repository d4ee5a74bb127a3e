//! Reads and writes JSON objects, and keeps the fields that a [`Value`] can't hold. Pure.
//!
//! JavaScript that shortens a text often leaves half of a surrogate pair in it. Discord judges such a body.

use std::collections::BTreeMap;

use serde_json::{Value, json, value::RawValue};

/// The only key of an object that stands for such a field. Its value is the field's JSON.
const VERBATIM: &str = "\0verbatim";

/// How many levels of objects are always readable: a payload, its `d`, and the message in that.
const LEVELS: u8 = 3;

/// `None` unless this is a JSON object.
pub(super) fn read_object(bytes: &[u8]) -> Option<Value> {
    read_fields(str::from_utf8(bytes).ok()?, LEVELS)
}

/// The JSON of a value that may have parts from [`read_object`].
pub(super) fn write_value(value: &Value) -> String {
    let Some(fields) = value.as_object() else { return value.to_string() };
    if let Some(text) = value[VERBATIM].as_str()
        && fields.len() == 1
    {
        return text.to_owned();
    }
    let fields = fields.iter().map(|(key, value)| format!("{}:{}", json!(key), write_value(value)));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
}

fn read_fields(text: &str, levels: u8) -> Option<Value> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    let read = |text: &str| match serde_json::from_str::<Value>(text) {
        Ok(value) => Some(value),
        Err(_) if levels > 1 && text.starts_with('{') => read_fields(text, levels - 1),
        Err(_) => Some(json!({ VERBATIM: text })),
    };
    fields.into_iter().map(|(key, raw)| Some((key, read(raw.get())?))).collect()
}
