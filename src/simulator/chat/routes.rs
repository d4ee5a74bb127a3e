//! Serves the page, and keeps other sites in the same browser from using it.

use std::{sync::Arc, time::Duration};

use apolo_base::page_style;
use axum::{
    Json, Router,
    extract::{Path, Query, Request, State},
    http::{HeaderMap, Method, StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{room::Room, say::say};
use crate::{
    core::SimulatorCore,
    http::error,
    rest::{self, Core, offer},
    world::elements,
};

/// The page's files: name, type and content.
const FILES: &[(&str, &str, &str)] = &[
    ("index.html", "text/html", include_str!("page/index.html")),
    ("chat.css", "text/css", include_str!("page/chat.css")),
    ("chat.js", JS, include_str!("page/chat.js")),
    ("components.js", JS, include_str!("page/components.js")),
    ("composer.js", JS, include_str!("page/composer.js")),
    ("shared.js", JS, include_str!("page/shared.js")),
    ("stage.js", JS, include_str!("page/stage.js")),
    ("text.js", JS, include_str!("page/text.js")),
    ("transcript.js", JS, include_str!("page/transcript.js")),
    ("dashboard.css", "text/css", page_style::STYLE_SHEET),
    ("icon.svg", "image/svg+xml", page_style::ICON),
];

const JS: &str = "text/javascript";

/// The bot's text can't load or run anything, and no other site can put the buttons into a frame.
const POLICY: &str =
    "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

/// How long the page's request waits for a change. Not every change of the guild wakes it, so this is short.
const POLL_MAX: Duration = Duration::from_secs(2);

pub(crate) fn router(core: &Arc<SimulatorCore>) -> Router<Arc<SimulatorCore>> {
    Router::new()
        .route("/chat", get(async || file("index.html")))
        .route("/chat/", get(async || file("index.html")))
        .route("/chat/{file}", get(async |Path(name): Path<String>| file(&name)))
        .route("/chat/state", get(state))
        .route("/chat/buttons/{button}", post(press))
        .route("/chat/dismiss/{message}", post(dismiss))
        .route("/say", post(say))
        .route_layer(from_fn_with_state(core.clone(), refuse_other_sites))
}

/// A browser names the page's origin in each POST, so a POST without one comes from a script.
async fn refuse_other_sites(State(core): Core, request: Request, next: Next) -> Response {
    let host =
        request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("");
    let is_allowed = match request.headers().get(header::ORIGIN) {
        Some(origin) => {
            let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            origin.is_some_and(|(_, origin)| origin == host) && core.edge.is_own_host(host)
        }
        None => request.method() == Method::POST || core.edge.is_own_host(host),
    };
    if is_allowed { next.run(request).await } else { forbidden() }
}

fn forbidden() -> Response {
    let text = "only the chat's own page may do this; open it by its IP address or as localhost";
    error(StatusCode::FORBIDDEN, 0, text)
}

fn file(name: &str) -> Response {
    let Some((_, kind, text)) = FILES.iter().find(|(known, ..)| *known == name) else {
        return error(StatusCode::NOT_FOUND, 0, "the chat has no such file");
    };
    let headers = [
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, [(header::CONTENT_TYPE, format!("{kind}; charset=utf-8"))], *text).into_response()
}

#[derive(Debug, Deserialize)]
struct Known {
    revision: Option<u64>,
}

/// All that the page shows, with the entries after the revision that it knows.
async fn state(State(core): Core, Query(known): Query<Known>) -> Json<Value> {
    let mut changes = core.chat.0.subscribe();
    drop(
        timeout(
            POLL_MAX,
            changes.wait_for(|transcript| Some(transcript.revision) != known.revision),
        )
        .await,
    );
    let mut state = {
        let it = changes.borrow();
        let entries: Vec<_> =
            it.entries.iter().filter(|entry| Some(entry.revision) > known.revision).collect();
        json!({ "revision": it.revision, "entries": entries, "stage": it.stage, "awaits_bot": it.awaits_bot })
    };
    state["guild"] = Room::enter(&core).map(|room| room.guild).into();
    state["commands"] = offer(&core).iter().cloned().collect();
    Json(state)
}

async fn press(State(core): Core, Path(button): Path<String>, headers: HeaderMap) -> Response {
    if !headers.contains_key(header::ORIGIN) {
        return forbidden();
    }
    if !elements(&core.chat.0.borrow().stage["buttons"]).iter().any(|offered| *offered == button) {
        return error(StatusCode::CONFLICT, 0, "this button can't be pressed now");
    }
    core.chat.0.send_modify(|transcript| _ = transcript.pressed.insert(button));
    StatusCode::NO_CONTENT.into_response()
}

async fn dismiss(State(core): Core, Path(message): Path<u64>) -> Response {
    if rest::dismiss(&core, message) {
        return StatusCode::NO_CONTENT.into_response();
    }
    error(StatusCode::NOT_FOUND, 0, "no private message has this id")
}
