//! The messages that the bot sends.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::Response,
    routing::{get, post, put},
};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};

use super::{
    ChannelPlace, body, guilds::direct, invalid, malformed, no_content, ok, part_with, place,
    unknown, unknown_channel,
};
use crate::model::{ShardId, UnixMillis};
use crate::simulator::{
    core::{SimulatorCore, lock},
    http::error,
    payload,
    world::{EventKind, bot_id, new_id, text_of_time},
};

/// How many messages are kept. Bots mostly edit messages that they have just sent.
const KEPT_MAX: usize = 1_000;

/// The maximum length of a message's content, in characters (API docs, "Create Message").
const CONTENT_CHARS_MAX: usize = 2_000;

/// The `flags` bit of a message that only one user sees.
pub(super) const EPHEMERAL: u64 = 1 << 6;

/// The type of a message that replies to another one.
const REPLY: u8 = 19;

/// The bot's latest messages.
#[derive(Debug, Default)]
pub(super) struct Messages {
    made: u64,
    by_id: BTreeMap<u64, Value>,
    /// The first answer to each interaction, by its token.
    answers: BTreeMap<String, u64>,
}

impl Messages {
    fn keep(&mut self, id: u64, message: Value) {
        self.by_id.insert(id, message);
        while self.by_id.len() > KEPT_MAX {
            self.by_id.pop_first();
        }
        if let Some((first, _)) = self.by_id.first_key_value() {
            self.answers.retain(|_, id| *id >= *first);
        }
    }

    /// Records that this message is the answer to the interaction with this token.
    pub(super) fn answers(&mut self, token: &str, message: u64) {
        self.answers.insert(token.to_owned(), message);
    }

    /// Finds a message by its id, or by the name `@original` and the interaction's token.
    pub(super) fn named(&self, name: &str, token: &str) -> Option<u64> {
        if name == "@original" { self.answers.get(token).copied() } else { name.parse().ok() }
    }
}

pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    let reaction = "/channels/{channel}/messages/{message}/reactions/{emoji}/@me";
    Router::new()
        .route("/channels/{channel}/messages", get(latest).post(create))
        .route("/channels/{channel}/messages/{message}", get(read).patch(change).delete(remove))
        .route(reaction, put(async || no_content()).delete(async || no_content()))
        .route("/channels/{channel}/typing", post(typing))
        .route("/users/@me/channels", post(open_direct))
}

/// Reads a body of any size and drops it, so that uploads can be measured.
async fn typing(mut body: Body) -> Response {
    while let Some(Ok(_)) = body.frame().await {}
    no_content()
}

async fn create(
    State(core): State<Arc<SimulatorCore>>,
    Path(channel): Path<u64>,
    headers: HeaderMap,
    bytes: Bytes,
) -> Response {
    let Some(place) = place(&core, channel) else { return unknown_channel() };
    let Some((payload, files)) = body(&headers, &bytes) else { return malformed() };
    match send(&core, (channel, place), &payload, &files) {
        Ok(message) => ok(message),
        Err(refused) => refused,
    }
}

/// Creates a message from the bot's request, keeps it, and sends the event to the sessions that see the channel.
#[expect(clippy::result_large_err, reason = "the error is the response that is sent")]
pub(super) fn send(
    core: &SimulatorCore,
    (channel, place): (u64, ChannelPlace),
    payload: &Value,
    files: &[(String, usize)],
) -> Result<Value, Response> {
    check(payload, files)?;
    let now = UnixMillis::now();
    let mut messages = lock(&core.rest.messages);
    messages.made += 1;
    let id = new_id(now, messages.made);
    let message = write(core, (id, channel), payload, files);
    messages.keep(id, message.clone());
    drop(messages);
    if message["flags"].as_u64().unwrap_or(0) & EPHEMERAL == 0 {
        send_to_sessions(
            core,
            place,
            [EventKind::MessageCreate, EventKind::DirectMessageCreate],
            &message,
        );
    }
    Ok(message)
}

#[expect(clippy::result_large_err, reason = "the error is the response that is sent")]
fn check(payload: &Value, files: &[(String, usize)]) -> Result<(), Response> {
    let content = payload["content"].as_str().unwrap_or_default();
    if content.chars().count() > CONTENT_CHARS_MAX {
        let message = "Must be 2000 or fewer in length.";
        return Err(invalid("content", "BASE_TYPE_MAX_LENGTH", message));
    }
    let holds = |key: &str| payload[key].as_array().is_some_and(|list| !list.is_empty());
    let something = ["embeds", "components", "sticker_ids", "attachments"].into_iter().any(holds)
        || payload["poll"].is_object()
        || payload["message_reference"]["type"] == 1;
    if content.is_empty() && files.is_empty() && !something {
        return Err(error(StatusCode::BAD_REQUEST, 50_006, "Cannot send an empty message"));
    }
    Ok(())
}

fn write(
    core: &SimulatorCore,
    (id, channel): (u64, u64),
    payload: &Value,
    files: &[(String, usize)],
) -> Value {
    let list = |key: &str| payload[key].as_array().cloned().unwrap_or_default();
    let attachments: Vec<Value> = (1..)
        .zip(files)
        .map(|(nth, (name, size))| {
            let url = format!("https://cdn.discordapp.com/attachments/{channel}/{id}/{name}");
            json!({ "id": (id + nth).to_string(), "filename": name, "size": size, "url": url, "proxy_url": url })
        })
        .collect();
    let reference = &payload["message_reference"];
    let mut message = json!({
        "id": id.to_string(),
        "channel_id": channel.to_string(),
        "type": if reference.is_object() { REPLY } else { 0 },
        "author": payload::user(bot_id(core.options.seed)),
        "content": payload["content"].as_str().unwrap_or_default(),
        "timestamp": text_of_time(UnixMillis::now()),
        "edited_timestamp": null,
        "tts": payload["tts"].as_bool().unwrap_or(false),
        "pinned": false,
        "mention_everyone": false,
        "mentions": [],
        "mention_roles": [],
        "attachments": attachments,
        "embeds": embeds(list("embeds")),
        "components": list("components"),
        "flags": payload["flags"].as_u64().unwrap_or(0),
    });
    if !payload["nonce"].is_null() {
        message["nonce"] = payload["nonce"].clone();
    }
    if reference.is_object() {
        let mut reference = reference.clone();
        reference["type"] = reference["type"].as_u64().unwrap_or(0).into();
        if reference["channel_id"].is_null() {
            reference["channel_id"] = channel.to_string().into();
        }
        message["message_reference"] = reference;
    }
    message
}

fn embeds(mut embeds: Vec<Value>) -> Vec<Value> {
    for embed in embeds.iter_mut().filter(|embed| embed.is_object()) {
        embed["type"] = "rich".into();
    }
    embeds
}

/// Sends an event about a message to the sessions that see its channel.
fn send_to_sessions(
    core: &SimulatorCore,
    place: ChannelPlace,
    [in_guild, direct]: [EventKind; 2],
    message: &Value,
) {
    let mut data = message.clone();
    match place {
        ChannelPlace::Guild(guild) => {
            data["guild_id"] = guild.to_string().into();
            if let Some(part) = part_with(core, guild) {
                part.lock().announce(guild, in_guild, &data.to_string().into());
            }
        }
        ChannelPlace::Direct(_) => {
            let first = core.all_shards().into_iter().filter(|shard| shard.id == ShardId(0));
            first.for_each(|shard| shard.lock().announce(direct, &data.to_string().into()));
        }
        ChannelPlace::Unknown => {}
    }
}

async fn latest(State(core): State<Arc<SimulatorCore>>, Path(channel): Path<u64>) -> Response {
    if place(&core, channel).is_none() {
        return unknown_channel();
    }
    let channel = Value::from(channel.to_string());
    let messages = lock(&core.rest.messages);
    let here = messages.by_id.values().rev().filter(|message| message["channel_id"] == channel);
    ok(here.take(50).cloned().collect())
}

async fn read(
    State(core): State<Arc<SimulatorCore>>,
    Path((_, message)): Path<(u64, u64)>,
) -> Response {
    kept(&core, message)
}

/// One of the bot's latest messages.
pub(super) fn kept(core: &SimulatorCore, message: u64) -> Response {
    let message = lock(&core.rest.messages).by_id.get(&message).cloned();
    message.map_or_else(unknown_message, ok)
}

/// The flags of one of the bot's latest messages.
pub(super) fn flags(core: &SimulatorCore, message: u64) -> Option<u64> {
    lock(&core.rest.messages).by_id.get(&message)?["flags"].as_u64()
}

async fn change(
    State(core): State<Arc<SimulatorCore>>,
    Path((_, message)): Path<(u64, u64)>,
    headers: HeaderMap,
    bytes: Bytes,
) -> Response {
    match body(&headers, &bytes) {
        Some((payload, _)) => edit(&core, message, &payload),
        None => malformed(),
    }
}

/// Edits one of the bot's messages. Fields that the request leaves out stay the same.
pub(super) fn edit(core: &SimulatorCore, id: u64, payload: &Value) -> Response {
    let mut messages = lock(&core.rest.messages);
    let Some(message) = messages.by_id.get_mut(&id) else { return unknown_message() };
    for key in ["content", "components", "flags"] {
        if !payload[key].is_null() {
            message[key] = payload[key].clone();
        }
    }
    if let Some(changed) = payload["embeds"].as_array() {
        message["embeds"] = embeds(changed.clone()).into();
    }
    message["edited_timestamp"] = text_of_time(UnixMillis::now()).into();
    let message = message.clone();
    drop(messages);
    announce(core, [EventKind::MessageUpdate, EventKind::DirectMessageUpdate], &message);
    ok(message)
}

async fn remove(
    State(core): State<Arc<SimulatorCore>>,
    Path((_, message)): Path<(u64, u64)>,
) -> Response {
    delete(&core, message)
}

/// Deletes one of the bot's messages. Messages of other users are not kept, so deleting one always succeeds, as it does
/// for a moderator.
pub(super) fn delete(core: &SimulatorCore, id: u64) -> Response {
    let message = lock(&core.rest.messages).by_id.remove(&id);
    if let Some(message) = message {
        let gone = json!({ "id": message["id"], "channel_id": message["channel_id"] });
        announce(core, [EventKind::MessageDelete, EventKind::DirectMessageDelete], &gone);
    }
    no_content()
}

fn announce(core: &SimulatorCore, kinds: [EventKind; 2], message: &Value) {
    let channel = message["channel_id"].as_str().and_then(|id| id.parse().ok());
    let hidden = message["flags"].as_u64().unwrap_or(0) & EPHEMERAL != 0;
    if let Some(place) = channel.and_then(|channel| place(core, channel)).filter(|_| !hidden) {
        send_to_sessions(core, place, kinds, message);
    }
}

async fn open_direct(headers: HeaderMap, bytes: Bytes) -> Response {
    let Some((payload, _)) = body(&headers, &bytes) else { return malformed() };
    let user = &payload["recipient_id"];
    let user = user.as_u64().or_else(|| user.as_str()?.parse().ok());
    match user.filter(|user| crate::simulator::world::user(*user).is_some()) {
        Some(user) => ok(direct(user)),
        None => unknown(10_013, "User"),
    }
}

fn unknown_message() -> Response {
    unknown(10_008, "Message")
}
