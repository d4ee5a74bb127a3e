//! Guilds: GUILD_CREATE and GUILD_UPDATE.

use super::{
    Scene, channel, expression,
    member::{bot_member, member_element, presence_list},
    role, scheduled, stage, thread, undocumented, voice,
};
use crate::world::{
    home::HOME,
    lists::{Channel, Scheduled, Stage, Thread, VoiceState},
    names::{self, pick},
    profile::{Facet, Guild, User},
    write::Json,
};

/// Why a GUILD_CREATE is sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::world) enum Arrival {
    /// The bot has joined the guild. Only then does Discord leave out `unavailable`.
    Joined,
    /// A session begins.
    Listed,
    /// The guild's outage has ended.
    Available,
    /// The guild is in an outage, but a test wants to see its state.
    Unavailable,
}

/// What a session's IDENTIFY and the simulator's options change in a GUILD_CREATE.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct GuildView {
    /// Whether the session has the intent `GUILD_PRESENCES`.
    pub presences: bool,
    /// Guilds with more members are large.
    pub large_threshold: Option<u32>,
    /// Whether the guilds after READY lack the field `unavailable`.
    pub omits_unavailable: bool,
}

/// The default of IDENTIFY's `large_threshold`.
const LARGE_THRESHOLD: u32 = 50;

/// The GUILD_CREATE of a guild's current state.
///
/// With the presence intent, a guild that is not large has all its members. Any other has the bot itself, and users in
/// voice channels.
pub(in crate::world) fn create(
    json: &mut Json,
    guild: &Guild,
    bot: u64,
    (arrival, view): (Arrival, GuildView),
) {
    base(json, guild);
    json.time("joined_at", guild.joined());
    let is_large = guild.is_large(view.large_threshold.unwrap_or(LARGE_THRESHOLD));
    json.flag("large", is_large);
    if arrival != Arrival::Joined && !(arrival == Arrival::Listed && view.omits_unavailable) {
        json.flag("unavailable", arrival == Arrival::Unavailable);
    }
    let voice_states = guild.list::<VoiceState>();
    let users: Vec<User> = if view.presences && !is_large {
        (0..guild.members).map(|n| guild.member(n)).collect()
    } else {
        voice_states.iter().map(|state| state.user).collect()
    };
    if view.presences {
        presence_list(json, Some(bot), &users);
    } else {
        json.constant("\"presences\":[]");
    }
    json.number("member_count", guild.member_count());
    json.open_list("channels");
    for channel in guild.list::<Channel>().iter() {
        json.open();
        channel::fields(json, guild, channel);
        json.close();
    }
    json.close_list();
    json.open_list("threads");
    for thread in guild.list::<Thread>().iter() {
        thread::element(json, guild, thread);
    }
    json.close_list();
    json.open_list("members");
    bot_member(json, guild, bot);
    for user in users {
        member_element(json, guild, user);
    }
    json.close_list();
    json.open_list("voice_states");
    for state in voice_states.iter() {
        json.open();
        voice::fields(json, state, Some(state.channel));
        json.close();
    }
    json.close_list();
    json.open_list("stage_instances");
    for stage in guild.list::<Stage>().iter() {
        json.open();
        stage::fields(json, guild, stage);
        json.close();
    }
    json.close_list();
    json.open_list("guild_scheduled_events");
    for event in guild.list::<Scheduled>().iter() {
        json.open();
        scheduled::fields(json, guild, event);
        json.close();
    }
    json.close_list();
    expression::sounds(json, guild);
}

/// GUILD_UPDATE: a new name, icon and settings.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let look = scene.any();
    scene.guild.set_look(look);
    base(json, &scene.guild);
}

/// The guild's own fields, which GUILD_UPDATE and GUILD_CREATE share.
fn base(json: &mut Json, guild: &Guild) {
    let look = guild.look(Facet::Name);
    json.id("id", guild.id.0);
    name(json, guild);
    if look.is_multiple_of(6) {
        json.null("icon");
    } else {
        json.image("icon", guild.look(Facet::Icon));
    }
    json.id("owner_id", guild.member(0).id());
    json.string("preferred_locale", locale(guild));
    json.number("afk_timeout", [60, 300, 900, 1_800][(look >> 30) as usize % 4]);
    json.number("default_message_notifications", (look >> 32) as u32 % 2);
    json.number("verification_level", (look >> 34) as u32 % 5);
    json.constant(concat!(
        "\"afk_channel_id\":null,\"application_id\":null,\"banner\":null,",
        "\"discovery_splash\":null,\"explicit_content_filter\":2,",
        "\"hub_type\":null,\"incidents_data\":null,\"inventory_settings\":null,\"latest_onboarding_question_id\":null,",
        "\"max_members\":25000000,\"max_presences\":null,\"max_stage_video_channel_users\":50,",
        "\"max_video_channel_users\":25,\"mfa_level\":0,\"nsfw\":false,\"nsfw_level\":0,",
        "\"premium_progress_bar_enabled\":true,\"safety_alerts_channel_id\":null,\"splash\":null,",
        "\"system_channel_flags\":0,\"vanity_url_code\":null,",
        "\"widget_channel_id\":null,\"widget_enabled\":false,\"region\":\"deprecated\""
    ));
    json.number("premium_subscription_count", guild.boosts());
    json.number("premium_tier", (guild.boosts() / 6).min(3));
    json.id("system_channel_id", guild.channel(1));
    if guild.is_community() {
        json.constant("\"features\":[\"COMMUNITY\",\"NEWS\",\"INVITE_SPLASH\",\"SOUNDBOARD\",\"AUTO_MODERATION\"]");
        json.string("description", pick(&names::PHRASES, look >> 8));
        json.id("rules_channel_id", guild.channel(2));
        json.id("public_updates_channel_id", guild.channel(3));
    } else {
        json.constant("\"features\":[],\"description\":null,\"rules_channel_id\":null,\"public_updates_channel_id\":null");
    }
    role::list(json, guild);
    expression::emojis(json, guild);
    expression::stickers(json, guild);
    undocumented(json, look);
}

/// Writes the guild's name, for every payload that has it.
pub(super) fn name(json: &mut Json, guild: &Guild) {
    let look = guild.look(Facet::Name);
    if guild.id == HOME {
        json.string("name", "Test Server");
    } else if look.is_multiple_of(4) {
        json.strings(
            "name",
            &[pick(&names::USERS, look >> 16), "'s ", pick(&names::GUILDS, look >> 8)],
        );
    } else {
        json.string("name", pick(&names::GUILDS, look >> 8));
    }
}

/// The guild's language.
pub(super) fn locale(guild: &Guild) -> &'static str {
    if guild.id == HOME {
        return "en-US";
    }
    pick(&names::LOCALES, guild.look(Facet::Name) >> 20)
}

/// A member with a moderator's permissions.
pub(super) fn moderator(scene: &mut Scene<'_>) -> User {
    let n = scene.below(5.min(scene.guild.members.max(1)));
    scene.guild.member(n)
}
