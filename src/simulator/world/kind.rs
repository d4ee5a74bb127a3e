//! All kinds of events: Discord's name, how often they happen, which intents include them, and the choice of the next.

use rand::RngExt as _;
use twilight_model::gateway::Intents;

use super::snowflake::Random;

/// The table of kinds: variant, name, weight, intents.
macro_rules! kinds {
    ($($variant:ident $name:literal $weight:literal [$($intent:ident)*];)*) => {
        /// A kind of event. Some of Discord's names have two kinds here, because they need different intents: one for
        /// guilds and one for direct messages, or one for the bot's own member and one for all others.
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        pub enum EventKind {
            $(#[doc = concat!("`", $name, "`.")] $variant,)*
        }

        impl EventKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Discord's name for it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// How often it happens, relative to the others. A kind with weight 0 is never drawn, because it only
            /// answers something.
            #[must_use]
            pub const fn weight(self) -> u32 {
                match self { $(Self::$variant => $weight,)* }
            }

            /// The intents that include it, as bits. One of them is enough. 0 if it needs none.
            #[must_use]
            pub const fn intents(self) -> u64 {
                match self { $(Self::$variant => 0 $(| Intents::$intent.bits())*,)* }
            }
        }
    };
}

// Weights are parts of about 100,000 events of a large bot without presences. Half of them are new messages. Typing,
// edits, voice, members and reactions follow, and all other kinds are rare.
kinds! {
    MessageCreate "MESSAGE_CREATE" 51_000 [GUILD_MESSAGES];
    MessageUpdate "MESSAGE_UPDATE" 9_000 [GUILD_MESSAGES];
    MessageDelete "MESSAGE_DELETE" 2_300 [GUILD_MESSAGES];
    MessageDeleteBulk "MESSAGE_DELETE_BULK" 25 [GUILD_MESSAGES];
    TypingStart "TYPING_START" 11_000 [GUILD_MESSAGE_TYPING];
    ReactionAdd "MESSAGE_REACTION_ADD" 5_600 [GUILD_MESSAGE_REACTIONS];
    ReactionRemove "MESSAGE_REACTION_REMOVE" 700 [GUILD_MESSAGE_REACTIONS];
    ReactionRemoveAll "MESSAGE_REACTION_REMOVE_ALL" 15 [GUILD_MESSAGE_REACTIONS];
    ReactionRemoveEmoji "MESSAGE_REACTION_REMOVE_EMOJI" 10 [GUILD_MESSAGE_REACTIONS];
    MessagePollVoteAdd "MESSAGE_POLL_VOTE_ADD" 120 [GUILD_MESSAGE_POLLS];
    MessagePollVoteRemove "MESSAGE_POLL_VOTE_REMOVE" 20 [GUILD_MESSAGE_POLLS];
    VoiceStateUpdate "VOICE_STATE_UPDATE" 6_800 [GUILD_VOICE_STATES];
    VoiceServerUpdate "VOICE_SERVER_UPDATE" 30 [];
    MemberUpdate "GUILD_MEMBER_UPDATE" 4_600 [GUILD_MEMBERS];
    OwnMemberUpdate "GUILD_MEMBER_UPDATE" 12 [];
    MemberAdd "GUILD_MEMBER_ADD" 1_400 [GUILD_MEMBERS];
    MemberRemove "GUILD_MEMBER_REMOVE" 1_300 [GUILD_MEMBERS];
    MemberChunk "GUILD_MEMBERS_CHUNK" 0 [];
    PresenceUpdate "PRESENCE_UPDATE" 400 [GUILD_PRESENCES];
    InteractionCreate "INTERACTION_CREATE" 2_200 [];
    ThreadCreate "THREAD_CREATE" 260 [GUILDS];
    ThreadUpdate "THREAD_UPDATE" 420 [GUILDS];
    ThreadDelete "THREAD_DELETE" 60 [GUILDS];
    ThreadListSync "THREAD_LIST_SYNC" 20 [GUILDS];
    ThreadMemberUpdate "THREAD_MEMBER_UPDATE" 30 [GUILDS];
    ThreadMembersUpdate "THREAD_MEMBERS_UPDATE" 320 [GUILDS GUILD_MEMBERS];
    ChannelCreate "CHANNEL_CREATE" 240 [GUILDS];
    ChannelUpdate "CHANNEL_UPDATE" 620 [GUILDS];
    ChannelDelete "CHANNEL_DELETE" 230 [GUILDS];
    ChannelPinsUpdate "CHANNEL_PINS_UPDATE" 60 [GUILDS];
    WebhooksUpdate "WEBHOOKS_UPDATE" 90 [GUILD_WEBHOOKS];
    RoleCreate "GUILD_ROLE_CREATE" 40 [GUILDS];
    RoleUpdate "GUILD_ROLE_UPDATE" 180 [GUILDS];
    RoleDelete "GUILD_ROLE_DELETE" 35 [GUILDS];
    GuildCreate "GUILD_CREATE" 12 [GUILDS];
    GuildUpdate "GUILD_UPDATE" 110 [GUILDS];
    GuildDelete "GUILD_DELETE" 12 [GUILDS];
    GuildEmojisUpdate "GUILD_EMOJIS_UPDATE" 60 [GUILD_EMOJIS_AND_STICKERS];
    GuildStickersUpdate "GUILD_STICKERS_UPDATE" 12 [GUILD_EMOJIS_AND_STICKERS];
    GuildAuditLogEntryCreate "GUILD_AUDIT_LOG_ENTRY_CREATE" 620 [GUILD_MODERATION];
    BanAdd "GUILD_BAN_ADD" 70 [GUILD_MODERATION];
    BanRemove "GUILD_BAN_REMOVE" 18 [GUILD_MODERATION];
    AutoModerationRuleCreate "AUTO_MODERATION_RULE_CREATE" 4 [AUTO_MODERATION_CONFIGURATION];
    AutoModerationRuleUpdate "AUTO_MODERATION_RULE_UPDATE" 8 [AUTO_MODERATION_CONFIGURATION];
    AutoModerationRuleDelete "AUTO_MODERATION_RULE_DELETE" 2 [AUTO_MODERATION_CONFIGURATION];
    AutoModerationActionExecution "AUTO_MODERATION_ACTION_EXECUTION" 160 [AUTO_MODERATION_EXECUTION];
    GuildIntegrationsUpdate "GUILD_INTEGRATIONS_UPDATE" 40 [GUILD_INTEGRATIONS];
    IntegrationCreate "INTEGRATION_CREATE" 22 [GUILD_INTEGRATIONS];
    IntegrationUpdate "INTEGRATION_UPDATE" 25 [GUILD_INTEGRATIONS];
    IntegrationDelete "INTEGRATION_DELETE" 15 [GUILD_INTEGRATIONS];
    InviteCreate "INVITE_CREATE" 260 [GUILD_INVITES];
    InviteDelete "INVITE_DELETE" 90 [GUILD_INVITES];
    GuildScheduledEventCreate "GUILD_SCHEDULED_EVENT_CREATE" 10 [GUILD_SCHEDULED_EVENTS];
    GuildScheduledEventUpdate "GUILD_SCHEDULED_EVENT_UPDATE" 16 [GUILD_SCHEDULED_EVENTS];
    GuildScheduledEventDelete "GUILD_SCHEDULED_EVENT_DELETE" 4 [GUILD_SCHEDULED_EVENTS];
    GuildScheduledEventUserAdd "GUILD_SCHEDULED_EVENT_USER_ADD" 60 [GUILD_SCHEDULED_EVENTS];
    GuildScheduledEventUserRemove "GUILD_SCHEDULED_EVENT_USER_REMOVE" 12 [GUILD_SCHEDULED_EVENTS];
    StageInstanceCreate "STAGE_INSTANCE_CREATE" 4 [GUILDS];
    StageInstanceUpdate "STAGE_INSTANCE_UPDATE" 2 [GUILDS];
    StageInstanceDelete "STAGE_INSTANCE_DELETE" 4 [GUILDS];
    SoundboardSoundCreate "GUILD_SOUNDBOARD_SOUND_CREATE" 4 [GUILD_EMOJIS_AND_STICKERS];
    SoundboardSoundUpdate "GUILD_SOUNDBOARD_SOUND_UPDATE" 2 [GUILD_EMOJIS_AND_STICKERS];
    SoundboardSoundDelete "GUILD_SOUNDBOARD_SOUND_DELETE" 2 [GUILD_EMOJIS_AND_STICKERS];
    SoundboardSoundsUpdate "GUILD_SOUNDBOARD_SOUNDS_UPDATE" 2 [GUILD_EMOJIS_AND_STICKERS];
    VoiceChannelEffectSend "VOICE_CHANNEL_EFFECT_SEND" 40 [GUILD_VOICE_STATES];
    CommandPermissionsUpdate "APPLICATION_COMMAND_PERMISSIONS_UPDATE" 4 [];
    RateLimited "RATE_LIMITED" 0 [];
    Ready "READY" 0 [];
    Resumed "RESUMED" 0 [];
    UserUpdate "USER_UPDATE" 1 [];
    EntitlementCreate "ENTITLEMENT_CREATE" 12 [];
    EntitlementUpdate "ENTITLEMENT_UPDATE" 8 [];
    EntitlementDelete "ENTITLEMENT_DELETE" 2 [];
    SubscriptionCreate "SUBSCRIPTION_CREATE" 8 [];
    SubscriptionUpdate "SUBSCRIPTION_UPDATE" 8 [];
    SubscriptionDelete "SUBSCRIPTION_DELETE" 1 [];
    DirectMessageCreate "MESSAGE_CREATE" 700 [DIRECT_MESSAGES];
    DirectMessageUpdate "MESSAGE_UPDATE" 90 [DIRECT_MESSAGES];
    DirectMessageDelete "MESSAGE_DELETE" 30 [DIRECT_MESSAGES];
    DirectTypingStart "TYPING_START" 250 [DIRECT_MESSAGE_TYPING];
    DirectReactionAdd "MESSAGE_REACTION_ADD" 40 [DIRECT_MESSAGE_REACTIONS];
    DirectReactionRemove "MESSAGE_REACTION_REMOVE" 8 [DIRECT_MESSAGE_REACTIONS];
    DirectPollVoteAdd "MESSAGE_POLL_VOTE_ADD" 2 [DIRECT_MESSAGE_POLLS];
    DirectPollVoteRemove "MESSAGE_POLL_VOTE_REMOVE" 1 [DIRECT_MESSAGE_POLLS];
    DirectInteractionCreate "INTERACTION_CREATE" 60 [];
}

impl EventKind {
    /// The kind with this name that happens in guilds by itself.
    #[must_use]
    pub fn in_guilds(name: &str) -> Option<Self> {
        let happens = |kind: &Self| kind.weight() > 0 && !kind.is_direct();
        Self::ALL.iter().copied().find(|kind| kind.name() == name && happens(kind))
    }

    /// Whether a session with these intents gets it.
    #[must_use]
    pub const fn reaches(self, intents: u64) -> bool {
        self.intents() == 0 || self.intents() & intents != 0
    }

    /// Whether it belongs to no guild, and is therefore only sent to shard 0 (Gateway docs, "Sharding").
    #[must_use]
    pub const fn is_direct(self) -> bool {
        // The kinds without a guild are at the end of the table.
        self as u32 >= Self::EntitlementCreate as u32
    }

    /// Whether it is about an earlier message.
    pub(super) const fn is_about_message(self) -> bool {
        self as u32 > Self::MessageCreate as u32
            && self as u32 <= Self::MessagePollVoteRemove as u32
            && self as u32 != Self::TypingStart as u32
    }
}

/// The kinds that can happen, with their cumulated weights.
#[derive(Debug)]
pub(super) struct Mix {
    wanted: u64,
    sums: Box<[(u32, EventKind)]>,
}

impl Mix {
    /// The kinds that can happen on a shard, and that a session with the intents `wanted` gets.
    pub(super) fn new(first_shard: bool, wanted: u64) -> Self {
        let mut sum = 0;
        let sums = EventKind::ALL
            .iter()
            .copied()
            .filter(|kind| kind.weight() > 0 && kind.reaches(wanted))
            .filter(|kind| first_shard || !kind.is_direct())
            .map(|kind| {
                sum += kind.weight();
                (sum, kind)
            })
            .collect();
        Self { wanted, sums }
    }

    /// The intents that it was made for.
    pub(super) const fn wanted(&self) -> u64 {
        self.wanted
    }

    /// Draws the next kind. There always is one, because `USER_UPDATE` needs no intent.
    pub(super) fn draw(&self, random: &mut Random) -> EventKind {
        let Some(&(total, _)) = self.sums.last() else { return EventKind::UserUpdate };
        let target = random.random_range(0..total);
        self.sums[self.sums.partition_point(|(sum, _)| *sum <= target)].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presences_and_members_need_their_privileged_intents() {
        let privileged = Intents::GUILD_PRESENCES | Intents::GUILD_MEMBERS;
        let unprivileged = (Intents::all() - privileged).bits();

        for kind in [EventKind::PresenceUpdate, EventKind::MemberAdd, EventKind::MemberUpdate] {
            assert!(!kind.reaches(unprivileged) && kind.reaches(privileged.bits()));
        }
    }

    #[test]
    fn the_table_is_ordered_as_its_predicates_assume() {
        let direct: Vec<&str> = EventKind::ALL
            .iter()
            .filter(|kind| kind.is_direct())
            .map(|kind| kind.name().split('_').next().unwrap_or_default())
            .collect();
        let about: Vec<EventKind> =
            EventKind::ALL.iter().copied().filter(|kind| kind.is_about_message()).collect();

        assert_eq!(
            &direct[..6],
            ["ENTITLEMENT"; 3].iter().chain(&["SUBSCRIPTION"; 3]).copied().collect::<Vec<_>>()
        );
        assert_eq!(direct.len(), 15);
        assert_eq!(about.len(), 9);
        assert!(about.iter().all(|kind| kind.name().starts_with("MESSAGE_") && !kind.is_direct()));
    }

    #[test]
    fn the_weights_are_parts_of_a_hundred_thousand() {
        let sum: u32 = EventKind::ALL.iter().map(|kind| kind.weight()).sum();

        assert!((95_000..105_000).contains(&sum), "{sum}");
    }
}
