//! Says which events change a guild, and how.

/// How an event affects the copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::guilds) enum DispatchEffect {
    Nothing,
    /// The event's name is unknown. If it concerns a guild, the copy may miss a change.
    Unknown,
    /// Lists all guilds.
    Ready,
    /// Contains a whole guild.
    Create,
    /// Says that the bot has left a guild, or that there is an outage.
    Delete,
    /// Contains requested members.
    Members,
    /// Changes a part of a guild. [`Change::UserUpdate`] concerns all guilds.
    Part(Change),
}

macro_rules! changes {
    ($($variant:ident $name:literal;)*) => {
        /// An event that changes a part of a guild.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub(in crate::guilds) enum Change {
            $($variant,)*
        }

        impl Change {
            #[cfg(test)]
            pub(in crate::guilds) const ALL: &[Self] = &[$(Self::$variant,)*];

            pub(in crate::guilds) fn new(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Discord's name for the event. It is also used in the files.
            pub(in crate::guilds) const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

// The most frequent events come first.
changes! {
    VoiceState "VOICE_STATE_UPDATE";
    MemberUpdate "GUILD_MEMBER_UPDATE";
    MemberAdd "GUILD_MEMBER_ADD";
    MemberRemove "GUILD_MEMBER_REMOVE";
    ChannelUpdate "CHANNEL_UPDATE";
    ChannelCreate "CHANNEL_CREATE";
    ChannelDelete "CHANNEL_DELETE";
    ChannelPins "CHANNEL_PINS_UPDATE";
    ChannelStatus "VOICE_CHANNEL_STATUS_UPDATE";
    ThreadUpdate "THREAD_UPDATE";
    ThreadMembers "THREAD_MEMBERS_UPDATE";
    ThreadCreate "THREAD_CREATE";
    ThreadDelete "THREAD_DELETE";
    ThreadMember "THREAD_MEMBER_UPDATE";
    ThreadList "THREAD_LIST_SYNC";
    RoleUpdate "GUILD_ROLE_UPDATE";
    RoleCreate "GUILD_ROLE_CREATE";
    RoleDelete "GUILD_ROLE_DELETE";
    GuildUpdate "GUILD_UPDATE";
    // An outage. It is also used for outages that are reported by a GUILD_CREATE.
    Outage "GUILD_DELETE";
    Emojis "GUILD_EMOJIS_UPDATE";
    Stickers "GUILD_STICKERS_UPDATE";
    Sounds "GUILD_SOUNDBOARD_SOUNDS_UPDATE";
    SoundCreate "GUILD_SOUNDBOARD_SOUND_CREATE";
    SoundUpdate "GUILD_SOUNDBOARD_SOUND_UPDATE";
    SoundDelete "GUILD_SOUNDBOARD_SOUND_DELETE";
    EventCreate "GUILD_SCHEDULED_EVENT_CREATE";
    EventUpdate "GUILD_SCHEDULED_EVENT_UPDATE";
    EventDelete "GUILD_SCHEDULED_EVENT_DELETE";
    StageCreate "STAGE_INSTANCE_CREATE";
    StageUpdate "STAGE_INSTANCE_UPDATE";
    StageDelete "STAGE_INSTANCE_DELETE";
    UserUpdate "USER_UPDATE";
}

impl DispatchEffect {
    /// Discord's name for an event that may change a guild.
    pub(in crate::guilds) const fn name(self) -> Option<&'static str> {
        match self {
            Self::Nothing | Self::Unknown | Self::Members => None,
            Self::Ready => Some("READY"),
            Self::Create => Some("GUILD_CREATE"),
            Self::Delete => Some("GUILD_DELETE"),
            Self::Part(change) => Some(change.name()),
        }
    }
}

/// Returns the effect of the event with this name.
pub(in crate::guilds) fn effect(name: &str) -> DispatchEffect {
    // This covers two thirds of all events.
    if name.starts_with("MESSAGE_") || name == "TYPING_START" {
        return DispatchEffect::Nothing;
    }
    match name {
        "READY" => DispatchEffect::Ready,
        "GUILD_CREATE" => DispatchEffect::Create,
        "GUILD_DELETE" => DispatchEffect::Delete,
        "GUILD_MEMBERS_CHUNK" => DispatchEffect::Members,
        _ => match Change::new(name) {
            Some(change) => DispatchEffect::Part(change),
            None if changes_nothing(name) => DispatchEffect::Nothing,
            None => DispatchEffect::Unknown,
        },
    }
}

/// An event that changes only the part of a guild that is kept in memory. Its effect is [`DispatchEffect::Nothing`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::guilds) enum VolatileChange {
    Message,
    Presence,
}

impl VolatileChange {
    pub(in crate::guilds) fn new(name: &str) -> Option<Self> {
        match name {
            "MESSAGE_CREATE" => Some(Self::Message),
            "PRESENCE_UPDATE" => Some(Self::Presence),
            _ => None,
        }
    }
}

/// Whether an event may change what a bot knows about its guilds.
#[must_use]
pub fn changes_guilds(name: &str) -> bool {
    effect(name) != DispatchEffect::Nothing
}

/// Whether an event is known to change nothing in a GUILD_CREATE, or nothing that a copy writes.
fn changes_nothing(name: &str) -> bool {
    const ABOUT_OTHER_THINGS: &[&str] = &[
        "APPLICATION_COMMAND_",
        "AUTO_MODERATION_",
        "ENTITLEMENT_",
        "GUILD_BAN_",
        "GUILD_SCHEDULED_EVENT_USER_",
        "INTEGRATION_",
        "INVITE_",
        "SUBSCRIPTION_",
    ];

    matches!(
        name,
        "INTERACTION_CREATE"
            | "PRESENCE_UPDATE"
            | "CHANNEL_INFO"
            | "GUILD_AUDIT_LOG_ENTRY_CREATE"
            | "GUILD_INTEGRATIONS_UPDATE"
            | "RATE_LIMITED"
            | "RESUMED"
            | "SOUNDBOARD_SOUNDS"
            | "VOICE_CHANNEL_EFFECT_SEND"
            | "VOICE_CHANNEL_START_TIME_UPDATE"
            | "VOICE_SERVER_UPDATE"
            | "WEBHOOKS_UPDATE"
    ) || ABOUT_OTHER_THINGS.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_found_by_its_name() {
        for &change in Change::ALL {
            assert_eq!(Change::new(change.name()), Some(change));
        }
    }

    #[test]
    fn every_event_that_discord_documents_has_a_known_effect() {
        let documented = "READY RESUMED RATE_LIMITED APPLICATION_COMMAND_PERMISSIONS_UPDATE \
            AUTO_MODERATION_RULE_CREATE AUTO_MODERATION_RULE_UPDATE AUTO_MODERATION_RULE_DELETE \
            AUTO_MODERATION_ACTION_EXECUTION ENTITLEMENT_CREATE ENTITLEMENT_UPDATE ENTITLEMENT_DELETE \
            GUILD_CREATE GUILD_AUDIT_LOG_ENTRY_CREATE GUILD_BAN_ADD GUILD_BAN_REMOVE GUILD_INTEGRATIONS_UPDATE \
            GUILD_MEMBERS_CHUNK GUILD_SCHEDULED_EVENT_USER_ADD GUILD_SCHEDULED_EVENT_USER_REMOVE SOUNDBOARD_SOUNDS \
            INTEGRATION_CREATE INTEGRATION_UPDATE INTEGRATION_DELETE INTERACTION_CREATE INVITE_CREATE INVITE_DELETE \
            MESSAGE_CREATE MESSAGE_REACTION_REMOVE_EMOJI MESSAGE_POLL_VOTE_ADD PRESENCE_UPDATE SUBSCRIPTION_CREATE \
            TYPING_START VOICE_CHANNEL_EFFECT_SEND VOICE_SERVER_UPDATE WEBHOOKS_UPDATE";

        for name in documented.split(' ').chain(Change::ALL.iter().map(|change| change.name())) {
            assert_ne!(effect(name), DispatchEffect::Unknown, "{name}");
        }
        assert_eq!(effect("GUILD_SOMETHING_NEW"), DispatchEffect::Unknown);
        assert_eq!(effect("GUILD_DELETE"), DispatchEffect::Delete);
    }
}
