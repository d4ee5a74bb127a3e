//! Recognises the same event in two sessions. Pure.

use ring::digest::{Context, SHA256};
use serde_json::Value;

use crate::agent::tap::EventTag;
use crate::bot::guild_of;
use apolo_base::model::{data_within, field_of};
use apolo_discord::gateway::{Intents, intents_needed};

/// Whether an event answers a command, so that only one session gets it.
pub(super) fn is_answer(name: &str) -> bool {
    matches!(
        name,
        "GUILD_MEMBERS_CHUNK"
            | "SOUNDBOARD_SOUNDS"
            | "CHANNEL_INFO"
            | "RATE_LIMITED"
            | "VOICE_SERVER_UPDATE"
    )
}

/// A hash that is equal in both sessions, whose intents are given. `None` for an event that only one of them gets.
///
/// Nodes of different versions compare these, so the hash of an event changes only with the data format.
pub fn fingerprint(name: &str, json: &str, intents: [Intents; 2]) -> Option<u64> {
    hash_event(name, json, intents).map(|hash| EventTag::of_name(name).put_into(hash))
}

fn hash_event(name: &str, json: &str, [old, new]: [Intents; 2]) -> Option<u64> {
    if is_answer(name) || matches!(name, "READY" | "RESUMED") {
        return None;
    }
    if old != new {
        let needed = intents_needed(name, guild_of(name, json).is_some());
        let both_get_it = needed.is_empty() || needed.intersects(old) && needed.intersects(new);
        if !both_get_it {
            return None;
        }
    }
    // The other fields of these depend on the session's intents, or on the time at which they are sent.
    let fields: &[&str] = match name {
        "MESSAGE_CREATE" | "INTERACTION_CREATE" => &["id"],
        "MESSAGE_UPDATE" => &["id", "edited_timestamp"],
        "GUILD_CREATE" => &["id"],
        _ => &[],
    };
    let mut hash = Context::new(&SHA256);
    hash.update(name.as_bytes());
    if fields.is_empty() {
        let data = data_within(json).unwrap_or_default();
        let sorted = with_sorted_keys(data);
        hash.update(sorted.as_deref().unwrap_or(data.as_bytes()));
    }
    fields.iter().filter_map(|field| field_of(json, field)).for_each(|value| hash.update(value));
    hash.finish().as_ref().first_chunk().copied().map(u64::from_le_bytes)
}

/// The JSON with sorted keys, without spaces, and with uniform escapes.
fn with_sorted_keys(data: &str) -> Option<Vec<u8>> {
    let mut value: Value = serde_json::from_str(data).ok()?;
    value.sort_all_objects();
    serde_json::to_vec(&value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str, sequence: u64, data: &str) -> Option<u64> {
        let json = format!(r#"{{"t":"{name}","s":{sequence},"op":0,"d":{data}}}"#);
        let intents = [Intents::GUILDS | Intents::GUILD_MESSAGES, Intents::all()];
        fingerprint(name, &json, intents)
    }

    #[test]
    fn the_order_of_keys_and_the_spelling_of_json_change_no_fingerprint() {
        let role = |data| of("GUILD_ROLE_UPDATE", 3, data).unwrap();

        let plain = role(r#"{"guild_id":"1","role":{"id":"2","name":"a"}}"#);

        assert_eq!(plain, role(r#"{"role": {"name":"\u0061", "id":"2"}, "guild_id":"1"}"#));
        assert_ne!(plain, role(r#"{"guild_id":"1","role":{"id":"a","name":"2"}}"#));
    }

    #[test]
    fn a_fingerprint_keeps_its_value() {
        let value = fingerprint("X", r#"{"d":{"b":1,"a":2}}"#, [Intents::all(); 2]);

        assert_eq!(value, Some(0x0058_3d24_6a52_695d));
    }

    #[test]
    fn an_event_has_the_same_fingerprint_in_every_session_and_other_events_do_not() {
        let role = of("GUILD_ROLE_DELETE", 3, r#"{"guild_id":"1","role_id":"2"}"#);

        assert_eq!(role, of("GUILD_ROLE_DELETE", 90, r#"{"guild_id":"1","role_id":"2"}"#));
        assert_ne!(role, of("GUILD_ROLE_DELETE", 3, r#"{"guild_id":"1","role_id":"3"}"#));
        assert_ne!(role, of("GUILD_ROLE_UPDATE", 3, r#"{"guild_id":"1","role_id":"2"}"#));
    }

    #[test]
    fn a_message_is_recognised_with_and_without_its_content() {
        let message = |data| of("MESSAGE_CREATE", 3, data).unwrap();

        let whole = message(r#"{"content":"hi","id":"7","guild_id":"1"}"#);

        assert_eq!(whole, message(r#"{"content":"","id":"7","guild_id":"1"}"#));
        assert_ne!(whole, message(r#"{"content":"hi","id":"8","guild_id":"1"}"#));
    }

    #[test]
    fn events_that_only_one_session_gets_are_not_compared() {
        for name in ["READY", "RESUMED", "GUILD_MEMBERS_CHUNK", "PRESENCE_UPDATE"] {
            assert_eq!(of(name, 1, r#"{"guild_id":"1"}"#), None, "{name}");
        }
    }
}
