//! Guilds with their channels, roles and members, and users.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Path, Query, State},
    response::Response,
    routing::get,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ChannelPlace, ok, part_with, place, unknown, unknown_channel, unknown_guild};
use crate::{
    core::SimulatorCore,
    payload,
    world::{MembersQuery, bot_id, direct_channel, elements, id_of, user},
};
use apolo_base::model::GuildId;

/// The fields that only GUILD_CREATE has, and `GET /guilds/{id}` does not.
const GATEWAY_ONLY: [&str; 12] = [
    "joined_at",
    "large",
    "unavailable",
    "member_count",
    "channels",
    "threads",
    "members",
    "presences",
    "voice_states",
    "stage_instances",
    "guild_scheduled_events",
    "soundboard_sounds",
];

/// The maximum number of guilds in an answer to `GET /users/@me/guilds`.
const OWN_GUILDS_MAX: usize = 200;

/// The maximum number of members in an answer.
const MEMBERS_MAX: u32 = 1_000;

pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    Router::new()
        .route("/guilds/{guild}", get(guild))
        .route("/guilds/{guild}/channels", get(channels))
        .route("/guilds/{guild}/roles", get(roles))
        .route("/guilds/{guild}/emojis", get(emojis))
        .route("/guilds/{guild}/members", get(members))
        .route("/guilds/{guild}/members/search", get(search))
        .route("/guilds/{guild}/members/{user}", get(member))
        .route("/channels/{channel}", get(channel))
        .route("/soundboard-default-sounds", get(async || ok(json!([]))))
        .route("/applications/{application}/emojis", get(async || ok(json!({ "items": [] }))))
        .route("/invites/{code}", get(async || unknown(10_006, "Invite")))
        .route("/users/{user}", get(other_user))
        .route("/users/@me/guilds", get(own_guilds))
}

/// A guild, as the data of GUILD_CREATE.
fn whole(core: &SimulatorCore, id: GuildId) -> Option<Value> {
    part_with(core, id)?.lock().world.guild_value(id)
}

/// One of the lists in GUILD_CREATE.
fn list(core: &SimulatorCore, guild: u64, key: &str) -> Response {
    match whole(core, GuildId(guild)) {
        Some(mut whole) => ok(whole[key].take()),
        None => unknown_guild(),
    }
}

async fn guild(State(core): State<Arc<SimulatorCore>>, Path(id): Path<u64>) -> Response {
    let Some(mut guild) = whole(&core, GuildId(id)) else { return unknown_guild() };
    guild["approximate_member_count"] = guild["member_count"].clone();
    guild["approximate_presence_count"] = guild["member_count"].clone();
    if let Some(fields) = guild.as_object_mut() {
        fields.retain(|key, _| !GATEWAY_ONLY.contains(&key.as_str()));
    }
    ok(guild)
}

async fn channels(State(core): State<Arc<SimulatorCore>>, Path(id): Path<u64>) -> Response {
    let Some(mut guild) = whole(&core, GuildId(id)) else { return unknown_guild() };
    let mut channels = guild["channels"].take();
    for channel in channels.as_array_mut().into_iter().flatten() {
        channel["guild_id"] = id.to_string().into();
    }
    ok(channels)
}

async fn roles(State(core): State<Arc<SimulatorCore>>, Path(id): Path<u64>) -> Response {
    list(&core, id, "roles")
}

async fn emojis(State(core): State<Arc<SimulatorCore>>, Path(id): Path<u64>) -> Response {
    list(&core, id, "emojis")
}

async fn channel(State(core): State<Arc<SimulatorCore>>, Path(id): Path<u64>) -> Response {
    channel_value(&core, id).map_or_else(unknown_channel, ok)
}

pub(super) fn channel_value(core: &SimulatorCore, id: u64) -> Option<Value> {
    let whole = match place(core, id)? {
        ChannelPlace::Guild(guild) => whole(core, guild)?,
        ChannelPlace::Direct(user) => return Some(direct(user)),
        ChannelPlace::Unknown => return None,
    };
    let mut all = elements(&whole["channels"]).iter().chain(elements(&whole["threads"]));
    let mut channel = all.find(|channel| id_of(channel) == Some(id))?.clone();
    channel["guild_id"] = whole["id"].clone();
    Some(channel)
}

/// The direct message channel of the bot and this user.
pub(crate) fn direct(recipient: u64) -> Value {
    let id = direct_channel(recipient).unwrap_or_default().to_string();
    let recipients = Vec::from_iter(user(recipient));
    json!({ "id": id, "type": 1, "flags": 0, "last_message_id": null, "recipients": recipients })
}

async fn other_user(State(core): State<Arc<SimulatorCore>>, Path(id): Path<u64>) -> Response {
    let bot = bot_id(core.options.seed);
    if id == bot.0 {
        return ok(payload::user(bot));
    }
    user(id).map_or_else(|| unknown(10_013, "User"), ok)
}

async fn member(
    State(core): State<Arc<SimulatorCore>>,
    Path((guild, user)): Path<(u64, String)>,
) -> Response {
    let bot = bot_id(core.options.seed).0;
    let user = if user == "@me" { Some(bot) } else { user.parse().ok() };
    if user == Some(bot) {
        // The bot is the first member in GUILD_CREATE.
        return match whole(&core, GuildId(guild)) {
            Some(mut whole) => ok(whole["members"][0].take()),
            None => unknown_guild(),
        };
    }
    let users = user.into_iter().collect();
    let query =
        MembersQuery { guild: GuildId(guild), prefix: String::new(), limit: 0, users, nonce: None };
    match found(&core, &query, 0) {
        Some(mut members) if !members.is_empty() => ok(members.swap_remove(0)),
        Some(_) => unknown(10_007, "Member"),
        None => unknown_guild(),
    }
}

/// The members in one chunk of an answer to REQUEST_GUILD_MEMBERS. `None` if there is no such guild.
fn found(core: &SimulatorCore, query: &MembersQuery, chunk: u32) -> Option<Vec<Value>> {
    let part = part_with(core, query.guild)?;
    let Some(event) = part.lock().world.members_chunk(query, chunk) else {
        return Some(Vec::new());
    };
    let mut chunk: Value = serde_json::from_str(&event.data).ok()?;
    match chunk["members"].take() {
        Value::Array(members) => Some(members),
        _ => Some(Vec::new()),
    }
}

#[derive(Debug, Deserialize)]
#[serde(default)]
struct Page {
    limit: u32,
    after: u64,
    query: String,
}

impl Default for Page {
    fn default() -> Self {
        Self { limit: 1, after: 0, query: String::new() }
    }
}

/// A guild's members by ascending id, as Discord lists them. Only the first thousand members of the guild are included.
async fn members(
    State(core): State<Arc<SimulatorCore>>,
    Path(guild): Path<u64>,
    Query(page): Query<Page>,
) -> Response {
    let query = MembersQuery {
        guild: GuildId(guild),
        prefix: String::new(),
        limit: MEMBERS_MAX,
        users: Vec::new(),
        nonce: None,
    };
    let Some(mut members) = found(&core, &query, 0) else { return unknown_guild() };
    let id = |member: &Value| member["user"]["id"].as_str().and_then(|id| id.parse::<u64>().ok());
    members.retain(|member| id(member) > Some(page.after));
    members.sort_by_key(id);
    members.truncate(page.limit.min(MEMBERS_MAX) as usize);
    ok(members.into())
}

async fn search(
    State(core): State<Arc<SimulatorCore>>,
    Path(guild): Path<u64>,
    Query(page): Query<Page>,
) -> Response {
    let limit = page.limit.clamp(1, MEMBERS_MAX);
    let prefix = page.query;
    let query =
        MembersQuery { guild: GuildId(guild), prefix, limit, users: Vec::new(), nonce: None };
    found(&core, &query, 0).map_or_else(unknown_guild, |members| ok(members.into()))
}

async fn own_guilds(State(core): State<Arc<SimulatorCore>>, Query(page): Query<Page>) -> Response {
    let mut ids: Vec<GuildId> = Vec::new();
    for part in core.all_parts() {
        ids.extend(part.lock().world.guild_ids().filter(|id| id.0 > page.after));
    }
    ids.sort_unstable();
    ids.dedup();
    // `Page` has the default limit for members, which is 1. For guilds, the default is a full page.
    let limit = if page.limit <= 1 { OWN_GUILDS_MAX } else { page.limit as usize };
    let brief = |id: GuildId| {
        let whole = whole(&core, id)?;
        let of = |key: &str| whole[key].clone();
        Some(json!({
            "id": of("id"), "name": of("name"), "icon": of("icon"), "banner": null, "owner": false,
            "permissions": "0", "features": of("features"),
            "approximate_member_count": of("member_count"), "approximate_presence_count": of("member_count"),
        }))
    };
    ok(ids.into_iter().take(limit.min(OWN_GUILDS_MAX)).filter_map(brief).collect())
}
