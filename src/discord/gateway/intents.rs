//! Which intents bring which events.
//!
//! The table is that of Discord's Gateway docs, "List of Intents". An event that is not in it goes to every session.

use twilight_gateway::Intents;

/// The intents of which a session needs one to get an event. Empty if it needs none.
pub fn intents_needed(name: &str, has_guild: bool) -> Intents {
    let either = |guild, direct| if has_guild { guild } else { direct };
    let begins = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    match name {
        "MESSAGE_CREATE" | "MESSAGE_UPDATE" | "MESSAGE_DELETE" | "MESSAGE_DELETE_BULK" => {
            either(Intents::GUILD_MESSAGES, Intents::DIRECT_MESSAGES)
        }
        "TYPING_START" => either(Intents::GUILD_MESSAGE_TYPING, Intents::DIRECT_MESSAGE_TYPING),
        "PRESENCE_UPDATE" => Intents::GUILD_PRESENCES,
        "CHANNEL_PINS_UPDATE" => either(Intents::GUILDS, Intents::DIRECT_MESSAGES),
        "GUILD_MEMBER_ADD"
        | "GUILD_MEMBER_UPDATE"
        | "GUILD_MEMBER_REMOVE"
        | "THREAD_MEMBERS_UPDATE" => Intents::GUILD_MEMBERS,
        "GUILD_AUDIT_LOG_ENTRY_CREATE" | "GUILD_BAN_ADD" | "GUILD_BAN_REMOVE" => {
            Intents::GUILD_MODERATION
        }
        "VOICE_STATE_UPDATE" | "VOICE_CHANNEL_EFFECT_SEND" => Intents::GUILD_VOICE_STATES,
        "WEBHOOKS_UPDATE" => Intents::GUILD_WEBHOOKS,
        "AUTO_MODERATION_ACTION_EXECUTION" => Intents::AUTO_MODERATION_EXECUTION,
        "GUILD_CREATE"
        | "GUILD_UPDATE"
        | "GUILD_DELETE"
        | "CHANNEL_CREATE"
        | "CHANNEL_UPDATE"
        | "CHANNEL_DELETE"
        | "VOICE_CHANNEL_STATUS_UPDATE"
        | "VOICE_CHANNEL_START_TIME_UPDATE" => Intents::GUILDS,
        _ if begins(&["MESSAGE_REACTION_"]) => {
            either(Intents::GUILD_MESSAGE_REACTIONS, Intents::DIRECT_MESSAGE_REACTIONS)
        }
        _ if begins(&["MESSAGE_POLL_VOTE_"]) => {
            either(Intents::GUILD_MESSAGE_POLLS, Intents::DIRECT_MESSAGE_POLLS)
        }
        _ if begins(&["GUILD_ROLE_", "THREAD_", "STAGE_INSTANCE_"]) => Intents::GUILDS,
        _ if begins(&["GUILD_EMOJIS_", "GUILD_STICKERS_", "GUILD_SOUNDBOARD_"]) => {
            Intents::GUILD_EMOJIS_AND_STICKERS
        }
        _ if begins(&["GUILD_INTEGRATIONS_", "INTEGRATION_"]) => Intents::GUILD_INTEGRATIONS,
        _ if begins(&["INVITE_"]) => Intents::GUILD_INVITES,
        _ if begins(&["GUILD_SCHEDULED_EVENT_"]) => Intents::GUILD_SCHEDULED_EVENTS,
        _ if begins(&["AUTO_MODERATION_RULE_"]) => Intents::AUTO_MODERATION_CONFIGURATION,
        _ => Intents::empty(),
    }
}
