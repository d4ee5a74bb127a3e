//! Finds the guild that a payload belongs to, without decoding it.
//!
//! Events of one guild are handled in order, so the guild is needed when an event may have to wait. Most handlers
//! finish at once, and for their events this search is skipped.
//!
//! The search looks at the members of the payload's `d`, and skips their values. So it does not confuse the event's own
//! `guild_id` with one further inside, such as that of a quoted message.

use apolo_base::model::{GuildId, field_of};

/// Returns the guild of an event with this name, if it has one.
#[doc(hidden)]
pub fn guild_of(name: &str, json: &str) -> Option<GuildId> {
    let key = match name {
        "GUILD_CREATE" | "GUILD_UPDATE" | "GUILD_DELETE" => "id",
        _ => "guild_id",
    };
    let value = field_of(json, key)?;
    let digits = value.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    str::from_utf8(digits).ok()?.parse().ok().map(GuildId)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn guild(name: &str, data: &Value) -> Option<u64> {
        let json = json!({"t": name, "s": 3, "op": 0, "d": data}).to_string();
        guild_of(name, &json).map(|guild| guild.0)
    }

    #[test]
    fn the_guild_of_a_message_is_its_own_and_not_the_quoted_ones() {
        let message = json!({
            "content": "a \"quote\" \\ and {\"guild_id\":\"5\"}",
            "a_message": {"guild_id": "7", "list": [1, [2, {"guild_id": "8"}]]},
            "guild_id": "9",
        });

        assert_eq!(guild("MESSAGE_CREATE", &message), Some(9));
    }

    #[test]
    fn a_guild_event_is_its_own_guild() {
        assert_eq!(guild("GUILD_CREATE", &json!({"channels": [{"id": "1"}], "id": "4"})), Some(4));
    }

    #[test]
    fn a_direct_message_has_no_guild() {
        assert_eq!(guild("MESSAGE_CREATE", &json!({"content": "hi"})), None);
        assert_eq!(guild("MESSAGE_CREATE", &json!({"guild_id": null})), None);
    }

    #[test]
    fn depth_is_bounded() {
        let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        let json = format!(r#"{{"d":{{"a":{deep},"guild_id":"1"}}}}"#);

        assert_eq!(guild_of("MESSAGE_CREATE", &json), None);
    }

    proptest! {
        #[test]
        fn garbage_never_panics(text in ".{0,200}") {
            let _ = guild_of("MESSAGE_CREATE", &text);
            let _ = guild_of("MESSAGE_CREATE", &format!("{{\"d\":{text}"));
        }

        #[test]
        fn the_guild_id_is_found_regardless_of_the_fields_around_it(
            before in ".{0,20}", after in ".{0,20}", number in any::<u32>()
        ) {
            let data = json!({
                "before": [before, number, true, null, {"guild_id": "1"}],
                "guild_id": "42",
                "zz": {"x": after},
            });
            prop_assert_eq!(guild("MESSAGE_CREATE", &data), Some(42));
        }
    }
}
