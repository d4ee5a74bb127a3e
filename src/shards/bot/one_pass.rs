//! Decodes the most frequent and the largest events in one pass.
//!
//! twilight's `MessageCreate` and `GuildCreate` use serde's `flatten` and `untagged`, which first copy the whole event
//! into a tree of values. That takes as long as the decoding itself. The functions here give the same results without
//! the copy. If they return `None`, twilight decides.

use std::fmt;

use serde::de::{
    Deserialize as _, DeserializeSeed, Deserializer as _, MapAccess, Visitor,
    value::{BorrowedStrDeserializer, MapAccessDeserializer},
};
use twilight_model::{
    channel::{ChannelType, Message},
    gateway::{
        event::DispatchEvent,
        payload::incoming::{GuildCreate, MessageCreate},
    },
    guild::Guild,
};

/// Decodes the data of a MESSAGE_CREATE.
pub(super) fn message_create(data: &str) -> Option<DispatchEvent> {
    let mut json = serde_json::Deserializer::from_str(data);
    let message = json.deserialize_map(MessageVisitor).ok()?;
    json.end().ok()?;
    Some(DispatchEvent::MessageCreate(message))
}

/// Decodes the data of a GUILD_CREATE, unless the guild is unavailable.
pub(super) fn guild_create(data: &str) -> Option<DispatchEvent> {
    let guild: Guild = serde_json::from_str(data).ok()?;
    (guild.unavailable != Some(true))
        .then(|| DispatchEvent::GuildCreate(Box::new(GuildCreate::Available(guild))))
}

struct MessageVisitor;

impl<'de> Visitor<'de> for MessageVisitor {
    type Value = Box<MessageCreate>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a message")
    }

    fn visit_map<A: MapAccess<'de>>(self, all: A) -> Result<Self::Value, A::Error> {
        let mut fields = MessageFields { all, channel_type: None };
        let message = Message::deserialize(MapAccessDeserializer::new(&mut fields))?;
        Ok(Box::new(MessageCreate { channel_type: fields.channel_type, message }))
    }
}

/// The fields of a MESSAGE_CREATE. Keeps the one that is not part of the message.
struct MessageFields<A> {
    all: A,
    channel_type: Option<ChannelType>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for MessageFields<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.all.next_key::<&str>()? {
            if key != "channel_type" {
                return seed.deserialize(BorrowedStrDeserializer::new(key)).map(Some);
            }
            self.channel_type = self.all.next_value()?;
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.all.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: &str = r#""id":"1","channel_id":"2","type":0,"content":"a\nb","tts":false,"pinned":false,
        "author":{"id":"3","username":"a","discriminator":"0"},"timestamp":"2026-01-01T00:00:00.000000+00:00",
        "attachments":[],"embeds":[],"mentions":[],"mention_roles":[],"mention_everyone":false"#;

    #[test]
    fn a_message_has_its_own_channel_type_at_any_position() {
        for (before, after) in [
            ("", ""),
            (r#""channel_type":11,"#, ""),
            ("", r#","channel_type":1"#),
            ("", r#","channel_type":null"#),
            (r#""unknown":{"channel_type":5},"#, ""),
        ] {
            let data = format!("{{{before}{MESSAGE}{after}}}");
            let twilights = DispatchEvent::MessageCreate(serde_json::from_str(&data).unwrap());

            assert_eq!(message_create(&data), Some(twilights), "{data}");
        }
    }

    #[test]
    fn unusual_events_are_left_to_twilight() {
        assert_eq!(message_create(&format!(r#"{{{MESSAGE}}},"x":{{}}"#)), None);
        assert_eq!(message_create(&format!(r#"{{{MESSAGE},"\u0078":1}}"#)), None);
        assert_eq!(guild_create(r#"{"id":"1","unavailable":true}"#), None);
    }
}
