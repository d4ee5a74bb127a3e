//! Changes the shards while the bot runs.

use axum::{
    Json, Router,
    extract::rejection::JsonRejection,
    response::{IntoResponse, Response},
    routing::post,
};

use super::{
    kv::refused,
    shared::{CallerContext, Shared, refusal},
};
use crate::api::{RequestError, ReshardEnd, ReshardRequest};

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/v1/reshard", post(begin))
        .route("/api/v1/reshard/abort", post(|caller| end(ReshardEnd::Abort, caller)))
        .route("/api/v1/reshard/end-calls", post(|caller| end(ReshardEnd::Calls, caller)))
}

async fn begin(
    (shared, kind, headers): CallerContext,
    request: Result<Json<ReshardRequest>, JsonRejection>,
) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    let plan = match request {
        Ok(Json(request)) => shared.0.source.operations().reshard(request).await,
        Err(rejection) => Err(RequestError::Malformed(rejection.body_text())),
    };
    plan.map_or_else(refused, |plan| Json(plan).into_response())
}

async fn end(end: ReshardEnd, (shared, kind, headers): CallerContext) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    let done = shared.0.source.operations().end_resharding(end).await;
    done.map_or_else(refused, |done| Json(done).into_response())
}
