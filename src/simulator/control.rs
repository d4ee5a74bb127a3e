//! The simulator's own HTTP API, under `/simulator`.

use std::sync::{Arc, atomic::Ordering};

use axum::{
    Json, Router,
    extract::{Path, State, rejection::JsonRejection},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, put},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    core::{SimulatorCore, lock},
    guilds,
    http::error,
    inject,
    injection::{BURST_MAX, Injection},
    rest::RestLimits,
    truth::Truth,
};
use apolo_base::model::ShardTotal;

pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    Router::new()
        .route("/", get(async || HELP))
        .route("/truth", get(truth))
        .route("/faults", get(faults).post(add_fault).delete(clear_faults))
        .route("/settings", get(settings).patch(change))
        .route("/rest", get(rest).put(limit_rest))
        .route("/distortions/{total}", put(distort))
        .merge(guilds::router())
}

pub(super) const HELP: &str = r#"The control API of the Discord simulator. Requests and answers are JSON.

GET    /simulator/chat       a page on which you talk to the bot
POST   /simulator/say        the same for scripts; it returns the bot's "answers", and any "modal" or "choices":
                             {"content":"!ping"}                                 write a message
                             {"command":"tag add","options":{"name":"a"}}        use a command; users, roles and
                                                                                 channels by their id or name
                             {"command":"tag show","focused":"name"}             ask for autocomplete
                             {"command":"Report","target":"ID"}                  use a context menu
                             {"custom_id":"next"}                                press a button
                             {"custom_id":"colour","values":["red"]}             choose in a select menu
                             {"custom_id":"form","fields":{"text":"hi"}}         submit a modal
                             Optional: "channel_id", "message_id", "wait_ms" for the first answer (5000),
                             and "quiet_ms" for each further one (300).
POST   /simulator/chat/dismiss/ID
                             dismiss a private message; the bot can still edit it, but its user sees nothing
GET    /simulator/truth      everything that happened, and every rule that a client broke
GET    /simulator/faults     the active faults
POST   /simulator/faults     cause a fault, for example:
                             {"kind":"reconnect"}                                send op 7 to every connection
                             {"kind":"close","code":4009,"shards":[3]}           close one shard's connection
                             {"kind":"invalid_session","resumable":false,
                              "when":"identify","times":5}                       refuse five IDENTIFYs
                             {"kind":"handshake","status":503,"for_ms":10000}    refuse upgrades for 10 s
                             {"kind":"garbage","what":{"bomb":{"bytes":67108864}}}
DELETE /simulator/faults     end all faults
GET    /simulator/settings   the settings
PATCH  /simulator/settings   change them: {"event_rate":500.0,"recommended_shards":32,
                             "session_start_remaining":3,"max_concurrency":1,
                             "replay_ready":true}
PUT    /simulator/rest       give the REST API rate limits, or none with null; {} has those of a small bot:
                             {"global":1200,"is_sliding":true,"latency_ms":80,"forbidden_channels":[17]}
GET    /simulator/rest       these limits with all their fields, and the requests since they were set
PUT    /simulator/distortions/TOTAL
                             delay or alter the events of one number of shards: {"delay_ms":10000,"alters":true,
                             "reorders_keys":true,"misses_one_in":1000,"doubles_one_in":1000,"swaps_one_in":1000}
POST   /simulator/guilds     let the bot grow: {"join":500}; a shard with more than 2,500 guilds is closed with 4011
GET    /simulator/guilds     ids of the guilds that the bot is in; ?shard=3&total=16 for one shard's
GET    /simulator/guilds/ID  a guild as it is now: what GUILD_CREATE would say
POST   /simulator/guilds/ID/events
                             let something happen there now, and get the event:
                             {"event":"GUILD_ROLE_UPDATE"}
                             {"event":"GUILD_DELETE","unavailable":true}         an outage; without it the bot is removed
                             {"event":"GUILD_CREATE"}                            an outage ends, or the bot joins
                             {"event":"GUILD_MEMBER_UPDATE","own":true}          of the bot itself

Kinds: reconnect, invalid_session, close, reset, eof (each with "when": now, accept, before_hello, hello, identify,
resume), handshake, no_hello, malformed_hello, no_ready, no_resumed, no_heartbeat_ack, ask_heartbeat, stall, trickle, half_open,
expire, garbage, fragment, withhold, resume_url, gateway_bot, burst, duplicate, replay_out_of_order, down.
Optional limits: "shards": [ids], "url": "main" or "resume", "times": n, "for_ms": n.
"#;

/// The settings that can be changed while the simulator runs.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Settings {
    event_rate: Option<f64>,
    recommended_shards: Option<ShardTotal>,
    session_start_remaining: Option<u32>,
    max_concurrency: Option<u32>,
    replay_ready: Option<bool>,
}

impl Settings {
    /// Whether the event rate, if given, is in range.
    pub(super) fn is_possible(&self) -> bool {
        self.event_rate.is_none_or(|rate| (0.0..=BURST_MAX).contains(&rate))
    }
}

async fn truth(State(core): State<Arc<SimulatorCore>>) -> Json<Truth> {
    Json(core.truth())
}

async fn faults(State(core): State<Arc<SimulatorCore>>) -> Json<Vec<Injection>> {
    Json(lock(&core.armed).list(Instant::now()))
}

async fn add_fault(
    State(core): State<Arc<SimulatorCore>>,
    injection: Result<Json<Value>, JsonRejection>,
) -> Response {
    let injected = match injection {
        Ok(Json(json)) => Injection::from_json(json)
            .and_then(|injection| inject::inject(&core, &injection))
            .map_err(|error| error.to_string()),
        Err(rejection) => Err(rejection.body_text()),
    };
    match injected {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(message) => error(StatusCode::BAD_REQUEST, 0, &message),
    }
}

async fn clear_faults(State(core): State<Arc<SimulatorCore>>) -> StatusCode {
    inject::clear(&core);
    StatusCode::NO_CONTENT
}

async fn rest(State(core): State<Arc<SimulatorCore>>) -> Json<Value> {
    let gate = lock(&core.rest.gate);
    Json(json!({ "limits": gate.limits(), "requests": gate.records() }))
}

async fn limit_rest(
    State(core): State<Arc<SimulatorCore>>,
    limits: Result<Json<Option<RestLimits>>, JsonRejection>,
) -> Response {
    match limits {
        Ok(Json(limits)) => {
            lock(&core.rest.gate).set(limits);
            StatusCode::NO_CONTENT.into_response()
        }
        Err(rejection) => error(StatusCode::BAD_REQUEST, 0, &rejection.body_text()),
    }
}

async fn distort(
    State(core): State<Arc<SimulatorCore>>,
    Path(total): Path<ShardTotal>,
    distortion: Result<Json<super::Distortion>, JsonRejection>,
) -> Response {
    match distortion {
        Ok(Json(distortion)) => {
            core.distort(total, distortion);
            StatusCode::NO_CONTENT.into_response()
        }
        Err(rejection) => error(StatusCode::BAD_REQUEST, 0, &rejection.body_text()),
    }
}

async fn settings(State(core): State<Arc<SimulatorCore>>) -> Json<Value> {
    let limit = lock(&core.ledger).limit(Instant::now());
    Json(json!({
        "event_rate": core.rate(),
        "recommended_shards": core.recommended_shards.load(Ordering::Relaxed),
        "session_start_remaining": limit.remaining,
        "max_concurrency": limit.max_concurrency,
        "replay_ready": core.replay_ready.load(Ordering::Relaxed),
    }))
}

async fn change(
    State(core): State<Arc<SimulatorCore>>,
    settings: Result<Json<Settings>, JsonRejection>,
) -> Response {
    match settings {
        Ok(Json(settings)) if settings.is_possible() => {
            apply(&core, settings);
            StatusCode::NO_CONTENT.into_response()
        }
        Ok(_) => error(StatusCode::BAD_REQUEST, 0, "event_rate must be between 0 and 1,000,000"),
        Err(rejection) => error(StatusCode::BAD_REQUEST, 0, &rejection.body_text()),
    }
}

pub(super) fn apply(core: &SimulatorCore, settings: Settings) {
    if settings.event_rate.is_some() {
        core.set_rate(settings.event_rate);
    }
    if let Some(total) = settings.recommended_shards {
        core.recommended_shards.store(total.get(), Ordering::Relaxed);
    }
    if let Some(replay_ready) = settings.replay_ready {
        core.replay_ready.store(replay_ready, Ordering::Relaxed);
    }
    if let Some(remaining) = settings.session_start_remaining {
        lock(&core.ledger).set_remaining(remaining);
    }
    if let Some(max_concurrency) = settings.max_concurrency {
        lock(&core.ledger).set_max_concurrency(max_concurrency);
    }
}
