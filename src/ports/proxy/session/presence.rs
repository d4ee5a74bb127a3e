//! The presence that a bot asks for, as Discord must get it. Pure.

use serde_json::{Value, json};

/// The gateway command that sets this presence.
pub(super) fn presence_command(presence: Value) -> String {
    json!({ "op": 3, "d": in_full(presence) }).to_string()
}

/// The presence in the form that Discord documents. IDENTIFY is more lenient than opcode 3, and libraries rely on that:
/// they leave out the status, and write `game` as in older versions of the API.
pub(super) fn in_full(mut presence: Value) -> Value {
    let Some(fields) = presence.as_object_mut() else { return presence };
    fields.retain(|_, value| !is_unset(value));
    // discordgo writes a game without a name if the bot has set none.
    let is_shown = |game: &Value| !is_unset(&game["name"]) || !is_unset(&game["state"]);
    let games = Vec::from_iter(fields.remove("game").filter(is_shown));
    for (key, value) in [
        ("since", Value::Null),
        ("afk", false.into()),
        ("activities", json!(games)),
        ("status", "online".into()),
    ] {
        fields.entry(key).or_insert(value);
    }
    presence
}

/// The presence that an IDENTIFY asks for, unless the bot has set none. Eris identifies as `offline` by default, and its
/// bots are online all the same. As an update, that status would hide them.
pub(super) fn of_identify(mut presence: Value) -> Option<Value> {
    if let Some(status) = presence.get_mut("status").filter(|status| **status == "offline") {
        *status = "online".into();
    }
    (!is_empty(&presence)).then_some(presence)
}

/// Whether this is what libraries send if the bot has set no presence: online, without activities, and not afk.
fn is_empty(presence: &Value) -> bool {
    let full = in_full(presence.clone());
    let has_no_activity = full["activities"].as_array().is_some_and(Vec::is_empty);
    full.is_null() || full["status"] == "online" && has_no_activity && full["afk"] == false
}

fn is_unset(value: &Value) -> bool {
    value.is_null() || value == ""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_presence_without_a_status_is_online() {
        let online = json!({ "status": "online", "activities": [], "since": null, "afk": false });

        for presence in [json!({}), json!({ "status": null }), json!({ "status": "" })] {
            assert_eq!(in_full(presence.clone()), online, "{presence}");
        }
    }

    #[test]
    fn the_defaults_of_libraries_are_empty() {
        let defaults = [
            json!(null),
            json!({ "activities": [], "afk": false, "since": null, "status": "online" }),
            json!({ "game": null, "afk": false, "since": 0, "status": null }),
            json!({ "game": { "name": "", "type": 0 }, "afk": false, "since": 0, "status": "" }),
            json!({ "activities": null }),
            json!({ "activities": null, "afk": false, "since": null, "status": "offline" }),
        ];
        for presence in defaults {
            assert_eq!(of_identify(presence.clone()), None, "{presence}");
        }
    }

    #[test]
    fn a_presence_that_the_bot_has_set_is_not_empty() {
        let set = [
            json!({ "status": "dnd" }),
            json!({ "status": "invisible" }),
            json!({ "afk": true }),
            json!({ "game": { "name": "chess", "type": 0 }, "status": null }),
            json!({ "activities": [{ "name": "chess", "type": 0 }], "status": "online" }),
        ];
        for presence in set {
            assert_eq!(of_identify(presence.clone()), Some(presence));
        }
    }
}
