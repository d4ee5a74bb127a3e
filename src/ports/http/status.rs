//! Read-only requests: the cluster, its nodes, its shards, and the history of a shard.

use std::time::Duration;

use axum::{
    Extension, Json, Router,
    extract::{Path, State, rejection::PathRejection},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::time::timeout;

use super::{
    shared::{CallerContext, Shared, problem, refusal},
    status_cache::without_shards,
};
use crate::api::{HealthBody, ShardHistory, StatusView};
use apolo_base::model::ShardId;

/// How long the status waits for the bot's output. A silent node must not hold it up.
const OUTPUT_WITHIN: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/v1/health", get(health))
        .route("/api/v1/status", get(status))
        .route("/api/v1/cluster", get(cluster))
        .route("/api/v1/nodes", get(nodes))
        .route("/api/v1/shards", get(shards))
        .route("/api/v1/shards/{shard}", get(shard))
}

/// The body of `/health`, always with status 200.
async fn health(State(shared): State<Shared>) -> Response {
    Json(HealthBody::from(shared.source.view())).into_response()
}

async fn status(asked: CallerContext) -> Response {
    Json(survey_for(asked).await).into_response()
}

async fn cluster(asked: CallerContext) -> Response {
    Json(without_shards(survey_for(asked).await)).into_response()
}

/// The status, with as much as this caller may see.
async fn survey_for((State(shared), Extension(kind), headers): CallerContext) -> StatusView {
    let mut view = shared.source.survey().await;
    if refusal(&shared, kind, &headers).is_none() {
        shared.source.operations().name_files(&mut view);
        add_last_error(&shared, &mut view).await;
    }
    view
}

async fn add_last_error(shared: &Shared, view: &mut StatusView) -> Option<()> {
    let logs = shared.source.operations().logs(view.crashed_output()?);
    let error = timeout(OUTPUT_WITHIN, logs).await.ok()?.ok()?.last_error();
    view.gateway.as_mut()?.copies.as_mut()?.last_error = error;
    Some(())
}

async fn nodes(State(shared): State<Shared>) -> Response {
    Json(&shared.source.survey().await.nodes).into_response()
}

async fn shards(State(shared): State<Shared>) -> Response {
    Json(&shared.source.survey().await.shards).into_response()
}

async fn shard(shard: Result<Path<u32>, PathRejection>, State(shared): State<Shared>) -> Response {
    let shard = match shard {
        Ok(Path(shard)) => shard,
        Err(rejection) => return problem(StatusCode::BAD_REQUEST, &rejection.body_text()),
    };
    let view = shared.source.survey().await;
    let Some(row) = view.shards.iter().find(|row| row.shard == ShardId(shard)) else {
        let text = match view.shards.len() {
            0 => "the number of shards is not known yet".to_owned(),
            total => format!("there is no shard {shard}: there are {total}, numbered from 0"),
        };
        return problem(StatusCode::NOT_FOUND, &text);
    };
    let mut history = shared.source.timeline().since(0);
    history.retain(|entry| entry.shards.contains(&row.shard));
    Json(ShardHistory { row: row.clone(), history }).into_response()
}
