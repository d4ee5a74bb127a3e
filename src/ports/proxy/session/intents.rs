//! Gives a process only the events and the content that its own intents would bring, if the cluster has more. Pure.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json, value::RawValue};

use apolo_discord::gateway::{Intents, intents_needed};

/// The parts of a guild that only the events of one intent change.
const PARTS: [(&str, Intents); 4] = [
    ("emojis", Intents::GUILD_EMOJIS_AND_STICKERS),
    ("stickers", Intents::GUILD_EMOJIS_AND_STICKERS),
    ("soundboard_sounds", Intents::GUILD_EMOJIS_AND_STICKERS),
    ("guild_scheduled_events", Intents::GUILD_SCHEDULED_EVENTS),
];

/// A process's intents.
#[derive(Clone, Copy, Debug)]
pub(super) struct IntentFilter {
    own: Intents,
    /// Those of the cluster that the process has not asked for.
    missing: Intents,
}

impl IntentFilter {
    pub(super) const fn new(own: u64, cluster: u64) -> Self {
        Self {
            own: Intents::from_bits_truncate(own),
            missing: Intents::from_bits_truncate(cluster & !own),
        }
    }

    /// Whether the process gets guilds after its READY.
    pub(super) const fn gets_guilds(self) -> bool {
        !self.missing.contains(Intents::GUILDS)
    }

    /// The parts of a guild whose changes the cluster gets, and the process does not.
    pub(super) fn unheard_parts(self) -> impl Iterator<Item = &'static str> {
        PARTS
            .into_iter()
            .filter(move |(_, intents)| self.missing.contains(*intents))
            .map(|(part, _)| part)
    }

    /// A process gets a guild as it was before its waiting events, but gets no events for the `unheard_parts`. So this
    /// takes those parts from the guild's `newest` state. `None` if that changes nothing.
    pub(super) fn with_unheard_parts(self, guild: &str, newest: &str) -> Option<String> {
        let mut guild: BTreeMap<&str, &RawValue> = serde_json::from_str(guild).ok()?;
        let newest: BTreeMap<&str, &RawValue> = serde_json::from_str(newest).ok()?;
        let mut is_changed = false;
        for part in self.unheard_parts() {
            if let Some((old, new)) = guild.get_mut(part).zip(newest.get(part)) {
                is_changed |= std::mem::replace(old, *new).get() != new.get();
            }
        }
        if is_changed { serde_json::to_string(&guild).ok() } else { None }
    }

    /// Whether the process gets an event. `bot` is the id of its user.
    pub(super) fn admits(self, name: &str, has_guild: bool, data: &str, bot: &str) -> bool {
        if self.missing.is_empty() {
            return true;
        }
        let needed = intents_needed(name, has_guild);
        if needed.is_empty() || self.own.intersects(needed) {
            return true;
        }
        // Changes of the bot's own member come without the intent for members.
        let is_own = |data: Value| match name {
            "GUILD_MEMBER_UPDATE" => data["user"]["id"] == bot,
            _ => {
                let list = |key: &str| data[key].as_array().into_iter().flatten();
                list("added_members").any(|member| member["user_id"] == bot)
                    || list("removed_member_ids").any(|user_id| user_id == bot)
            }
        };
        matches!(name, "GUILD_MEMBER_UPDATE" | "THREAD_MEMBERS_UPDATE")
            && data.contains(bot)
            && serde_json::from_str(data).is_ok_and(is_own)
    }

    /// The data of an event without the content that the process must not see. `None` if it may see all of it.
    pub(super) fn without_content(self, name: &str, data: &str, bot: &str) -> Option<String> {
        let has_content = matches!(
            name,
            "MESSAGE_CREATE" | "MESSAGE_UPDATE" | "AUTO_MODERATION_ACTION_EXECUTION"
        );
        if !has_content || !self.missing.contains(Intents::MESSAGE_CONTENT) {
            return None;
        }
        let mut data: Map<String, Value> = serde_json::from_str(data).ok()?;
        data.get("guild_id").filter(|guild| !guild.is_null())?;
        if let Some(Value::Object(quoted)) = data.get_mut("referenced_message") {
            hide_content(quoted, bot);
        }
        hide_content(&mut data, bot);
        Some(Value::Object(data).to_string())
    }
}

/// Empties a message, unless the bot has written it or is mentioned in it.
fn hide_content(message: &mut Map<String, Value>, bot: &str) {
    let mentions = message.get("mentions").and_then(Value::as_array).into_iter().flatten();
    if !mentions.chain(message.get("author")).any(|user| user["id"] == bot) {
        empty(message);
    }
}

/// Empties a message, and those that it forwards.
fn empty(message: &mut Map<String, Value>) {
    message.remove("poll");
    for (key, value) in message {
        match key.as_str() {
            "content" | "matched_content" => *value = json!(""),
            "embeds" | "attachments" | "components" => *value = json!([]),
            "message_snapshots" => {
                let snapshots = value.as_array_mut().into_iter().flatten();
                snapshots
                    .filter_map(|snapshot| snapshot.get_mut("message")?.as_object_mut())
                    .for_each(empty);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(own: Intents) -> IntentFilter {
        IntentFilter::new(own.bits(), Intents::all().bits())
    }

    #[test]
    fn a_guild_has_the_newest_of_only_those_parts_that_no_event_will_bring() {
        let guild = r#"{"emojis":[],"guild_scheduled_events":[],"roles":[]}"#;
        let newest = r#"{"emojis":[1],"guild_scheduled_events":[2],"roles":[3]}"#;
        let filter = filter(Intents::GUILDS | Intents::GUILD_SCHEDULED_EVENTS);

        let shown = filter.with_unheard_parts(guild, newest).unwrap();

        assert_eq!(shown, r#"{"emojis":[1],"guild_scheduled_events":[],"roles":[]}"#);
        assert_eq!(filter.with_unheard_parts(newest, newest), None);
    }

    #[test]
    fn a_process_gets_only_the_events_of_its_own_intents() {
        let filter = filter(Intents::GUILDS | Intents::GUILD_MESSAGES);
        let admits = |name, has_guild| filter.admits(name, has_guild, "{}", "7");

        assert!(
            admits("MESSAGE_CREATE", true)
                && admits("INTERACTION_CREATE", false)
                && admits("SOMETHING_NEW", true)
        );
        assert!(
            !admits("MESSAGE_CREATE", false)
                && !admits("TYPING_START", true)
                && !admits("MESSAGE_REACTION_ADD", true)
        );
    }

    #[test]
    fn a_change_of_the_bots_own_member_needs_no_intent() {
        let admits = |user| {
            let data = json!({ "user": { "id": user }, "roles": ["7"] }).to_string();
            filter(Intents::GUILDS).admits("GUILD_MEMBER_UPDATE", true, &data, "7")
        };

        assert_eq!((admits("7"), admits("8")), (true, false));
    }

    #[test]
    fn content_is_hidden_except_in_direct_messages_and_those_for_the_bot() {
        let content = |message: Value| {
            let hidden = filter(Intents::GUILD_MESSAGES).without_content(
                "MESSAGE_CREATE",
                &message.to_string(),
                "7",
            );
            hidden.map_or(message, |text| serde_json::from_str(&text).unwrap())["content"].clone()
        };

        assert_eq!(
            content(json!({ "guild_id": "1", "content": "a", "author": { "id": "8" } })),
            ""
        );
        assert_eq!(
            content(json!({ "guild_id": "1", "content": "a", "mentions": [{ "id": "7" }] })),
            "a"
        );
        assert_eq!(content(json!({ "content": "a", "author": { "id": "8" } })), "a");
    }
}
