//! An event, as a handler gets it.

use std::sync::Arc;

use serde::de::DeserializeSeed as _;
use thiserror::Error;
use twilight_model::gateway::event::{
    DispatchEvent, DispatchEventWithTypeDeserializer, EventType, GatewayEvent,
    GatewayEventDeserializer,
};

use super::{one_pass, route::guild_of};
use apolo_base::model::{GuildId, data_within};
use apolo_discord::gateway::EventName;

/// An event from Discord: its name, its JSON and, unless the bot wants raw events only, its typed form.
#[derive(Debug)]
pub struct Event {
    name: EventName,
    raw: Arc<String>,
    typed: Option<Box<DispatchEvent>>,
}

/// The payload does not fit twilight's types.
#[derive(Debug, Error)]
#[error("could not decode the event: {0}")]
pub struct DecodeError(String);

impl Event {
    /// Creates an event without decoding it.
    #[must_use]
    pub const fn undecoded(name: EventName, raw: Arc<String>) -> Self {
        Self { name, raw, typed: None }
    }

    /// A copy of the event that is not decoded.
    #[doc(hidden)]
    pub fn raw_copy(&self) -> Self {
        Self::undecoded(self.name.clone(), Arc::clone(&self.raw))
    }

    /// Decodes the event. If that fails, the error contains the event in its raw form.
    pub(crate) fn decode(name: EventName, raw: Arc<String>) -> Result<Self, (Self, DecodeError)> {
        // An unknown type is not an error, because Discord may add types at any time. RATE_LIMITED stays raw too:
        // twilight 0.18 expects its `meta` in a form that Discord does not send.
        if matches!(name.kind(), None | Some(EventType::RateLimited)) {
            return Ok(Self::undecoded(name, raw));
        }
        let decoded = match data_of(name.as_str(), &raw).and_then(|data| decode_data(&name, data)) {
            Some(typed) => Ok(typed),
            None => decode(&name, &raw),
        };
        match decoded {
            Ok(typed) => Ok(Self { name, raw, typed: Some(typed) }),
            Err(error) => Err((Self::undecoded(name, raw), error)),
        }
    }

    /// Discord's name of the event, such as `MESSAGE_CREATE`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// The whole payload: `{"op":0,"s":…,"t":…,"d":…}`.
    #[must_use]
    pub fn raw(&self) -> &str {
        &self.raw
    }

    /// The event's data (the payload's `d`), as JSON.
    #[must_use]
    pub fn data(&self) -> Option<&str> {
        data_of(self.name(), &self.raw).or_else(|| data_within(&self.raw))
    }

    /// The guild that the event belongs to, if any. It is read from the JSON, so it is known even if the event can't be
    /// decoded.
    #[must_use]
    pub fn guild(&self) -> Option<GuildId> {
        guild_of(self.name(), self.raw())
    }

    /// The event in twilight's types. `None` if the bot wants raw events, if twilight does not know the type, or if the
    /// payload could not be decoded.
    #[must_use]
    pub fn typed(&self) -> Option<&DispatchEvent> {
        self.typed.as_deref()
    }

    /// The event in twilight's types, by value.
    #[must_use]
    pub fn into_typed(self) -> Option<DispatchEvent> {
        self.typed.map(|typed| *typed)
    }
}

/// Returns the `d` of an event if the payload has the layout that Discord uses: `{"t":"NAME","s":7,"op":0,"d":…}`.
fn data_of<'a>(name: &str, raw: &'a str) -> Option<&'a str> {
    let rest = raw.strip_prefix(r#"{"t":""#)?.strip_prefix(name)?.strip_prefix(r#"","s":"#)?;
    let rest = rest.get(rest.bytes().take_while(u8::is_ascii_digit).count()..)?;
    let data = rest.strip_prefix(r#","op":0,"d":"#)?.strip_suffix('}')?;
    // Otherwise, another field may follow the data. If that is an object too, only a scan would notice it.
    data.ends_with('}').then_some(data)
}

/// Decodes the events for which twilight 0.18 has types, but which it does not find by their names.
fn decode_forgotten(name: &EventName, data: &str) -> Option<serde_json::Result<DispatchEvent>> {
    match name.kind()? {
        EventType::EntitlementDelete => {
            Some(serde_json::from_str(data).map(DispatchEvent::EntitlementDelete))
        }
        EventType::EntitlementUpdate => {
            Some(serde_json::from_str(data).map(DispatchEvent::EntitlementUpdate))
        }
        _ => None,
    }
}

/// Decodes the event without reading the envelope again. Returns `None` on any problem, and leaves it to [`decode`] to
/// say what is wrong.
fn decode_data(name: &EventName, data: &str) -> Option<Box<DispatchEvent>> {
    match name.kind()? {
        EventType::MessageCreate => return one_pass::message_create(data).map(Box::new),
        EventType::GuildCreate => return one_pass::guild_create(data).map(Box::new),
        _ => {}
    }
    if let Some(event) = decode_forgotten(name, data) {
        return event.ok().map(Box::new);
    }
    let mut json = serde_json::Deserializer::from_str(data);
    let event =
        DispatchEventWithTypeDeserializer::new(name.as_str()).deserialize(&mut json).ok()?;
    json.end().ok()?;
    Some(Box::new(event))
}

fn decode(name: &EventName, raw: &str) -> Result<Box<DispatchEvent>, DecodeError> {
    if let Some(event) = data_within(raw).and_then(|data| decode_forgotten(name, data)) {
        return event.map(Box::new).map_err(|error| DecodeError(error.to_string()));
    }
    let envelope = GatewayEventDeserializer::from_json(raw)
        .ok_or_else(|| DecodeError("no opcode".to_owned()))?;
    let mut json = serde_json::Deserializer::from_str(raw);
    match envelope.deserialize(&mut json) {
        Ok(GatewayEvent::Dispatch(_, event)) => Ok(Box::new(event)),
        Ok(
            GatewayEvent::Heartbeat
            | GatewayEvent::HeartbeatAck
            | GatewayEvent::Hello(_)
            | GatewayEvent::InvalidateSession(_)
            | GatewayEvent::Reconnect,
        ) => Err(DecodeError("not a dispatch".to_owned())),
        Err(error) => Err(DecodeError(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(name: &str, raw: &str) -> Result<Event, (Event, DecodeError)> {
        Event::decode(EventName::new(name), Arc::new(raw.to_owned()))
    }

    #[test]
    fn a_known_event_is_typed_and_keeps_its_json() {
        let raw = r#"{"op":0,"s":2,"t":"RESUMED","d":{}}"#;

        let event = decoded("RESUMED", raw).unwrap();

        assert_eq!((event.name(), event.raw()), ("RESUMED", raw));
        assert!(matches!(event.typed(), Some(DispatchEvent::Resumed)));
    }

    #[test]
    fn an_event_of_an_unknown_type_is_handed_over_raw() {
        let event = decoded("NEW_THING", r#"{"op":0,"s":2,"t":"NEW_THING","d":{}}"#).unwrap();

        assert!(event.typed().is_none());
    }

    #[test]
    fn an_event_is_the_same_whether_or_not_its_envelope_is_in_discords_form() {
        let data = r#"{"channel_id":"1","guild_id":"2","timestamp":3,"user_id":"4"}"#;
        let [discords, other, more] = [
            format!(r#"{{"t":"TYPING_START","s":7,"op":0,"d":{data}}}"#),
            format!(r#"{{"op":0,"s":7,"d":{data},"t":"TYPING_START"}}"#),
            format!(r#"{{"t":"TYPING_START","s":7,"op":0,"d":{data},"x":{{}}}}"#),
        ];
        let typed = |raw: &str| decoded("TYPING_START", raw).unwrap().into_typed().unwrap();

        assert_eq!(data_of("TYPING_START", &discords), Some(data));
        assert_eq!(data_of("TYPING_START", &other), None);
        assert_eq!(typed(&discords), typed(&other));
        assert_eq!(typed(&discords), typed(&more));
    }

    #[test]
    fn a_field_after_the_data_is_not_a_part_of_it() {
        let raw = r#"{"t":"NEW_THING","s":7,"op":0,"d":{"a":1},"_trace":["x"]}"#;

        assert_eq!(decoded("NEW_THING", raw).unwrap().data(), Some(r#"{"a":1}"#));
    }

    #[test]
    fn an_unusual_end_of_a_payload_is_judged_as_by_the_full_decoder() {
        for raw in [
            r#"{"t":"RESUMED","s":7,"op":0,"d":{}}}"#,
            r#"{"t":"RESUMED","s":7,"op":0,"d":{},"d":{}}"#,
            r#"{"t":"RESUMED","s":7,"op":0,"d":{}"#,
            r#"{"t":"TYPING_START","s":7,"op":0,"d":{}}"#,
        ] {
            let name = if raw.contains("RESUMED") { "RESUMED" } else { "TYPING_START" };

            let whole = decode(&EventName::new(name), raw);
            assert_eq!(decoded(name, raw).is_ok(), whole.is_ok(), "{raw}");
        }
    }

    /// All events in Discord's documentation ("Gateway Events", August 2026) for which twilight 0.18 has a type.
    const TYPED: &str = "APPLICATION_COMMAND_PERMISSIONS_UPDATE AUTO_MODERATION_ACTION_EXECUTION \
        AUTO_MODERATION_RULE_CREATE AUTO_MODERATION_RULE_DELETE AUTO_MODERATION_RULE_UPDATE CHANNEL_CREATE \
        CHANNEL_DELETE CHANNEL_PINS_UPDATE CHANNEL_UPDATE ENTITLEMENT_CREATE ENTITLEMENT_DELETE ENTITLEMENT_UPDATE \
        GUILD_AUDIT_LOG_ENTRY_CREATE GUILD_BAN_ADD GUILD_BAN_REMOVE GUILD_CREATE GUILD_DELETE GUILD_EMOJIS_UPDATE \
        GUILD_INTEGRATIONS_UPDATE GUILD_MEMBERS_CHUNK GUILD_MEMBER_ADD GUILD_MEMBER_REMOVE GUILD_MEMBER_UPDATE \
        GUILD_ROLE_CREATE GUILD_ROLE_DELETE GUILD_ROLE_UPDATE GUILD_SCHEDULED_EVENT_CREATE \
        GUILD_SCHEDULED_EVENT_DELETE GUILD_SCHEDULED_EVENT_UPDATE GUILD_SCHEDULED_EVENT_USER_ADD \
        GUILD_SCHEDULED_EVENT_USER_REMOVE GUILD_STICKERS_UPDATE GUILD_UPDATE INTEGRATION_CREATE INTEGRATION_DELETE \
        INTEGRATION_UPDATE INTERACTION_CREATE INVITE_CREATE INVITE_DELETE MESSAGE_CREATE MESSAGE_DELETE \
        MESSAGE_DELETE_BULK MESSAGE_POLL_VOTE_ADD MESSAGE_POLL_VOTE_REMOVE MESSAGE_REACTION_ADD \
        MESSAGE_REACTION_REMOVE MESSAGE_REACTION_REMOVE_ALL MESSAGE_REACTION_REMOVE_EMOJI MESSAGE_UPDATE \
        PRESENCE_UPDATE READY RESUMED STAGE_INSTANCE_CREATE STAGE_INSTANCE_DELETE STAGE_INSTANCE_UPDATE \
        SUBSCRIPTION_CREATE SUBSCRIPTION_DELETE SUBSCRIPTION_UPDATE THREAD_CREATE THREAD_DELETE THREAD_LIST_SYNC \
        THREAD_MEMBERS_UPDATE THREAD_MEMBER_UPDATE THREAD_UPDATE TYPING_START USER_UPDATE VOICE_SERVER_UPDATE \
        VOICE_STATE_UPDATE WEBHOOKS_UPDATE";

    /// All others, which are delivered raw.
    const RAW: &str = "GUILD_SOUNDBOARD_SOUNDS_UPDATE GUILD_SOUNDBOARD_SOUND_CREATE GUILD_SOUNDBOARD_SOUND_DELETE \
        GUILD_SOUNDBOARD_SOUND_UPDATE RATE_LIMITED SOUNDBOARD_SOUNDS VOICE_CHANNEL_EFFECT_SEND";

    #[test]
    fn every_documented_dispatch_is_typed_where_twilight_has_a_type() {
        for name in TYPED.split_whitespace() {
            // No event looks like this. But if twilight finds the type by its name, the error is about the content, not
            // the name.
            let raw = format!(r#"{{"t":"{name}","s":2,"op":0,"d":0}}"#);
            let found = decoded(name, &raw);

            let known = match &found {
                Ok(event) => event.typed().is_some(),
                Err((_, error)) => !error.to_string().contains("unknown variant"),
            };
            assert!(known, "{name}: {found:?}");
        }
        for name in RAW.split_whitespace() {
            let raw = format!(r#"{{"t":"{name}","s":2,"op":0,"d":{{}}}}"#);

            assert!(decoded(name, &raw).unwrap().typed().is_none(), "{name}");
        }
    }

    #[test]
    fn entitlements_and_stickers_that_change_are_typed() {
        let entitlement = r#"{"id":"1","sku_id":"2","application_id":"3","user_id":"4","type":8,"deleted":false}"#;
        let stickers = r#"{"guild_id":"1","stickers":[]}"#;
        for (name, data) in [
            ("ENTITLEMENT_UPDATE", entitlement),
            ("ENTITLEMENT_DELETE", entitlement),
            ("GUILD_STICKERS_UPDATE", stickers),
        ] {
            for raw in [
                format!(r#"{{"t":"{name}","s":2,"op":0,"d":{data}}}"#),
                format!(r#"{{"op":0,"s":2,"d":{data},"t":"{name}"}}"#),
            ] {
                let event = decoded(name, &raw).unwrap();

                assert!(event.typed().is_some(), "{raw}");
            }
        }
    }

    #[test]
    fn a_known_event_of_the_wrong_shape_comes_back_with_its_json() {
        let raw = r#"{"op":0,"s":2,"t":"MESSAGE_CREATE","d":{"id":[]}}"#;

        let (event, error) = decoded("MESSAGE_CREATE", raw).unwrap_err();

        assert_eq!(event.raw(), raw);
        assert!(error.to_string().starts_with("could not decode the event: "));
    }
}
