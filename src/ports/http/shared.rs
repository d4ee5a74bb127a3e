//! What all routes share: the state, the permission check, the limit of a body, and error answers.

use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    extract::{DefaultBodyLimit, Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use futures_util::StreamExt as _;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{access, access::ConnectionKind, status_cache::StatusCache};
use crate::api::Source;
use apolo_base::model::Token;

/// How much of a refused body is read. A caller rarely sends more by mistake.
const BODY_READ_MAX: usize = 16 * 1024 * 1024;

/// The state that all routes share.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) source: Arc<dyn Source>,
    /// Limits the number of readers of each of the two streams.
    pub(super) events: Arc<Semaphore>,
    pub(super) status_readers: Arc<Semaphore>,
    pub(super) status_cache: StatusCache,
    /// Cancelled when the server stops.
    pub(super) stop: CancellationToken,
    pub(super) token: Option<Token>,
}

/// What a route needs to check the caller's permission.
pub(super) type CallerContext = (State<Shared>, Extension<ConnectionKind>, HeaderMap);

/// The reason, and what to do.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Problem"))]
pub(super) struct ProblemBody<'a> {
    error: &'a str,
}

/// Limits the size of bodies. A longer body is refused, and the error says how long it is. Most of it is read first,
/// because many callers don't read an answer while they are still sending.
pub(super) fn bounded(routes: Router<Shared>, most: usize, refused: StatusCode) -> Router<Shared> {
    let check = move |request: Request, next: Next| async move {
        let length = request.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
        let Some(length) = length.filter(|length| *length > most as u64) else {
            return next.run(request).await;
        };
        let mut body = request.into_body().into_data_stream();
        let mut seen = 0;
        while seen < BODY_READ_MAX
            && let Some(Ok(part)) = body.next().await
        {
            seen += part.len();
        }
        let why = format!("the request has {length} bytes; at most {most} are allowed");
        problem(refused, &why)
    };
    routes.layer(middleware::from_fn(check)).layer(DefaultBodyLimit::max(most))
}

/// Checks whether the caller may make changes. Returns the error answer if not.
pub(super) fn refusal(
    shared: &Shared,
    kind: ConnectionKind,
    headers: &HeaderMap,
) -> Option<Response> {
    let authorization = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
    match access::check(kind, shared.token.as_ref(), authorization) {
        Ok(()) => None,
        Err(refused @ access::AccessRefusal::NoToken) => {
            Some(problem(StatusCode::FORBIDDEN, refused.advice()))
        }
        Err(refused @ access::AccessRefusal::WrongToken) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
            let problem = problem(StatusCode::UNAUTHORIZED, refused.advice());
            Some((challenge, problem).into_response())
        }
    }
}

pub(super) fn answer(done: Result<impl Serialize, String>) -> Response {
    match done {
        Ok(done) => Json(done).into_response(),
        Err(reason) => problem(StatusCode::SERVICE_UNAVAILABLE, &reason),
    }
}

pub(super) fn problem(code: StatusCode, error: &str) -> Response {
    (code, Json(ProblemBody { error })).into_response()
}
