//! An event that has no sequence number yet.

use std::{borrow::Cow, ops::Range};

use serde_json::Value;
use twilight_model::gateway::Intents;

use super::{kind::EventKind, payload::Arrival, profile::Guild, write::Json};

/// An event: Discord's name for it, and its data.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WorldEvent {
    /// The kind of event.
    pub kind: EventKind,
    /// Discord's name for it, `t` in the payload.
    pub name: &'static str,
    /// The JSON text of `d` in the payload.
    pub data: String,
    /// The parts of `data` that need the message content intent, in ascending order.
    content: Vec<Range<usize>>,
    /// The guild of a GUILD_CREATE, which looks different to each session.
    pub(super) arrived: Option<(Guild, Arrival)>,
    /// Whether it is an interaction that the bot has not offered.
    pub(super) is_invented: bool,
}

impl WorldEvent {
    pub(super) fn new(kind: EventKind, json: Json) -> Self {
        let (data, content) = json.finish();
        Self { kind, name: kind.name(), data, content, arrived: None, is_invented: false }
    }

    /// An event with this data.
    pub(crate) fn of(kind: EventKind, data: &Value) -> Self {
        Self { data: data.to_string(), ..Self::new(kind, Json::default()) }
    }

    /// Shows a message's content only to sessions with the intent for it.
    pub(crate) fn protect(&mut self, content: &Value) {
        let key = "\"content\":";
        let value = content.to_string();
        let start = self.data.find(&format!("{key}{value}")).map(|at| at + key.len());
        self.content.extend(start.map(|start| start..start + value.len()));
    }

    /// The data for a session with these intents. `None` if no intent includes the event. Without `MESSAGE_CONTENT`, a
    /// message has no content, attachments, embeds or poll.
    #[must_use]
    pub fn data_for(&self, intents: u64) -> Option<Cow<'_, str>> {
        if !self.kind.reaches(intents) {
            return None;
        }
        if intents & Intents::MESSAGE_CONTENT.bits() != 0 || self.content.is_empty() {
            return Some(Cow::Borrowed(&self.data));
        }
        Some(Cow::Owned(self.without_content()))
    }

    fn without_content(&self) -> String {
        let mut text = String::with_capacity(self.data.len());
        let mut kept = 0;
        for range in &self.content {
            text.push_str(&self.data[kept..range.start]);
            match self.data.as_bytes()[range.start] {
                b'"' => text.push_str("\"\""),
                b'[' => text.push_str("[]"),
                // Discord leaves out the whole `poll` field (discord-api-docs #6869).
                _ => text.truncate(text.rfind(',').unwrap_or(text.len())),
            }
            kept = range.end;
        }
        text.push_str(&self.data[kept..]);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_intent_content_is_empty_and_a_poll_is_left_out() {
        let mut json = Json::default();
        json.open();
        json.number("type", 0);
        let start = json.next_value("content");
        json.string("content", "hello");
        json.mark_content(start);
        let start = json.next_value("poll");
        json.open_field("poll");
        json.number("layout_type", 1);
        json.close();
        json.mark_content(start);
        json.number("flags", 0);
        json.close();
        let event = WorldEvent::new(EventKind::MessageCreate, json);

        let seen = event.data_for(Intents::GUILD_MESSAGES.bits()).unwrap();

        assert_eq!(seen, r#"{"type":0,"content":"","flags":0}"#);
    }
}
