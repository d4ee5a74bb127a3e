//! The HTTP router, and those calls of Discord's REST API that a client needs to log in.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, State},
    http::{HeaderMap, StatusCode, header},
    middleware::from_fn_with_state,
    response::{IntoResponse, Response},
    routing::get,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    chat, control,
    core::{SimulatorCore, lock},
    fault::{Fault, GatewayBot, Step},
    payload, rest,
    rules::Rule,
    world::bot_id,
};

/// Routes for Discord's REST API and for the simulator's control API.
pub(super) fn router(core: &Arc<SimulatorCore>) -> Router {
    let api = Router::new()
        .route("/gateway", get(gateway))
        .route("/gateway/bot", get(gateway_bot))
        .route("/applications/@me", get(application))
        .route("/oauth2/applications/@me", get(application))
        .route("/users/@me", get(user))
        .merge(rest::router(core))
        .layer(from_fn_with_state(core.clone(), rest::limit));
    Router::new()
        .nest("/api/v10", api.clone())
        .nest("/api/v9", api.clone())
        .nest("/api", api)
        .nest("/simulator", control::router().merge(chat::router(core)))
        .route("/simulator/", get(async || control::HELP))
        .fallback(rest::no_route)
        .layer(from_fn_with_state(core.clone(), rest::name_gaps))
        .layer(DefaultBodyLimit::max(BODY_MAX))
        .with_state(core.clone())
}

async fn gateway(State(core): State<Arc<SimulatorCore>>) -> Json<Value> {
    Json(json!({ "url": core.gateway_url() }))
}

async fn gateway_bot(State(core): State<Arc<SimulatorCore>>, headers: HeaderMap) -> Response {
    lock(&core.log).asked_for_gateway_bot(core.now_ms());
    let lie = match core.strike(Step::GatewayBot, None, None) {
        Some(Fault::GatewayBot { answer }) => Some(answer),
        _ => None,
    };
    match &lie {
        Some(GatewayBot::Status { status, retry_after_ms }) => {
            return failure(*status, *retry_after_ms);
        }
        Some(GatewayBot::Body(body)) => return body.clone().into_response(),
        Some(GatewayBot::Silence) => {
            tokio::time::sleep(SILENCE_MAX).await;
            return failure(504, 0);
        }
        _ => {}
    }
    if let Err(refused) = authorize(&core, &headers) {
        return refused;
    }
    let mut limit = lock(&core.ledger).limit(Instant::now());
    let mut url = core.gateway_url();
    let mut shards = core.recommended_shards.load(Ordering::Relaxed);
    match lie {
        Some(GatewayBot::Shards(count)) => shards = count,
        Some(GatewayBot::Remaining(count)) => limit.remaining = count,
        Some(GatewayBot::MaxConcurrency(count)) => limit.max_concurrency = count,
        Some(GatewayBot::Url(other)) => url = other,
        _ => {}
    }
    Json(json!({ "url": url, "shards": shards, "session_start_limit": limit })).into_response()
}

async fn application(State(core): State<Arc<SimulatorCore>>, headers: HeaderMap) -> Response {
    match authorize(&core, &headers) {
        Ok(()) => {
            let bot = bot_id(core.options.seed);
            Json(payload::application(bot, core.options.guilds)).into_response()
        }
        Err(refused) => refused,
    }
}

async fn user(State(core): State<Arc<SimulatorCore>>, headers: HeaderMap) -> Response {
    match authorize(&core, &headers) {
        Ok(()) => Json(payload::user(bot_id(core.options.seed))).into_response(),
        Err(refused) => refused,
    }
}

pub(super) fn authorize(core: &SimulatorCore, headers: &HeaderMap) -> Result<(), Response> {
    let value = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let token = value.and_then(|value| value.strip_prefix("Bot "));
    if token.is_some_and(|token| core.knows(token)) {
        return Ok(());
    }
    core.broke(Rule::Authorization, "a request without the bot's token");
    Err(error(StatusCode::UNAUTHORIZED, 0, "401: Unauthorized"))
}

/// An HTTP error with the body that Discord sends.
fn failure(status: u16, retry_after_ms: u64) -> Response {
    let code = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if code != StatusCode::TOO_MANY_REQUESTS {
        let reason = code.canonical_reason().unwrap_or("Error");
        return error(code, 0, &format!("{status}: {reason}"));
    }
    let wait = Duration::from_millis(retry_after_ms);
    let body = json!({
        "message": "You are being rate limited.",
        "retry_after": wait.as_secs_f64(),
        "global": false,
    });
    let seconds = wait.as_millis().div_ceil(1_000).to_string();
    (code, [(header::RETRY_AFTER, seconds)], Json(body)).into_response()
}

pub(super) fn error(status: StatusCode, code: u32, message: &str) -> Response {
    (status, Json(json!({ "message": message, "code": code }))).into_response()
}

/// The maximum size of a request. A bot may upload files of up to 10 MiB.
const BODY_MAX: usize = 11 << 20;

/// How long a request without an answer is kept open.
const SILENCE_MAX: Duration = Duration::from_secs(120);
