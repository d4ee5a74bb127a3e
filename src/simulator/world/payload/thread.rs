//! Threads.

use super::{Scene, member::member_field};
use crate::world::{
    lists::{Channel, Thread, maker},
    names::{self, pick},
    profile::Guild,
    snowflake::time_of,
    write::Json,
};
use apolo_base::model::UnixMillis;

/// A thread as it appears in GUILD_CREATE. It contains the bot's own membership, if the bot has joined it.
pub(super) fn element(json: &mut Json, guild: &Guild, thread: &Thread) {
    json.open();
    fields(json, guild, thread, None);
    if let Some(joined) = thread.joined {
        json.open_field("member");
        membership(json, joined);
        json.close();
    }
    json.close();
}

/// THREAD_CREATE. Some of the threads are in channels that may be deleted later.
pub(super) fn create(json: &mut Json, scene: &mut Scene<'_>) {
    let id = scene.new_id();
    let look = scene.any();
    let parent = if scene.one_in(4) && scene.guild.list::<Channel>().iter().any(Channel::can_go) {
        let nth = scene.one_of::<Channel>(|channel, _| channel.can_go());
        scene.guild.list::<Channel>()[nth].id
    } else {
        scene.guild.channel(scene.guild.text_channel(look))
    };
    let thread = Thread::new(id, parent, look);
    scene.guild.list_mut().push(thread);
    json.constant("\"newly_created\":true");
    fields(json, &scene.guild, &thread, None);
}

/// THREAD_UPDATE. Half of the time, the thread is archived because it was inactive. In a guild without open threads, an
/// archived one is opened again.
pub(super) fn update(json: &mut Json, scene: &mut Scene<'_>) {
    let look = scene.any();
    let archives = scene.one_in(2);
    let mut thread = some_thread(scene);
    let threads = scene.guild.list_mut::<Thread>();
    match threads.iter().position(|open| open.id == thread.id) {
        Some(nth) if archives => {
            threads.remove(nth);
            fields(json, &scene.guild, &thread, Some(scene.now));
        }
        nth => {
            thread.look = look;
            match nth {
                Some(nth) => threads[nth] = thread,
                None => threads.push(thread),
            }
            fields(json, &scene.guild, &thread, None);
        }
    }
}

/// THREAD_DELETE.
pub(super) fn delete(json: &mut Json, scene: &mut Scene<'_>) {
    let thread = some_thread(scene);
    scene.guild.list_mut::<Thread>().retain(|open| open.id != thread.id);
    json.id("id", thread.id);
    json.id("guild_id", scene.guild.id.0);
    json.id("parent_id", thread.parent);
    json.constant("\"type\":11");
}

/// THREAD_LIST_SYNC: the bot now has access to a channel, and gets its threads.
pub(super) fn list_sync(json: &mut Json, scene: &mut Scene<'_>) {
    let parent = some_thread(scene).parent;
    let threads = scene.guild.list::<Thread>();
    let here = || threads.iter().filter(|thread| thread.parent == parent);
    json.id("guild_id", scene.guild.id.0);
    json.open_list("channel_ids");
    json.id_element(parent);
    json.close_list();
    json.open_list("threads");
    for thread in here() {
        element(json, &scene.guild, thread);
    }
    json.close_list();
    json.open_list("members");
    for (thread, joined) in here().filter_map(|thread| Some((thread, thread.joined?))) {
        json.open();
        member_of(json, thread, scene.bot, joined);
        json.close();
    }
    json.close_list();
}

/// THREAD_MEMBER_UPDATE: the bot has joined a thread.
pub(super) fn member_update(json: &mut Json, scene: &mut Scene<'_>) {
    let thread = some_thread(scene);
    let now = scene.now;
    if let Some(open) = find(scene, &thread) {
        open.joined = Some(now);
    }
    json.id("guild_id", scene.guild.id.0);
    member_of(json, &thread, scene.bot, now);
}

/// THREAD_MEMBERS_UPDATE: a user joined, and another one may have left.
pub(super) fn members_update(json: &mut Json, scene: &mut Scene<'_>) {
    let thread = some_thread(scene);
    let user = scene.someone();
    let members = 1 + scene.below(Thread::COUNTED - 1);
    if let Some(open) = find(scene, &thread) {
        open.members = members;
    }
    json.id("id", thread.id);
    json.id("guild_id", scene.guild.id.0);
    json.number("member_count", members);
    json.open_list("added_members");
    json.open();
    member_of(json, &thread, user.id(), scene.now);
    member_field(json, &scene.guild, user);
    json.null("presence");
    json.close();
    json.close_list();
    json.open_list("removed_member_ids");
    if scene.one_in(4) {
        json.id_element(scene.someone().id());
    }
    json.close_list();
}

fn member_of(json: &mut Json, thread: &Thread, user: u64, joined: UnixMillis) {
    json.id("id", thread.id);
    json.id("user_id", user);
    membership(json, joined);
}

fn membership(json: &mut Json, joined: UnixMillis) {
    json.time("join_timestamp", joined);
    json.constant("\"flags\":1,\"muted\":false,\"mute_config\":null");
}

/// An open thread, or an archived one if the guild has no open threads.
fn some_thread(scene: &mut Scene<'_>) -> Thread {
    let pick = scene.any();
    let threads = scene.guild.list::<Thread>();
    match threads.len() {
        0 => Thread::nth(&scene.guild, ARCHIVED + pick as u32 % ARCHIVED),
        count => threads[pick as usize % count],
    }
}

/// The threads with this number and above were archived before the simulator started.
const ARCHIVED: u32 = 1_000;

/// The thread, if it is open.
fn find<'a>(scene: &'a mut Scene<'_>, thread: &Thread) -> Option<&'a mut Thread> {
    scene.guild.list_mut::<Thread>().iter_mut().find(|open| open.id == thread.id)
}

fn fields(json: &mut Json, guild: &Guild, thread: &Thread, archived: Option<UnixMillis>) {
    let Thread { id, look, .. } = *thread;
    json.id("id", id);
    json.constant("\"type\":11,\"flags\":0,\"rate_limit_per_user\":0");
    json.id("guild_id", guild.id.0);
    json.id("parent_id", thread.parent);
    json.id("owner_id", maker(guild, id).id());
    json.string("name", pick(&names::PHRASES, look >> 8));
    json.id("last_message_id", id + (1 << 30));
    json.number("message_count", (look >> 16) as u32 % Thread::COUNTED);
    json.number("total_message_sent", (look >> 16) as u32 % Thread::COUNTED);
    json.number("member_count", thread.members);
    json.open_field("thread_metadata");
    json.flag("archived", archived.is_some());
    json.time("archive_timestamp", archived.unwrap_or_else(|| time_of(id)));
    json.time("create_timestamp", time_of(id));
    json.constant("\"auto_archive_duration\":4320,\"locked\":false");
    json.close();
}
