//! Writes the data of each kind of event, as Discord's API documents it.

mod channel;
mod commerce;
mod expression;
pub(super) mod guild;
pub(super) mod interaction;
pub(super) mod member;
pub(super) mod message;
mod message_parts;
mod misc;
mod moderation;
mod reaction;
mod registered;
mod role;
mod scheduled;
mod stage;
mod thread;
mod voice;

pub(super) use expression::sounds;
pub(super) use guild::Arrival;
pub(crate) use guild::GuildView;
pub(super) use misc::ready;
pub(crate) use registered::option_type;

use rand::RngExt as _;
use serde_json::Value;

use super::{
    event::WorldEvent,
    kind::EventKind,
    lists::Listed,
    profile::{Guild, User},
    recent::SentMessage,
    snowflake::{Mint, Random},
    write::Json,
};
use apolo_base::model::UnixMillis;

/// What an event is written from: a guild at a certain time. Writing the event also changes the guild accordingly.
#[derive(Debug)]
pub(super) struct Scene<'a> {
    pub(super) guild: Guild,
    pub(super) now: UnixMillis,
    pub(super) bot: u64,
    /// Whether a message forwards another one.
    pub(super) forwards: bool,
    pub(super) random: &'a mut Random,
    pub(super) mint: &'a mut Mint,
    /// The message that the event is about. A new message is stored here.
    pub(super) message: Option<SentMessage>,
    /// The slash commands that the bot has registered.
    pub(super) commands: &'a [Value],
    /// Set for an interaction that the bot has not offered.
    pub(super) is_invented: bool,
}

impl Scene<'_> {
    /// A new id with the current time.
    fn new_id(&mut self) -> u64 {
        self.mint.id(self.now)
    }

    /// The id of something that was created in the last hour.
    fn recent_id(&mut self) -> u64 {
        let then = self.lately(RECENT);
        self.mint.id(then)
    }

    /// A random number.
    fn any(&mut self) -> u64 {
        self.random.random()
    }

    /// A random number below `end`, which must not be 0.
    fn below(&mut self, end: u32) -> u32 {
        self.random.random_range(0..end)
    }

    /// The index of a random element for which `holds` returns true. There must be one, which `instead` ensures.
    fn one_of<T: Listed>(&mut self, holds: impl Fn(&T, &Guild) -> bool) -> usize {
        let pick = self.any();
        let list = self.guild.list::<T>();
        let places = || (0..list.len()).filter(|nth| holds(&list[*nth], &self.guild));
        let count = places().count();
        places().nth(pick as usize % count.max(1)).expect("a list that has such a thing")
    }

    /// True once in `n` times.
    fn one_in(&mut self, n: u32) -> bool {
        self.below(n) == 0
    }

    /// A random member. A few members cause most of the events.
    fn someone(&mut self) -> User {
        let active = u64::from(self.guild.members).isqrt() * 2 + 1;
        let pick = self.any();
        self.guild.any_member(if pick >> 62 == 0 { pick } else { pick % active })
    }

    /// The index of a text channel. Busy channels are chosen more often.
    fn text_channel(&mut self) -> u32 {
        let pick = self.any();
        self.guild.text_channel(pick)
    }

    /// The message that the event is about. If the shard remembers none, one is made up.
    fn message(&mut self) -> SentMessage {
        if let Some(message) = self.message {
            return message;
        }
        let place = self.text_channel();
        SentMessage {
            guild: self.guild.id,
            channel: self.guild.channel(place),
            id: self.recent_id(),
            author: self.someone(),
        }
    }

    /// A time within the last `millis` milliseconds.
    fn lately(&mut self, millis: u64) -> UnixMillis {
        let ago = self.random.random_range(0..millis);
        UnixMillis(self.now.0.saturating_sub(ago))
    }

    /// A time within the next `millis` milliseconds.
    fn soon(&mut self, millis: u64) -> UnixMillis {
        let away = self.random.random_range(0..millis);
        UnixMillis(self.now.0.saturating_add(away))
    }
}

/// The age limit of [`Scene::recent_id`]: an hour, in milliseconds.
const RECENT: u64 = 3_600_000;

/// Milliseconds of a day.
const DAY: u64 = 86_400_000;

/// A buffer size that is enough for most payloads.
const ROOM: usize = 2_048;

/// Writes a field that Discord does not document. Discord sends such fields too, and a copy of a guild must keep them.
fn undocumented(json: &mut Json, look: u64) {
    json.open_field("undocumented");
    json.number("number", (look >> 33) as u32 % 1_000);
    json.constant("\"list\":[null,1.50,\"\\\"\\u00e9\\\\\"]");
    json.close();
}

/// Changes the scene's guild as an event of this kind does, and writes the event.
pub(super) fn write(kind: EventKind, scene: &mut Scene<'_>) -> WorldEvent {
    let mut json = Json::with_room(ROOM);
    json.open();
    members(kind, &mut json, scene);
    json.close();
    let mut event = WorldEvent::new(kind, json);
    event.is_invented = scene.is_invented;
    event
}

#[expect(clippy::too_many_lines, reason = "one arm for each kind, so that none can be forgotten")]
fn members(kind: EventKind, json: &mut Json, scene: &mut Scene<'_>) {
    use EventKind as Kind;
    match kind {
        Kind::MessageCreate => message::create(json, scene),
        Kind::MessageUpdate => message::update(json, scene),
        Kind::MessageDelete => message::delete(json, scene),
        Kind::MessageDeleteBulk => message::delete_bulk(json, scene),
        Kind::TypingStart => message::typing_start(json, scene),
        Kind::ReactionAdd => reaction::add(json, scene),
        Kind::ReactionRemove => reaction::remove(json, scene),
        Kind::ReactionRemoveAll => reaction::remove_all(json, scene),
        Kind::ReactionRemoveEmoji => reaction::remove_emoji(json, scene),
        Kind::MessagePollVoteAdd | Kind::MessagePollVoteRemove => reaction::vote(json, scene),
        Kind::VoiceStateUpdate => voice::state_update(json, scene),
        Kind::VoiceServerUpdate => voice::server_update(json, scene),
        Kind::MemberUpdate => member::update(json, scene),
        Kind::OwnMemberUpdate => member::update_own(json, scene),
        Kind::MemberAdd => member::add(json, scene),
        Kind::MemberRemove => member::remove(json, scene),
        Kind::MemberChunk => member::chunk_of_one(json, scene),
        Kind::PresenceUpdate => member::presence(json, scene),
        Kind::InteractionCreate => interaction::create(json, scene),
        Kind::ThreadCreate => thread::create(json, scene),
        Kind::ThreadUpdate => thread::update(json, scene),
        Kind::ThreadDelete => thread::delete(json, scene),
        Kind::ThreadListSync => thread::list_sync(json, scene),
        Kind::ThreadMemberUpdate => thread::member_update(json, scene),
        Kind::ThreadMembersUpdate => thread::members_update(json, scene),
        Kind::ChannelCreate => channel::create(json, scene),
        Kind::ChannelDelete => channel::delete(json, scene),
        Kind::ChannelUpdate => channel::update(json, scene),
        Kind::ChannelPinsUpdate => channel::pins_update(json, scene),
        Kind::WebhooksUpdate => channel::webhooks_update(json, scene),
        Kind::RoleCreate => role::create(json, scene),
        Kind::RoleUpdate => role::update(json, scene),
        Kind::RoleDelete => role::delete(json, scene),
        Kind::GuildCreate => {
            guild::create(json, &scene.guild, scene.bot, (Arrival::Joined, GuildView::default()));
        }
        Kind::GuildUpdate => guild::update(json, scene),
        Kind::GuildDelete => json.id("id", scene.guild.id.0),
        Kind::GuildEmojisUpdate => expression::emojis_update(json, scene),
        Kind::GuildStickersUpdate => expression::stickers_update(json, scene),
        Kind::GuildAuditLogEntryCreate => moderation::audit_log_entry(json, scene),
        Kind::BanAdd | Kind::BanRemove => moderation::ban(json, scene),
        Kind::AutoModerationRuleCreate
        | Kind::AutoModerationRuleUpdate
        | Kind::AutoModerationRuleDelete => moderation::rule(json, scene),
        Kind::AutoModerationActionExecution => moderation::execution(json, scene),
        Kind::GuildIntegrationsUpdate => json.id("guild_id", scene.guild.id.0),
        Kind::IntegrationCreate | Kind::IntegrationUpdate => misc::integration(json, scene),
        Kind::IntegrationDelete => misc::integration_delete(json, scene),
        Kind::InviteCreate => misc::invite_create(json, scene),
        Kind::InviteDelete => misc::invite_delete(json, scene),
        Kind::GuildScheduledEventCreate => scheduled::create(json, scene),
        Kind::GuildScheduledEventUpdate => scheduled::update(json, scene),
        Kind::GuildScheduledEventDelete => scheduled::delete(json, scene),
        Kind::GuildScheduledEventUserAdd | Kind::GuildScheduledEventUserRemove => {
            scheduled::event_user(json, scene);
        }
        Kind::StageInstanceCreate => stage::create(json, scene),
        Kind::StageInstanceUpdate => stage::update(json, scene),
        Kind::StageInstanceDelete => stage::delete(json, scene),
        Kind::SoundboardSoundCreate => expression::sound_create(json, scene),
        Kind::SoundboardSoundUpdate => expression::sound_update(json, scene),
        Kind::SoundboardSoundDelete => expression::sound_delete(json, scene),
        Kind::SoundboardSoundsUpdate => expression::sounds_update(json, scene),
        Kind::VoiceChannelEffectSend => voice::effect(json, scene),
        Kind::CommandPermissionsUpdate => interaction::permissions(json, scene),
        Kind::RateLimited => misc::rate_limited(json, scene),
        Kind::Ready => misc::ready_of_one_guild(json, scene),
        Kind::Resumed => misc::resumed(json),
        Kind::UserUpdate => member::bot_user(json, scene.bot),
        Kind::EntitlementCreate => commerce::entitlement(json, scene, None),
        Kind::EntitlementUpdate => commerce::entitlement(json, scene, Some(false)),
        Kind::EntitlementDelete => commerce::entitlement(json, scene, Some(true)),
        Kind::SubscriptionCreate | Kind::SubscriptionUpdate => {
            commerce::subscription(json, scene, false);
        }
        Kind::SubscriptionDelete => commerce::subscription(json, scene, true),
        Kind::DirectMessageCreate => message::create_direct(json, scene),
        Kind::DirectMessageUpdate => message::update_direct(json, scene),
        Kind::DirectMessageDelete => message::delete_direct(json, scene),
        Kind::DirectTypingStart => message::typing_start_direct(json, scene),
        Kind::DirectReactionAdd => reaction::add_direct(json, scene),
        Kind::DirectReactionRemove => reaction::remove_direct(json, scene),
        Kind::DirectPollVoteAdd | Kind::DirectPollVoteRemove => reaction::vote_direct(json, scene),
        Kind::DirectInteractionCreate => interaction::create_direct(json, scene),
    }
}
