//! Requests for the job queue.

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Path, rejection::JsonRejection},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::post,
};

use super::{
    audit::ReadOnlyMarker,
    kv::{NEXT, refused},
    shared::{CallerContext, Shared, bounded, refusal},
};
use crate::api::{JobsRequest, RequestError};
use apolo_base::model::JobId;

/// The maximum size of a request. It has room for the longest list of jobs that can be added at once, with spaces.
const BODY_BYTES_MAX: usize = 512 * 1024;

pub(super) fn routes() -> Router<Shared> {
    let routes = Router::new()
        .route("/api/v1/jobs", post(ask))
        .route("/api/v1/jobs/restore", post(reserve))
        .route("/api/v1/jobs/restore/{after}", post(restore));
    bounded(routes, BODY_BYTES_MAX, StatusCode::BAD_REQUEST)
}

/// Begins to restore the jobs of a backup. The request is its highest id.
async fn reserve(caller: CallerContext, last: Result<Json<JobId>, JsonRejection>) -> Response {
    ask(caller, last.map(|Json(last)| Json(JobsRequest::Reserve(last)))).await
}

async fn restore(Path(after): Path<u64>, caller: CallerContext, part: Bytes) -> Response {
    ask(caller, Ok(Json(JobsRequest::Restore { after: JobId(after), part }))).await
}

/// Reads or changes the job queue. Reading needs the same permission as changes, because jobs can contain personal
/// data.
async fn ask(
    (shared, kind, headers): CallerContext,
    request: Result<Json<JobsRequest>, JsonRejection>,
) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    let request = match request {
        Ok(Json(request)) => request,
        Err(rejection) => return refused(RequestError::Malformed(rejection.body_text())),
    };
    let only_reads = request.only_reads();
    let mut response = match shared.0.source.operations().jobs(request).await {
        Ok(answer) => {
            let next = answer.next().map(|next| (NEXT, next.0.into()));
            let mut response = Json(answer).into_response();
            response.headers_mut().extend(next);
            response
        }
        Err(why) => refused(why),
    };
    if only_reads {
        response.extensions_mut().insert(ReadOnlyMarker);
    }
    response
}
