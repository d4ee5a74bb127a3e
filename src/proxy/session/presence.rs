//! The presence that a bot asks for, as Discord must get it. Pure.

use serde_json::{Value, json};

/// The presence in the form that Discord documents. In IDENTIFY, Python libraries still write `game`, as in older
/// versions of the API.
pub(in crate::proxy) fn in_full(mut presence: Value) -> Value {
    if let Some(fields) = presence.as_object_mut() {
        if let Some(game) = fields.remove("game")
            && !fields.contains_key("activities")
        {
            let games = if game.is_null() { json!([]) } else { json!([game]) };
            fields.insert("activities".to_owned(), games);
        }
        for (key, value) in
            [("since", Value::Null), ("afk", false.into()), ("activities", json!([]))]
        {
            fields.entry(key).or_insert(value);
        }
    }
    presence
}
