//! The routes of the HTTP server.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Path, Query, Request, State, rejection::QueryRejection},
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::api::{
    ChangeRequest, HealthBody, LogsRequest, Source, bot_readiness, copy_readiness,
    gateway_readiness, readiness, update_readiness,
};
use apolo_base::model::{ShardId, Token};

use super::{
    access::ConnectionKind,
    audit, backup, dashboard, deploy, guilds, jobs, kv, openapi, reshard,
    shared::{CallerContext, Shared, answer, bounded, problem, refusal},
    status,
    status_cache::StatusCache,
    streams::{self, STREAMS_MAX},
    tokens,
};

/// The maximum size of a body. Most requests need none.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// The time limit of a request. It ends requests whose body arrives too slowly, and changes that wait for a quorum.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

/// How the error for an unknown path begins in every version. A command recognises an older node by it.
pub const NO_SUCH_PATH: &str = "no such path";

const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The body of `/startup`.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Startup {
    started: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting: Option<String>,
}

/// The query of `/ready`.
#[derive(Deserialize)]
struct ReadyQuery {
    #[serde(rename = "for")]
    purpose: Option<String>,
}

/// All routes. Each connection adds its [`ApiCaller`](audit::ApiCaller) and its [`ConnectionKind`] to the request.
pub(super) fn router(
    source: Arc<dyn Source>,
    token: Option<Token>,
    stop: CancellationToken,
) -> Router {
    let places = || Arc::new(Semaphore::new(STREAMS_MAX));
    let status_cache = StatusCache::default();
    let shared =
        Shared { source, events: places(), status_readers: places(), status_cache, stop, token };
    let routes = Router::new()
        .route("/health", get(health))
        .route("/ready", get(ready))
        .route("/startup", get(startup))
        .route("/metrics", get(metrics))
        .route("/api/v1/openapi.json", get(openapi::document))
        .route("/api/v1/logs", get(logs))
        .route("/api/v1/unhalt", post(unhalt))
        .route("/api/v1/drain/{node}", post(drain))
        .route("/api/v1/undrain/{node}", post(undrain))
        .route("/api/v1/respawn", post(respawn_all))
        .route("/api/v1/respawn/{shard}", post(respawn))
        .route("/api/v1/new-session", post(new_sessions))
        .route("/api/v1/new-session/{shard}", post(new_session))
        .route("/api/v1/move/{shard}/{node}", post(move_shard))
        .route("/api/v1/remove/{node}", post(remove))
        .route("/api/v1/stop", post(stop_bot))
        .route("/api/v1/start/{node}", post(start_bot_on))
        .route("/api/v1/start/{node}/{botShard}", post(start_copy_on))
        .route("/api/v1/leave", post(leave))
        .route("/api/v1/transfer-leader", post(transfer_leader))
        .route("/api/v1/transfer-leader/{node}", post(transfer_leader_to))
        .merge(deploy::routes())
        .merge(reshard::routes())
        .merge(tokens::routes());
    bounded(routes, BODY_BYTES_MAX, StatusCode::PAYLOAD_TOO_LARGE)
        .merge(dashboard::routes())
        .merge(kv::routes())
        .merge(jobs::routes())
        .merge(guilds::routes())
        .merge(backup::routes())
        .merge(status::routes())
        .merge(streams::routes())
        .fallback(|| async {
            problem(StatusCode::NOT_FOUND, &format!("{NO_SUCH_PATH}; `/` lists all paths"))
        })
        .method_not_allowed_fallback(|| async {
            problem(StatusCode::METHOD_NOT_ALLOWED, "this path does not support the method")
        })
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::from_fn(bound_time))
        .layer(middleware::from_fn(audit::record))
        .with_state(shared)
}

async fn bound_time(request: Request, next: Next) -> Response {
    match tokio::time::timeout(REQUEST_TIME_MAX, next.run(request)).await {
        Ok(response) => response,
        Err(_) => problem(StatusCode::GATEWAY_TIMEOUT, "no answer within 10 s"),
    }
}

/// Returns 503 only if the disk or the node hangs, or if a part of the node has ended. An orchestrator then restarts the
/// process, which may help in these cases. A process that waits for its disk looks alive in every other way.
async fn health(State(shared): State<Shared>) -> Response {
    let body = HealthBody::from(shared.source.view());
    let hangs = body.stall.is_some();
    let code = if hangs { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    (code, Json(body)).into_response()
}

async fn ready(
    query: Result<Query<ReadyQuery>, QueryRejection>,
    State(shared): State<Shared>,
) -> Response {
    let readiness = match query.as_ref().map(|query| query.purpose.as_deref()) {
        Ok(None) => readiness(&shared.source.view()),
        Ok(Some("gateway")) => gateway_readiness(&shared.source.view()),
        Ok(Some("update")) => update_readiness(&shared.source.view()),
        Ok(Some("copy")) => copy_readiness(&shared.source.view()),
        Ok(Some("bot")) => bot_readiness(&shared.source.view()),
        Ok(Some(_)) | Err(_) => {
            return problem(
                StatusCode::BAD_REQUEST,
                "`for` must be `gateway`, `update`, `copy` or `bot`",
            );
        }
    };
    let code = if readiness.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(readiness)).into_response()
}

/// Depends only on this process. A restart would not help a node that waits for other nodes.
async fn startup(State(shared): State<Shared>) -> Response {
    let view = shared.source.view();
    let code = if view.started { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(Startup { started: view.started, waiting: view.waiting })).into_response()
}

async fn metrics(State(shared): State<Shared>) -> Response {
    ([(header::CONTENT_TYPE, PROMETHEUS)], shared.source.metrics()).into_response()
}

/// This needs the same permission as changes, because a bot may print personal data and secrets.
async fn logs(
    request: Result<Query<LogsRequest>, QueryRejection>,
    (State(shared), Extension(kind), headers): CallerContext,
) -> Response {
    if let Some(refused) = refusal(&shared, kind, &headers) {
        return refused;
    }
    match request {
        Ok(Query(request)) => answer(shared.source.operations().logs(request).await),
        Err(rejection) => problem(StatusCode::BAD_REQUEST, &rejection.body_text()),
    }
}

async fn unhalt(
    State(shared): State<Shared>,
    Extension(kind): Extension<ConnectionKind>,
    headers: HeaderMap,
    _body: Bytes,
) -> Response {
    if let Some(refused) = refusal(&shared, kind, &headers) {
        return refused;
    }
    answer(shared.source.operations().unhalt().await)
}

async fn drain(Path(node): Path<String>, asked: CallerContext) -> Response {
    change(ChangeRequest::Drain { node, wanted: true }, asked).await
}

async fn undrain(Path(node): Path<String>, asked: CallerContext) -> Response {
    change(ChangeRequest::Drain { node, wanted: false }, asked).await
}

async fn move_shard(Path((shard, to)): Path<(u32, String)>, asked: CallerContext) -> Response {
    change(ChangeRequest::Move { shard: ShardId(shard), to }, asked).await
}

async fn respawn(Path(shard): Path<u32>, asked: CallerContext) -> Response {
    change(ChangeRequest::Respawn { shard: Some(ShardId(shard)) }, asked).await
}

async fn respawn_all(asked: CallerContext) -> Response {
    change(ChangeRequest::Respawn { shard: None }, asked).await
}

async fn new_session(Path(shard): Path<u32>, asked: CallerContext) -> Response {
    change(ChangeRequest::NewSession { shard: Some(ShardId(shard)) }, asked).await
}

async fn new_sessions(asked: CallerContext) -> Response {
    change(ChangeRequest::NewSession { shard: None }, asked).await
}

async fn remove(Path(node): Path<String>, asked: CallerContext) -> Response {
    change(ChangeRequest::Remove { node }, asked).await
}

async fn stop_bot(asked: CallerContext) -> Response {
    change(ChangeRequest::Stop, asked).await
}

async fn start_bot_on(Path(node): Path<String>, asked: CallerContext) -> Response {
    change(ChangeRequest::StartOn { node, bot_shard: None }, asked).await
}

async fn start_copy_on(Path((node, index)): Path<(String, u32)>, asked: CallerContext) -> Response {
    change(ChangeRequest::StartOn { node, bot_shard: Some(index) }, asked).await
}

async fn leave(asked: CallerContext) -> Response {
    change(ChangeRequest::Leave, asked).await
}

async fn transfer_leader(asked: CallerContext) -> Response {
    change(ChangeRequest::TransferLeader { to: None }, asked).await
}

async fn transfer_leader_to(Path(node): Path<String>, asked: CallerContext) -> Response {
    change(ChangeRequest::TransferLeader { to: Some(node) }, asked).await
}

async fn change(
    change: ChangeRequest,
    (State(shared), Extension(kind), headers): CallerContext,
) -> Response {
    if let Some(refused) = refusal(&shared, kind, &headers) {
        return refused;
    }
    answer(shared.source.operations().change(change).await)
}
