//! Replaces the bot's processes: all of them, or that of one bot shard. The new ones run the code that they find.

use axum::{
    Router,
    extract::{Path, Query, rejection::QueryRejection},
    http::StatusCode,
    response::Response,
    routing::post,
};
use serde::Deserialize;

use super::shared::{CallerContext, Shared, answer, problem, refusal};
use crate::api::{ChangeRequest, DeployOptions, ReplacementRequest};

type ParsedQuery = Result<Query<DeployQuery>, QueryRejection>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeployQuery {
    #[serde(default)]
    urgent: bool,
    timeout_ms: Option<u32>,
}

impl DeployQuery {
    fn options(&self) -> DeployOptions {
        DeployOptions { is_urgent: self.urgent, timeout_ms: self.timeout_ms.map(u64::from) }
    }
}

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/v1/deploy", post(deploy_all))
        .route("/api/v1/start", post(start))
        .route("/api/v1/deploy/keep", post(keep))
        .route("/api/v1/deploy/{botShard}", post(deploy_one).get(show_one))
}

async fn deploy_all(query: ParsedQuery, caller: CallerContext) -> Response {
    change(ChangeRequest::Deploy, query, caller).await
}

async fn start(query: ParsedQuery, caller: CallerContext) -> Response {
    change(|options| ChangeRequest::Start { timeout_ms: options.timeout_ms }, query, caller).await
}

async fn change(
    request: fn(DeployOptions) -> ChangeRequest,
    query: ParsedQuery,
    (shared, kind, headers): CallerContext,
) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    match query {
        Ok(query) => answer(shared.0.source.operations().change(request(query.options())).await),
        Err(rejection) => problem(StatusCode::BAD_REQUEST, &rejection.body_text()),
    }
}

async fn deploy_one(
    Path(bot_shard): Path<u32>,
    query: ParsedQuery,
    (shared, kind, headers): CallerContext,
) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    let request = match query {
        Ok(query) => ReplacementRequest::Begin(query.options()),
        Err(rejection) => return problem(StatusCode::BAD_REQUEST, &rejection.body_text()),
    };
    answer(shared.0.source.operations().replacement(bot_shard, request).await)
}

async fn keep((shared, kind, headers): CallerContext) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    answer(shared.0.source.operations().change(ChangeRequest::KeepProcesses).await)
}

/// This needs the same permission as changes, because a failure may quote the bot's errors.
async fn show_one(Path(bot_shard): Path<u32>, (shared, kind, headers): CallerContext) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    answer(shared.0.source.operations().replacement(bot_shard, ReplacementRequest::Show).await)
}
