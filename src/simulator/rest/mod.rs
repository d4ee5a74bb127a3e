//! The part of Discord's REST API that a running bot uses: guilds, channels, members, users, messages, slash commands,
//! and answers to interactions.
//!
//! It answers the calls of a small bot as Discord does, whichever library sends them, and the bot's messages come back
//! to it as events. It keeps the latest messages and the slash commands. `moderation` changes guilds, and `gaps` names
//! the routes that are missing.
//!
//! It has no rate limits until they are set: `limits` and `hidden` have the rules, and `gate` applies them.

mod body;
mod commands;
pub(super) mod compose;
mod gaps;
mod gate;
mod guilds;
mod hidden;
mod interactions;
mod limits;
mod messages;
mod moderation;
mod uses;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use axum::{
    Json, Router,
    extract::{Request, State},
    http::StatusCode,
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

use super::{
    core::{SimulatorCore, lock},
    http::{authorize, error},
    part::WorldPart,
    world::{HOME, direct_recipient, is_recent, new_id, owner_id},
};
use apolo_base::model::{GuildId, UnixMillis};

pub(super) use commands::offer;
pub(super) use gaps::{name_gaps, no_route};
pub use gate::RestRecord;
pub(super) use gate::limit;
pub(super) use guilds::direct;
pub use hidden::{HiddenLimit, LimitSign};
pub use limits::RestLimits;
pub use limits::{RestAttempt, RestRules};
pub(super) use messages::{announce, dismiss};
pub(super) use uses::{interact, seen};

/// The state of the REST API.
#[derive(Debug, Default)]
pub(super) struct RestMemory {
    pub(super) gate: Mutex<gate::RestGate>,
    pub(super) messages: Mutex<messages::Messages>,
    uses: Mutex<uses::Uses>,
    ids_made: AtomicU64,
    pub(super) commands: Mutex<commands::Commands>,
    /// The guilds of channels that were requested before. Finding a channel's guild means searching all guilds.
    channels: Mutex<BTreeMap<u64, GuildId>>,
}

impl RestMemory {
    /// An id with the current time.
    pub(super) fn new_id(&self) -> u64 {
        new_id(UnixMillis::now(), self.ids_made.fetch_add(1, Ordering::Relaxed))
    }
}

/// The argument by which a handler gets the simulator.
pub(super) type Core = State<Arc<SimulatorCore>>;

type Answer = Result<Response, Refusal>;

/// The response to a request that is refused. It is boxed to keep results small.
#[derive(Debug)]
struct Refusal(Box<Response>);

impl From<Response> for Refusal {
    fn from(response: Response) -> Self {
        Self(Box::new(response))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        *self.0
    }
}

/// The maximum size of `channels`.
const CHANNELS_MAX: usize = 10_000;

/// The routes. Interactions are authorized by their own token, all other routes need the bot's.
pub(super) fn router(core: &Arc<SimulatorCore>) -> Router<Arc<SimulatorCore>> {
    guilds::router()
        .merge(messages::router())
        .merge(commands::router())
        .merge(moderation::router())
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
pub(super) enum ChannelPlace {
    Guild(GuildId),
    /// In a direct message channel with this user.
    Direct(u64),
    /// An event has just created the channel, but no guild lists it: an archived thread, or a deleted channel.
    Unknown,
}

impl ChannelPlace {
    /// Whether the chat shows the channel.
    fn is_in_chat(self) -> bool {
        self == Self::Guild(HOME) || self == Self::Direct(owner_id())
    }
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
