//! Lets tests look at guilds, and cause events in them.

use std::sync::{Arc, atomic::Ordering};

use axum::{
    Json, Router,
    extract::{Path, Query, State, rejection::JsonRejection},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use serde::Deserialize;
use serde_json::json;

use super::{
    core::SimulatorCore,
    http::error,
    world::{EventKind, HappenError, WorldEvent, snowflakes},
};
use apolo_base::model::{DISCORD_GUILDS_PER_SHARD_MAX, GuildId, UnixMillis, shard_count};

/// The most guilds that are joined at once, because all their events wait in memory.
const JOINS_MAX: u32 = 10_000;

/// Discord recommends a shard for about this many guilds.
const GUILDS_PER_RECOMMENDED_SHARD: u64 = 1_000;

pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    Router::new()
        .route("/guilds", get(ids).post(grows))
        .route("/guilds/{guild}", get(guild))
        .route("/guilds/{guild}/events", post(happens))
}

/// A guild's current state, as the data of GUILD_CREATE. In an outage it has `"unavailable": true` and all other
/// fields.
pub(super) fn now(core: &SimulatorCore, guild: GuildId) -> Option<String> {
    let event = core.part_of(guild)?.lock().world.guild_by_id(guild)?;
    Some(event.data)
}

/// The ids of the bot's guilds in ascending order, optionally only those of one shard or of one shard total.
pub(super) fn list(core: &SimulatorCore, shard: Option<u32>, total: Option<u32>) -> Vec<GuildId> {
    let mut ids = Vec::new();
    for own in core.all_shards() {
        if shard.is_none_or(|id| id == own.id.0) && total.is_none_or(|of| of == own.total.get()) {
            for part in &own.parts {
                ids.extend(part.lock().world.guild_ids().filter(|guild| own.has(*guild)));
            }
        }
    }
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// What is to happen in a guild.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Happening {
    Event(EventKind),
    Outage,
    Forward,
}

/// Causes an event in a guild, and sends it to the sessions that see the guild.
pub(super) fn happen(
    core: &SimulatorCore,
    id: GuildId,
    what: Happening,
) -> Result<WorldEvent, HappenError> {
    let part = core.part_of(id).ok_or(HappenError::NotJoined)?;
    part.lock().cause(|world| match what {
        Happening::Event(kind) => world.happen(id, kind, UnixMillis::now()),
        Happening::Outage => world.begin_outage_of(id),
        Happening::Forward => {
            world.forwards = true;
            let event = world.happen(id, EventKind::MessageCreate, UnixMillis::now());
            world.forwards = false;
            event
        }
    })
}

/// Sends a guild's new entitlement to the first shard of each total (Gateway docs, "Sharding").
pub(super) fn entitle(core: &SimulatorCore, guild: GuildId) -> Result<(), HappenError> {
    let part = core.part_of(guild).ok_or(HappenError::NotJoined)?;
    let event = part.lock().world.event_of(EventKind::EntitlementCreate, UnixMillis::now());
    let data = event.data.replacen('{', &format!(r#"{{"guild_id":"{guild}","#), 1).into();
    for first in core.all_shards().iter().filter(|shard| shard.id.0 == 0) {
        first.lock().announce(event.kind, &data);
    }
    Ok(())
}

/// Lets the bot join more guilds.
pub(super) fn grow(core: &SimulatorCore, guilds: u32) {
    let joins: u64 = core.all_parts().iter().map(|part| part.lock().world.joins()).sum();
    for guild in snowflakes(!core.options.seed ^ joins, guilds.min(JOINS_MAX).into()) {
        // A shard that has never identified has no guilds yet.
        let _ = happen(core, guild, Happening::Event(EventKind::GuildCreate));
    }
    let needed = shard_count(list(core, None, None).len() as u64, GUILDS_PER_RECOMMENDED_SHARD);
    core.recommended_shards.fetch_max(needed.get(), Ordering::Relaxed);
    for reach in core.reach() {
        let shard = reach.session.as_ref().and_then(|session| core.session_shard(session));
        if shard.is_some_and(|shard| u64::from(shard.truth().guilds) > DISCORD_GUILDS_PER_SHARD_MAX)
        {
            reach.close(core, Some(4011));
        }
    }
}

/// The body of `POST /simulator/guilds`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Growth {
    join: u32,
}

async fn grows(
    State(core): State<Arc<SimulatorCore>>,
    growth: Result<Json<Growth>, JsonRejection>,
) -> Response {
    match growth {
        Ok(Json(Growth { join: guilds @ ..=JOINS_MAX })) => {
            grow(&core, guilds);
            StatusCode::NO_CONTENT.into_response()
        }
        Ok(_) => error(StatusCode::BAD_REQUEST, 0, "join must be at most 10,000"),
        Err(rejection) => error(StatusCode::BAD_REQUEST, 0, &rejection.body_text()),
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Which {
    shard: Option<u32>,
    total: Option<u32>,
}

async fn ids(
    State(core): State<Arc<SimulatorCore>>,
    Query(which): Query<Which>,
) -> Json<Vec<String>> {
    let ids = list(&core, which.shard, which.total);
    Json(ids.iter().map(ToString::to_string).collect())
}

async fn guild(State(core): State<Arc<SimulatorCore>>, Path(id): Path<u64>) -> Response {
    match now(&core, GuildId(id)) {
        Some(data) => ([(header::CONTENT_TYPE, "application/json")], data).into_response(),
        None => error(StatusCode::NOT_FOUND, 0, &HappenError::NotJoined.to_string()),
    }
}

/// The body of `POST /simulator/guilds/{id}/events`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    event: String,
    /// With GUILD_DELETE: the guild has an outage, and the bot is not removed.
    #[serde(default)]
    unavailable: bool,
    /// With GUILD_MEMBER_UPDATE: the member is the bot itself.
    #[serde(default)]
    own: bool,
}

impl Wanted {
    fn happening(&self) -> Option<Happening> {
        let kind = EventKind::in_guilds(&self.event)?;
        match (kind, self.unavailable, self.own) {
            (_, false, false) => Some(Happening::Event(kind)),
            (EventKind::GuildDelete, true, false) => Some(Happening::Outage),
            (EventKind::MemberUpdate, false, true) => {
                Some(Happening::Event(EventKind::OwnMemberUpdate))
            }
            _ => None,
        }
    }
}

async fn happens(
    State(core): State<Arc<SimulatorCore>>,
    Path(id): Path<u64>,
    wanted: Result<Json<Wanted>, JsonRejection>,
) -> Response {
    let wanted = match wanted {
        Ok(Json(wanted)) => wanted,
        Err(rejection) => return error(StatusCode::BAD_REQUEST, 0, &rejection.body_text()),
    };
    let Some(happening) = wanted.happening() else {
        let message = "expected Discord's name of an event that happens in guilds, \"unavailable\" with GUILD_DELETE \
                       alone, and \"own\" with GUILD_MEMBER_UPDATE alone";
        return error(StatusCode::BAD_REQUEST, 0, message);
    };
    match happen(&core, GuildId(id), happening) {
        Ok(event) => {
            let data: serde_json::Value = serde_json::from_str(&event.data).unwrap_or_default();
            Json(json!({ "t": event.name, "d": data })).into_response()
        }
        Err(refused) => error(StatusCode::CONFLICT, 0, &refused.to_string()),
    }
}
