//! Channels.

use super::{Scene, guild::moderator, undocumented};
use crate::world::{
    lists::{Channel, Thread},
    names::{self, pick},
    profile::{Facet, Guild, channel_type},
    write::Json,
};

/// The fields of a channel object, except the guild, which GUILD_CREATE leaves out.
pub(super) fn fields(json: &mut Json, guild: &Guild, channel: &Channel) {
    json.id("id", channel.id);
    json.constant("\"flags\":0");
    if channel.n == Channel::TICKET {
        ticket(json, guild, channel);
    } else {
        first(json, guild, channel);
    }
    undocumented(json, channel.look);
}

/// A channel that the guild began with.
fn first(json: &mut Json, guild: &Guild, channel: &Channel) {
    let n = channel.n;
    let look = channel.look;
    let kind = Guild::channel_type(n);
    json.number("type", kind);
    json.number("position", n);
    if kind == channel_type::CATEGORY {
        json.null("parent_id");
    } else {
        json.id("parent_id", guild.channel(Guild::category(n)));
        json.number("rate_limit_per_user", [0, 0, 0, 5][(look >> 7) as usize % 4]);
        json.flag("nsfw", look.is_multiple_of(20));
    }
    json.string("name", name(channel));
    overwrites(json, guild, look);
    match kind {
        channel_type::CATEGORY => {}
        channel_type::VOICE | channel_type::STAGE => {
            json.constant("\"bitrate\":64000,\"rtc_region\":null,\"last_message_id\":null");
            json.number("user_limit", (look >> 9) as u32 % 20);
        }
        channel_type::FORUM => {
            json.constant(concat!(
                "\"available_tags\":[],\"default_reaction_emoji\":{\"emoji_id\":null,\"emoji_name\":\"👍\"},",
                "\"default_forum_layout\":1,\"default_sort_order\":null,\"default_auto_archive_duration\":4320,",
                "\"template\":\"\",\"topic\":null"
            ));
        }
        _ => {
            if look.is_multiple_of(3) {
                json.string("topic", pick(&names::PHRASES, look >> 12));
            } else {
                json.null("topic");
            }
            json.id("last_message_id", guild.facet_id(Facet::Channel, n | LAST_MESSAGE));
            last_pin(json, channel);
        }
    }
}

/// The name of a channel that the guild began with.
pub(super) fn name(channel: &Channel) -> &'static str {
    match Guild::channel_type(channel.n) {
        channel_type::CATEGORY => pick(&names::GUILDS, channel.look),
        channel_type::VOICE | channel_type::STAGE => pick(&names::VOICE, channel.look),
        _ => pick(&names::CHANNELS, channel.look),
    }
}

/// Added to a channel's number, so that the channel and its last message get different ids from the same facet.
const LAST_MESSAGE: u32 = 1 << 31;

fn last_pin(json: &mut Json, channel: &Channel) {
    match channel.pinned {
        Some(time) => json.time("last_pin_timestamp", time),
        None => json.null("last_pin_timestamp"),
    }
}

fn overwrites(json: &mut Json, guild: &Guild, look: u64) {
    json.open_list("permission_overwrites");
    for n in 0..(look >> 5) as u32 % 3 {
        json.open();
        json.id("id", guild.role(n));
        json.constant("\"type\":0");
        json.format("allow", format_args!("{}", (look >> (12 + n)) & 0xffff));
        json.format("deny", format_args!("{}", (look >> (32 + n)) & 0x0400));
        json.close();
    }
    json.close_list();
}

/// A ticket, which only its opener and the moderators can see.
fn ticket(json: &mut Json, guild: &Guild, channel: &Channel) {
    let look = channel.look;
    json.format("name", format_args!("ticket-{:04}", look % 10_000));
    json.id("parent_id", guild.channel(0));
    json.open_list("permission_overwrites");
    json.open();
    json.id("id", guild.id.0);
    json.constant("\"type\":0,\"allow\":\"0\",\"deny\":\"1024\"");
    json.close();
    json.open();
    json.id("id", guild.first_member(look >> 16).id());
    json.constant("\"type\":1,\"allow\":\"117760\",\"deny\":\"0\"");
    json.close();
    json.close_list();
    json.number("position", guild.channels());
    json.constant("\"type\":0,\"topic\":null,\"nsfw\":false,\"rate_limit_per_user\":0,\"last_message_id\":null");
    last_pin(json, channel);
}

/// CHANNEL_CREATE: a user opens a ticket.
pub(super) fn create(json: &mut Json, scene: &mut Scene<'_>) {
    let id = scene.new_id();
    let look = scene.any();
    let channel = Channel { id, n: Channel::TICKET, look, pinned: None };
    scene.guild.list_mut().push(channel);
    event(json, scene, &channel);
}

/// CHANNEL_UPDATE: a new name, topic or permissions.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Channel>(|_, _| true);
    let look = scene.any();
    let channels = scene.guild.list_mut::<Channel>();
    channels[nth].look = look;
    let channel = channels[nth];
    event(json, scene, &channel);
}

/// CHANNEL_DELETE. The channel's threads are deleted too, without events of their own.
pub(super) fn delete(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Channel>(|channel, _| channel.can_go());
    let channel = scene.guild.list_mut::<Channel>().remove(nth);
    if scene.guild.list::<Thread>().iter().any(|thread| thread.parent == channel.id) {
        scene.guild.list_mut::<Thread>().retain(|thread| thread.parent != channel.id);
    }
    event(json, scene, &channel);
}

fn event(json: &mut Json, scene: &Scene<'_>, channel: &Channel) {
    json.id("guild_id", scene.guild.id.0);
    fields(json, &scene.guild, channel);
}

/// CHANNEL_PINS_UPDATE: a message was pinned, or the last pinned one was unpinned.
pub(super) fn pins_update(json: &mut Json, scene: &mut Scene<'_>) {
    let place = scene.text_channel();
    let id = scene.guild.channel(place);
    let pinned = (!scene.one_in(5)).then_some(scene.now);
    let channels = scene.guild.list_mut::<Channel>();
    if let Some(channel) = channels.iter_mut().find(|channel| channel.id == id) {
        channel.pinned = pinned;
    }
    json.id("guild_id", scene.guild.id.0);
    json.id("channel_id", id);
    match pinned {
        Some(time) => json.time("last_pin_timestamp", time),
        None => json.null("last_pin_timestamp"),
    }
}

/// WEBHOOKS_UPDATE.
pub(super) fn webhooks_update(json: &mut Json, scene: &mut Scene<'_>) {
    let place = scene.text_channel();
    json.id("guild_id", scene.guild.id.0);
    json.id("channel_id", scene.guild.channel(place));
    json.id("user_id", moderator(scene).id());
}
