//! Compares the scanners of events with `serde_json`, and the quick ways to decode events with twilight's.

use std::sync::Arc;

use twilight_model::gateway::{
    event::DispatchEvent,
    payload::incoming::{GuildCreate, MessageCreate},
};

use super::{Event, one_pass};
use apolo_base::model::data_within;
use apolo_base::model::{
    GuildId,
    fuzz::{parsed, reference},
};
use apolo_discord::gateway::EventName;

/// Finds the data and the guild of a payload, and decodes it.
#[doc(hidden)]
pub fn payload(text: &str) {
    let name = text.split('"').nth(3).unwrap_or_default();
    let decoded = Event::decode(EventName::new(name), Arc::new(text.to_owned()));
    let event = decoded.unwrap_or_else(|(event, _)| event);
    let data = event.data();
    let within = data_within(text);
    let guild = event.guild();

    let Some(value) = reference(text) else { return };
    assert_eq!(within.map(parsed).as_ref(), value.get("d"));
    // Only a scan of the whole event would notice another object after its data.
    let mut fields = value.as_object().into_iter().flatten();
    if fields.all(|(name, field)| name == "d" || !field.is_object()) {
        assert_eq!(data.map(parsed).as_ref(), value.get("d"));
    }
    let is_guild = matches!(name, "GUILD_CREATE" | "GUILD_UPDATE" | "GUILD_DELETE");
    let id = value["d"][if is_guild { "id" } else { "guild_id" }].as_str();
    assert_eq!(guild, id.and_then(|id| id.parse().ok()).map(GuildId));

    let data = within.unwrap_or_default();
    if let Some(DispatchEvent::MessageCreate(quick)) = one_pass::message_create(data) {
        assert!(
            serde_json::from_str::<MessageCreate>(data).ok().is_none_or(|parsed| parsed == *quick)
        );
    }
    if let Some(DispatchEvent::GuildCreate(quick)) = one_pass::guild_create(data) {
        assert!(
            serde_json::from_str::<GuildCreate>(data).ok().is_none_or(|parsed| parsed == *quick)
        );
    }
}
