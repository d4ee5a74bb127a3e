//! Names the routes that the simulator lacks, so that an author does not look for the fault in the bot.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Request, State},
    http::StatusCode,
    middleware::Next,
    response::{IntoResponse, Response},
};

use crate::{core::SimulatorCore, http::error};

/// Marks the answer for an unknown path.
#[derive(Clone, Copy, Debug)]
struct NoRoute;

pub(crate) async fn no_route() -> Response {
    (Extension(NoRoute), error(StatusCode::NOT_FOUND, 0, "404: Not Found")).into_response()
}

pub(crate) async fn name_gaps(
    State(core): State<Arc<SimulatorCore>>,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    let uri = request.uri().clone();
    let response = next.run(request).await;
    let is_gap = response.status() == StatusCode::METHOD_NOT_ALLOWED
        || response.extensions().get::<NoRoute>().is_some();
    if is_gap && let Some(path) = uri.path().strip_prefix("/api/") {
        let route = route(path);
        core.chat.warn_once(format!(
            "the simulator lacks {method} /{route}; this is a gap in the simulator, not in your bot"
        ));
    }
    response
}

/// The path without its version, ids and secrets.
fn route(path: &str) -> String {
    let mut route = Vec::new();
    for segment in path.split('/').skip_while(|segment| matches!(*segment, "v9" | "v10")) {
        let general = match route[..] {
            ["webhooks" | "interactions", _] => ":token",
            [.., "reactions"] => ":emoji",
            [.., "invites" | "templates"] => ":code",
            _ if segment.parse::<u64>().is_ok() => ":id",
            _ => segment,
        };
        route.push(general);
    }
    route.join("/")
}
