//! Stage instances.

use super::Scene;
use crate::world::{
    lists::Stage,
    names::{self, pick},
    profile::Guild,
    write::Json,
};

/// STAGE_INSTANCE_CREATE, in a channel without a stage instance.
pub(super) fn create(json: &mut Json, scene: &mut Scene<'_>) {
    let id = scene.new_id();
    let look = scene.any();
    let guild = &mut scene.guild;
    let stages = guild.list::<Stage>();
    let channels = u64::from(guild.voice_channels());
    let mut channels =
        (0..channels).map(|nth| guild.channel(guild.voice_channel(look % channels + nth)));
    let is_free = |channel: &u64| stages.iter().all(|stage| stage.channel != *channel);
    let channel = channels.find(is_free).unwrap_or_else(|| guild.channel(guild.voice_channel(0)));
    let stage = Stage { id, channel, look };
    guild.list_mut().push(stage);
    fields(json, guild, &stage);
}

/// STAGE_INSTANCE_UPDATE, with a new topic.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Stage>(|_, _| true);
    let look = scene.any();
    let stages = scene.guild.list_mut::<Stage>();
    stages[nth].look = look;
    let stage = stages[nth];
    fields(json, &scene.guild, &stage);
}

/// STAGE_INSTANCE_DELETE.
pub(super) fn delete(json: &mut Json, scene: &mut Scene<'_>) {
    let nth = scene.one_of::<Stage>(|_, _| true);
    let stage = scene.guild.list_mut::<Stage>().remove(nth);
    fields(json, &scene.guild, &stage);
}

/// The fields of a stage instance object.
pub(super) fn fields(json: &mut Json, guild: &Guild, stage: &Stage) {
    json.id("id", stage.id);
    json.id("guild_id", guild.id.0);
    json.id("channel_id", stage.channel);
    json.string("topic", pick(&names::PHRASES, stage.look >> 8));
    json.constant(
        "\"privacy_level\":2,\"discoverable_disabled\":true,\"guild_scheduled_event_id\":null",
    );
}
