//! The part of Discord's REST API that a running bot uses: guilds, channels, members, users, messages, slash commands,
//! and answers to interactions.
//!
//! It answers the calls of a small bot as Discord does, whichever library sends them, and the bot's messages come back
//! to it as events. It keeps the bot's latest messages and its slash commands. Everything else shows the simulated
//! guilds as they are now, and can't be changed over REST: no call creates a channel or bans a member.
//!
//! It has no rate limits until they are set: `limits` and `hidden` have the rules, and `gate` applies them.

mod commands;
mod gate;
mod guilds;
mod hidden;
mod interactions;
mod limits;
mod messages;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use axum::{
    Json, Router,
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use memchr::memmem;
use serde_json::{Value, json};

use super::{
    core::{SimulatorCore, lock},
    http::{authorize, error},
    part::WorldPart,
    world::{direct_recipient, is_recent},
};
use crate::model::GuildId;

pub(super) use commands::offer;
pub use gate::RestRecord;
pub(super) use gate::limit;
pub use hidden::{HiddenLimit, LimitSign};
pub use limits::RestLimits;
#[cfg(test)]
pub(crate) use limits::{RestAttempt, RestRules};

/// The state of the REST API.
#[derive(Debug, Default)]
pub(super) struct RestMemory {
    pub(super) gate: Mutex<gate::RestGate>,
    messages: Mutex<messages::Messages>,
    commands: Mutex<commands::Commands>,
    /// The guilds of channels that were requested before. Finding a channel's guild means searching all guilds.
    channels: Mutex<BTreeMap<u64, GuildId>>,
}

/// The maximum size of `channels`.
const CHANNELS_MAX: usize = 10_000;

/// The routes. Interactions are authorized by their own token, all other routes need the bot's.
pub(super) fn router(core: &Arc<SimulatorCore>) -> Router<Arc<SimulatorCore>> {
    guilds::router()
        .merge(messages::router())
        .merge(commands::router())
        .route_layer(from_fn_with_state(core.clone(), only_the_bot))
        .merge(interactions::router())
}

async fn only_the_bot(
    State(core): State<Arc<SimulatorCore>>,
    request: Request,
    next: Next,
) -> Response {
    match authorize(&core, request.headers()) {
        Ok(()) => next.run(request).await,
        Err(refused) => refused,
    }
}

/// Where a channel is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ChannelPlace {
    Guild(GuildId),
    /// In a direct message channel with this user.
    Direct(u64),
    /// An event has just created the channel, but no guild lists it: an archived thread, or a deleted channel.
    Unknown,
}

/// Where a channel is. `None` if it does not exist.
fn place(core: &SimulatorCore, channel: u64) -> Option<ChannelPlace> {
    let known = lock(&core.rest.channels).get(&channel).copied();
    if let Some(guild) = known.filter(|guild| still_has(core, *guild, channel)) {
        return Some(ChannelPlace::Guild(guild));
    }
    if let Some(user) = direct_recipient(channel) {
        return Some(ChannelPlace::Direct(user));
    }
    let mut parts = core.all_parts().into_iter();
    let Some(guild) = parts.find_map(|part| part.lock().world.guild_of_channel(channel)) else {
        return is_recent(channel).then_some(ChannelPlace::Unknown);
    };
    let mut known = lock(&core.rest.channels);
    if known.len() >= CHANNELS_MAX {
        known.clear();
    }
    known.insert(channel, guild);
    Some(ChannelPlace::Guild(guild))
}

fn still_has(core: &SimulatorCore, guild: GuildId, channel: u64) -> bool {
    part_with(core, guild).is_some_and(|part| part.lock().world.has_channel(guild, channel))
}

/// The part of the world with a guild, if the bot is in it.
fn part_with(core: &SimulatorCore, guild: GuildId) -> Option<Arc<WorldPart>> {
    core.part_of(guild).filter(|part| part.lock().world.has_guild(guild))
}

/// The request's JSON, and the names and sizes of uploaded files.
fn body(headers: &HeaderMap, bytes: &[u8]) -> Option<(Value, Vec<(String, usize)>)> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let Some((_, boundary)) = kind.and_then(|kind| kind.split_once("boundary=")) else {
        return Some((serde_json::from_slice(bytes).ok()?, Vec::new()));
    };
    let boundary = format!("--{}", boundary.trim_matches('"'));
    let starts: Vec<usize> = memmem::find_iter(bytes, boundary.as_bytes()).collect();
    let (mut payload, mut files) = (Value::Null, Vec::new());
    for part in starts.windows(2).map(|ends| &bytes[ends[0] + boundary.len()..ends[1]]) {
        let Some(end) = memmem::find(part, b"\r\n\r\n") else { continue };
        let head = String::from_utf8_lossy(&part[..end]);
        let data = part[end + 4..].strip_suffix(b"\r\n").unwrap_or_default();
        if head.contains("name=\"payload_json\"") {
            payload = serde_json::from_slice(data).ok()?;
        } else if let Some((_, name)) = head.split_once("filename=\"") {
            files.push((name.split('"').next().unwrap_or_default().to_owned(), data.len()));
        }
    }
    Some((payload, files))
}

fn ok(value: Value) -> Response {
    Json(value).into_response()
}

fn no_content() -> Response {
    StatusCode::NO_CONTENT.into_response()
}

/// Status 404 with one of Discord's codes (API docs, "JSON Error Codes").
fn unknown(code: u32, what: &str) -> Response {
    error(StatusCode::NOT_FOUND, code, &format!("Unknown {what}"))
}

fn unknown_channel() -> Response {
    unknown(10_003, "Channel")
}

fn unknown_guild() -> Response {
    unknown(10_004, "Guild")
}

/// Status 400 with the invalid field, in the form that libraries print.
fn invalid(field: &str, code: &str, message: &str) -> Response {
    let errors = json!({ field: { "_errors": [{ "code": code, "message": message }] } });
    let body = json!({ "message": "Invalid Form Body", "code": 50_035, "errors": errors });
    (StatusCode::BAD_REQUEST, Json(body)).into_response()
}

fn malformed() -> Response {
    error(StatusCode::BAD_REQUEST, 50_109, "The request body contains invalid JSON.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_with_files_is_read_like_json() {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, "multipart/form-data; boundary=x-1".parse().unwrap());
        let form = concat!(
            "--x-1\r\nContent-Disposition: form-data; name=\"payload_json\"\r\n\r\n{\"content\":\"hi\"}\r\n",
            "--x-1\r\nContent-Disposition: form-data; name=\"files[0]\"; filename=\"a.txt\"\r\n\r\nabc\r\n--x-1--\r\n"
        );

        let (payload, files) = body(&headers, form.as_bytes()).unwrap();

        assert_eq!(payload, json!({ "content": "hi" }));
        assert_eq!(files, [("a.txt".to_owned(), 3)]);
    }
}
