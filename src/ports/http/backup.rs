//! Backups of the key-value data, and their restore.

use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Path, rejection::JsonRejection},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::{get, post},
};

use super::{
    kv,
    shared::{CallerContext, Shared, bounded, refusal},
};
use crate::api::RequestError;
use apolo_consensus::state::kv::{CHUNK_BYTES_MAX, RestoreId, RestorePlan, RestoreStep, Restored};

/// A restore consists of several short requests: `POST /api/v1/restore` with the plan, one request for each chunk, and
/// `finish`. Each can be repeated and sent to any node, and none takes long.
pub(super) fn routes() -> Router<Shared> {
    let routes = Router::new()
        .route("/api/v1/backup", get(backup))
        .route("/api/v1/restore", post(begin))
        .route("/api/v1/restore/{id}/finish", post(finish))
        .route("/api/v1/restore/{id}/abandon", post(abandon))
        .route("/api/v1/restore/{id}/{number}", post(put));
    bounded(routes, CHUNK_BYTES_MAX, StatusCode::PAYLOAD_TOO_LARGE)
}

/// Returns a backup. This needs the same permission as changes.
async fn backup((shared, kind, headers): CallerContext) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    match shared.0.source.operations().backup().await {
        Ok(bytes) => {
            let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
            (content_type, Body::from_stream(bytes)).into_response()
        }
        Err(why) => kv::refused(why),
    }
}

async fn begin(asked: CallerContext, plan: Result<Json<RestorePlan>, JsonRejection>) -> Response {
    let plan = plan.map(|Json(plan)| RestoreStep::Begin(plan));
    step(asked, plan.map_err(|error| RequestError::Malformed(error.body_text()))).await
}

async fn put(Path((id, number)): Path<(u64, u32)>, asked: CallerContext, chunk: Bytes) -> Response {
    step(asked, Ok(RestoreStep::Chunk { id: RestoreId(id), number, chunk })).await
}

async fn finish(Path(id): Path<u64>, asked: CallerContext) -> Response {
    step(asked, Ok(RestoreStep::Finish(RestoreId(id)))).await
}

async fn abandon(Path(id): Path<u64>, asked: CallerContext) -> Response {
    step(asked, Ok(RestoreStep::Abandon(RestoreId(id)))).await
}

async fn step(
    (shared, kind, headers): CallerContext,
    step: Result<RestoreStep, RequestError>,
) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    let done: Result<Option<Restored>, _> = match step {
        Ok(step) => shared.0.source.operations().restore(step).await,
        Err(why) => Err(why),
    };
    match done {
        Ok(done) => Json(done).into_response(),
        Err(why) => kv::refused(why),
    }
}
