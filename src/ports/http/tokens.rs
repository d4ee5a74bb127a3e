//! Join tokens: creates, lists and revokes them.

use axum::{
    Json, Router,
    extract::{Path, rejection::JsonRejection},
    http::StatusCode,
    response::Response,
    routing::{get, post},
};

use super::shared::{CallerContext, Shared, answer, problem, refusal};
use crate::api::{TokenAsk, TokenRequest};

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/v1/tokens", get(list).post(create))
        .route("/api/v1/tokens/{id}/revoke", post(revoke))
}

async fn list(asked: CallerContext) -> Response {
    done(Ok(TokenAsk::List), asked).await
}

async fn create(
    asked: CallerContext,
    request: Result<Json<TokenRequest>, JsonRejection>,
) -> Response {
    let ask = request.map(|Json(request)| TokenAsk::Create(request));
    done(ask.map_err(|error| error.body_text()), asked).await
}

async fn revoke(Path(id): Path<String>, asked: CallerContext) -> Response {
    let ask = id.parse().map(TokenAsk::Revoke);
    done(ask.map_err(|error| format!("{id:?}: {error}")), asked).await
}

/// Handles a request about join tokens. Listing them needs the same permission as creating them, because the list shows
/// which nodes are about to join.
async fn done(ask: Result<TokenAsk, String>, (shared, kind, headers): CallerContext) -> Response {
    if let Some(refused) = refusal(&shared.0, kind.0, &headers) {
        return refused;
    }
    match ask {
        Ok(ask) => answer(shared.0.source.operations().tokens(ask).await),
        Err(reason) => problem(StatusCode::BAD_REQUEST, &reason),
    }
}
