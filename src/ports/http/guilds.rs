//! Guilds, from the nodes' copies.

use axum::{
    Router,
    extract::{Path, rejection::PathRejection},
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
    routing::get,
};

use super::shared::{CallerContext, Shared, problem, refusal};
use crate::api::GuildProblem;
use apolo_base::model::GuildId;

pub(super) fn routes() -> Router<Shared> {
    Router::new().route("/api/v1/guilds/{guild}", get(guild))
}

/// Returns a guild. This needs the same permission as changes, because a guild contains personal data.
async fn guild(
    guild: Result<Path<u64>, PathRejection>,
    (shared, kind, headers): CallerContext,
) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    let guild = match guild {
        Ok(Path(guild)) => GuildId(guild),
        Err(rejection) => return problem(StatusCode::BAD_REQUEST, &rejection.body_text()),
    };
    match shared.0.source.operations().guild(guild).await {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(GuildProblem::Unknown(shard)) => problem(
            StatusCode::NOT_FOUND,
            &format!("shard {shard} has no guild {guild}: the bot is not in it"),
        ),
        Err(GuildProblem::Unavailable(why)) => problem(StatusCode::SERVICE_UNAVAILABLE, &why),
    }
}
