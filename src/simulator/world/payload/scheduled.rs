//! Scheduled events.

use super::{DAY, Scene, member::user_field};
use crate::world::{
    lists::{Scheduled, maker},
    names::{self, pick},
    profile::Guild,
    snowflake::{WORLD_END, time_of},
    write::Json,
};
use apolo_base::model::UnixMillis;

/// Discord's numbers for the status of a scheduled event.
mod status {
    pub(super) const SCHEDULED: u8 = 1;
    pub(super) const COMPLETED: u8 = 3;
    pub(super) const CANCELED: u8 = 4;
}

/// GUILD_SCHEDULED_EVENT_CREATE.
pub(super) fn create(json: &mut Json, scene: &mut Scene<'_>) {
    let event = Scheduled { id: scene.new_id(), look: scene.any() };
    scene.guild.list_mut().push(event);
    fields(json, &scene.guild, &event);
}

/// GUILD_SCHEDULED_EVENT_UPDATE: the event's details change, or it ends and is removed from the guild.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Scheduled>(|_, _| true);
    let look = scene.any();
    let is_over = scene.one_in(3);
    let events = scene.guild.list_mut::<Scheduled>();
    if is_over {
        let event = events.remove(nth);
        with_status(json, &scene.guild, &event, status::COMPLETED);
    } else {
        events[nth].look = look;
        let event = events[nth];
        fields(json, &scene.guild, &event);
    }
}

/// GUILD_SCHEDULED_EVENT_DELETE.
pub(super) fn delete(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Scheduled>(|_, _| true);
    let event = scene.guild.list_mut::<Scheduled>().remove(nth);
    with_status(json, &scene.guild, &event, status::CANCELED);
}

/// The fields of a scheduled event object.
pub(super) fn fields(json: &mut Json, guild: &Guild, event: &Scheduled) {
    with_status(json, guild, event, status::SCHEDULED);
}

fn with_status(json: &mut Json, guild: &Guild, event: &Scheduled, status: u8) {
    let look = event.look;
    let start = UnixMillis(time_of(event.id).max(WORLD_END).0 + DAY + look % (30 * DAY));
    let creator = maker(guild, event.id);
    json.id("id", event.id);
    json.id("guild_id", guild.id.0);
    json.string("name", pick(&names::GUILDS, look));
    json.string("description", pick(&names::PHRASES, look >> 8));
    json.id("creator_id", creator.id());
    user_field(json, "creator", creator);
    json.time("scheduled_start_time", start);
    json.time("scheduled_end_time", UnixMillis(start.0 + 7_200_000));
    json.number("status", status);
    json.constant("\"privacy_level\":2,\"entity_id\":null,\"image\":null,\"recurrence_rule\":null");
    if look.is_multiple_of(2) {
        json.constant("\"entity_type\":2,\"entity_metadata\":null");
        json.id("channel_id", guild.channel(guild.voice_channel(look >> 16)));
    } else {
        json.constant("\"entity_type\":3,\"channel_id\":null");
        json.open_field("entity_metadata");
        json.string("location", pick(&names::GUILDS, look >> 20));
        json.close();
    }
}

/// GUILD_SCHEDULED_EVENT_USER_ADD and _REMOVE.
pub(super) fn event_user(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Scheduled>(|_, _| true);
    json.id("guild_scheduled_event_id", scene.guild.list::<Scheduled>()[nth].id);
    json.id("guild_id", scene.guild.id.0);
    json.id("user_id", scene.someone().id());
}
