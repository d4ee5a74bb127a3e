//! Sends, reads, edits and deletes messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::{Path, Query, State},
    http::StatusCode,
    response::Response,
    routing::{get, post, put},
};
use http_body_util::BodyExt as _;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Answer, ChannelPlace, Core, Refusal,
    body::Sent,
    compose::{self, EPHEMERAL, LOADING, flags},
    guilds::direct,
    no_content, ok, part_with, place, unknown, unknown_channel,
};
use crate::{
    chat::EntryKind,
    core::{SimulatorCore, lock},
    http::error,
    payload,
    world::{EventKind, WorldEvent, bot_id, elements, id_of, text_of_time, user},
};
use apolo_base::model::{ShardId, UnixMillis};

/// How many messages are kept of the chat, and how many of other channels. Bots mostly edit their latest messages.
const KEPT_MAX: usize = 1_000;

/// The most messages that one request reads or deletes (API docs, "Message").
const AT_ONCE_MAX: usize = 100;

/// The latest messages of the bot and of the chat's user.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    by_id: BTreeMap<u64, (Value, ChannelPlace)>,
    /// Their ids, with the token of those in `originals`. The chat has its own queue, so that it outlasts busy guilds.
    queues: [VecDeque<(u64, Option<String>)>; 2],
    /// The first answer to each interaction, by its token.
    originals: BTreeMap<String, u64>,
    /// The private messages that their users have dismissed. The bot can't tell, so its calls for them still succeed.
    dismissed: BTreeSet<u64>,
}

impl Messages {
    pub(crate) fn keep(&mut self, message: &Value, place: ChannelPlace, original_of: Option<&str>) {
        let id = id_of(message).unwrap_or(0);
        let token = original_of.map(str::to_owned);
        self.by_id.insert(id, (message.clone(), place));
        self.originals.extend(token.clone().map(|token| (token, id)));
        let queue = &mut self.queues[usize::from(place.is_in_chat())];
        queue.push_back((id, token));
        if queue.len() > KEPT_MAX
            && let Some((id, token)) = queue.pop_front()
        {
            self.by_id.remove(&id);
            self.dismissed.remove(&id);
            self.originals.remove(&token.unwrap_or_default());
        }
    }

    pub(crate) fn find(&self, id: u64) -> Option<Value> {
        self.by_id.get(&id).map(|(message, _)| message.clone())
    }

    /// The same, unless its user has dismissed it.
    pub(super) fn find_shown(&self, id: u64) -> Option<Value> {
        if self.dismissed.contains(&id) { None } else { self.find(id) }
    }

    /// The messages that the chat shows, the newest first.
    pub(crate) fn in_chat(&self) -> impl Iterator<Item = &Value> {
        let shown = self.by_id.iter().rev().filter(|(id, _)| !self.dismissed.contains(id));
        shown.filter(|(_, (_, place))| place.is_in_chat()).map(|(_, (message, _))| message)
    }

    pub(super) fn original(&self, token: &str) -> Option<u64> {
        self.originals.get(token).copied()
    }
}

pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    let reaction = "/channels/{channel}/messages/{message}/reactions/{emoji}/@me";
    Router::new()
        .route("/channels/{channel}/messages", get(latest).post(create))
        .route("/channels/{channel}/messages/bulk-delete", post(remove_many))
        .route("/channels/{channel}/messages/{message}", get(read).patch(change).delete(remove))
        .route(reaction, put(react).delete(async || no_content()))
        .route("/channels/{channel}/typing", post(typing))
        .route("/users/@me/channels", post(open_direct))
}

/// Reads a body of any size and drops it, so that uploads can be measured.
async fn typing(mut body: Body) -> Response {
    while let Some(Ok(_)) = body.frame().await {}
    no_content()
}

async fn react(
    State(core): Core,
    Path((_, id, emoji)): Path<(String, String, String)>,
) -> Response {
    let place =
        id.parse().ok().and_then(|id: u64| Some(lock(&core.rest.messages).by_id.get(&id)?.1));
    if place.is_some_and(ChannelPlace::is_in_chat) {
        core.chat.answer(EntryKind::Reaction, json!({ "id": id, "emoji": emoji }), None);
    }
    no_content()
}

async fn create(State(core): Core, Path(channel): Path<u64>, sent: Sent) -> Answer {
    let place = place(&core, channel).ok_or_else(unknown_channel)?;
    send(&core, (channel, place), &sent, None, false).map(ok)
}

/// Creates a message of the bot, keeps it, and sends its event. `token` is that of the interaction that it answers.
pub(super) fn send(
    core: &SimulatorCore,
    (channel, place): (u64, ChannelPlace),
    sent: &Sent,
    token: Option<&str>,
    is_original: bool,
) -> Result<Value, Refusal> {
    let author = payload::user(bot_id(core.options.seed));
    let mut message = compose::blank((core.rest.new_id(), channel), &author, UnixMillis::now());
    compose::fill(&mut message, sent)?;
    if let Some(turn) = token.and_then(|token| core.chat.turn(token)) {
        turn.mark(&mut message);
    }
    if let Some(token) = token {
        lock(&core.rest.uses).mark(token, &mut message);
    }
    // A follow-up has only the metadata.
    if !is_original && let Some(fields) = message.as_object_mut() {
        fields.remove("interaction");
    }
    lock(&core.rest.messages).keep(&message, place, if is_original { token } else { None });
    if place.is_in_chat() {
        let mut shown = message.clone();
        for key in ["poll", "sticker_ids"].into_iter().filter(|key| !sent.json[*key].is_null()) {
            shown[key] = sent.json[key].clone();
        }
        core.chat.answer(EntryKind::Message, shown, token);
    }
    announce(core, place, [EventKind::MessageCreate, EventKind::DirectMessageCreate], &message);
    Ok(message)
}

/// Sends an event to the sessions that see a channel. Ephemeral and deferred messages have none.
pub(crate) fn announce(
    core: &SimulatorCore,
    place: ChannelPlace,
    [in_guild, direct]: [EventKind; 2],
    data: &Value,
) {
    match place {
        _ if flags(data) & (EPHEMERAL | LOADING) != 0 => {}
        ChannelPlace::Guild(guild) => {
            let Some(part) = part_with(core, guild) else { return };
            let mut data = data.clone();
            data["guild_id"] = guild.to_string().into();
            let event = WorldEvent::of(in_guild, &data);
            let mut part = part.lock();
            part.announce(guild, in_guild, &event.data.as_str().into());
            part.history.note(event);
        }
        ChannelPlace::Direct(_) => {
            let first = core.all_shards().into_iter().filter(|shard| shard.id == ShardId(0));
            first.for_each(|shard| shard.lock().announce(direct, &data.to_string().into()));
        }
        ChannelPlace::Unknown => {}
    }
}

/// The latest messages of all authors in a channel.
fn in_channel(core: &SimulatorCore, channel: u64) -> Option<BTreeMap<u64, Value>> {
    let part = match place(core, channel)? {
        ChannelPlace::Guild(guild) => core.part_of(guild),
        ChannelPlace::Direct(_) | ChannelPlace::Unknown => core.all_parts().into_iter().next(),
    };
    let mut all = part.map(|part| part.lock().history.of(channel)).unwrap_or_default();
    for (id, (message, _)) in &lock(&core.rest.messages).by_id {
        if id_of(&message["channel_id"]) == Some(channel) && flags(message) & EPHEMERAL == 0 {
            all.insert(*id, message.clone());
        }
    }
    Some(all)
}

#[derive(Debug, Deserialize)]
struct MessagePage {
    limit: Option<usize>,
    before: Option<u64>,
    after: Option<u64>,
    around: Option<u64>,
}

async fn latest(
    State(core): Core,
    Path(channel): Path<u64>,
    Query(page): Query<MessagePage>,
) -> Answer {
    let mut all = Vec::from_iter(in_channel(&core, channel).ok_or_else(unknown_channel)?);
    all.retain(|(id, _)| Some(*id) > page.after && page.before.is_none_or(|end| *id < end));
    all.sort_by_key(|(id, _)| id.abs_diff(page.around.or(page.after).unwrap_or(u64::MAX)));
    all.truncate(page.limit.unwrap_or(AT_ONCE_MAX / 2).min(AT_ONCE_MAX));
    Ok(ok(BTreeMap::from_iter(all).into_values().rev().collect()))
}

async fn read(State(core): Core, Path((channel, id)): Path<(u64, u64)>) -> Response {
    let kept = lock(&core.rest.messages).find(id);
    kept.or_else(|| in_channel(&core, channel)?.remove(&id)).map_or_else(unknown_message, ok)
}

async fn change(State(core): Core, Path((_, id)): Path<(u64, u64)>, sent: Sent) -> Answer {
    edit(&core, id, &sent, None).map(ok)
}

/// Edits one of the bot's messages.
pub(super) fn edit(
    core: &SimulatorCore,
    id: u64,
    sent: &Sent,
    token: Option<&str>,
) -> Result<Value, Refusal> {
    let mut messages = lock(&core.rest.messages);
    let (message, place) = messages.by_id.get_mut(&id).ok_or_else(unknown_message)?;
    if message["author"]["bot"] != true && sent.json.get("content").is_some() {
        let text = "Cannot edit a message authored by another user";
        return Err(error(StatusCode::FORBIDDEN, 50_005, text).into());
    }
    let was_loading = flags(message) & LOADING != 0;
    compose::change(message, sent)?;
    if !was_loading {
        message["edited_timestamp"] = text_of_time(UnixMillis::now()).into();
    }
    let message = message.clone();
    let place = *place;
    let is_shown = place.is_in_chat() && !messages.dismissed.contains(&id);
    drop(messages);
    if is_shown {
        core.chat.answer(EntryKind::Edit, message.clone(), token);
    }
    announce(core, place, [EventKind::MessageUpdate, EventKind::DirectMessageUpdate], &message);
    Ok(message)
}

async fn remove(State(core): Core, Path((channel, id)): Path<(u64, u64)>) -> Response {
    delete(&core, channel, id)
}

/// Deletes a message. This succeeds for an unknown one too, because old messages are not kept.
pub(super) fn delete(core: &SimulatorCore, channel: u64, id: u64) -> Response {
    let is_hidden = forget(core, id).is_some_and(|message| flags(&message) & EPHEMERAL != 0);
    if let Some(place) = place(core, channel)
        && !is_hidden
    {
        let gone = json!({ "id": id.to_string(), "channel_id": channel.to_string() });
        announce(core, place, [EventKind::MessageDelete, EventKind::DirectMessageDelete], &gone);
    }
    no_content()
}

async fn remove_many(State(core): Core, Path(channel): Path<u64>, sent: Sent) -> Answer {
    let place = place(&core, channel).ok_or_else(unknown_channel)?;
    let ids: Vec<u64> = elements(&sent.json["messages"]).iter().filter_map(id_of).collect();
    if !(2..=AT_ONCE_MAX).contains(&ids.len()) {
        let text = "A bulk delete needs 2 to 100 messages.";
        return Err(error(StatusCode::BAD_REQUEST, 50_016, text).into());
    }
    for id in &ids {
        forget(&core, *id);
    }
    let ids: Value = ids.iter().map(u64::to_string).collect();
    let gone = json!({ "ids": ids, "channel_id": channel.to_string() });
    announce(&core, place, [EventKind::MessageDeleteBulk; 2], &gone);
    Ok(no_content())
}

fn forget(core: &SimulatorCore, id: u64) -> Option<Value> {
    let (message, place) = lock(&core.rest.messages).by_id.remove(&id)?;
    if place.is_in_chat() {
        core.chat.answer(EntryKind::Delete, json!({ "id": message["id"] }), None);
    }
    Some(message)
}

/// Takes a private message from its user's sight for good. Returns whether there is such a message.
pub(crate) fn dismiss(core: &SimulatorCore, id: u64) -> bool {
    let mut messages = lock(&core.rest.messages);
    let private = messages.by_id.get(&id).filter(|(message, _)| flags(message) & EPHEMERAL != 0);
    let Some(&(_, place)) = private else { return false };
    messages.dismissed.insert(id);
    drop(messages);
    if place.is_in_chat() {
        core.chat.answer(EntryKind::Dismissed, json!({ "id": id.to_string() }), None);
    }
    true
}

async fn open_direct(sent: Sent) -> Response {
    match id_of(&sent.json["recipient_id"]).filter(|id| user(*id).is_some()) {
        Some(user) => ok(direct(user)),
        None => unknown(10_013, "User"),
    }
}

pub(super) fn unknown_message() -> Response {
    unknown(10_008, "Message")
}
