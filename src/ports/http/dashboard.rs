//! The dashboard at `/`. Its files are compiled into the binary. It needs no build step, and loads nothing from other
//! servers.

use apolo_base::page_style;
use axum::{
    Router,
    extract::Path,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};

use super::shared::{Shared, problem};

/// The answer of `/` to programs that are not browsers.
const INDEX: &str = "apolo (a browser shows the dashboard here)
/health               200 while the process and its disk work, else 503
/ready                200 or 503, with every condition
/ready?for=gateway    200 if the bot's processes can connect here, else 503
/ready?for=update     the same, but 503 until this node's --bot-release has passed its trial
/ready?for=copy       200 if a copy of the bot is ready here, else 503
/ready?for=bot        503 while the bot is down, on every node: for outside monitors
/startup              200 once the data directory is open, also while other nodes are missing
/metrics              metrics for Prometheus
/api/v1/openapi.json  this API as OpenAPI 3.1
/api/v1/status        everything that this node knows
/api/v1/status/stream the same every second, as server-sent events
/api/v1/cluster       the same without the shards
/api/v1/health        the body of /health, always with 200
/api/v1/nodes         all nodes
/api/v1/shards        all shards
/api/v1/shards/SHARD  one shard, with its history
/api/v1/guilds/ID     any guild of the bot, as in Discord's GUILD_CREATE
/api/v1/events[?shard=SHARD]  past events; with `Accept: text/event-stream`, new ones as they happen
/api/v1/logs          the recent output of the bot's processes on all nodes
/api/v1/drain/NODE    POST: hand off a node's shards, and give it none; /api/v1/undrain/NODE ends that
/api/v1/move/SHARD/NODE  POST: move a shard to a node
/api/v1/respawn[/SHARD]  POST: restart the connection and the handlers of a shard, or of all
/api/v1/new-session[/SHARD]  POST: end the session of a shard, or of all, and identify anew
/api/v1/reshard       POST: change the shards while the bot runs; also /api/v1/reshard/abort and /end-calls
/api/v1/deploy        POST: replace the bot's copies one by one
/api/v1/deploy/keep   POST: keep the processes that have survived a failed deploy, and end its warning
/api/v1/deploy/BOT_SHARD  POST: replace one of them; GET: how far that has come
/api/v1/stop          POST: end the bot's processes, while the shards stay connected
/api/v1/start[/NODE]  POST: start them again, where they were or on this node
/api/v1/transfer-leader[/NODE]  POST: make another node the leader
/api/v1/remove/NODE   POST: remove a node that is lost for good
/api/v1/leave         POST: remove this node from the cluster, and stop it
/api/v1/tokens        GET, POST: list and create join tokens; /api/v1/tokens/ID/revoke revokes one
/api/v1/kv            POST: read or change key-value data
/api/v1/jobs          POST: add, list, retry and remove jobs; pause and limit queues
/api/v1/backup        GET: all key-value data as a file; `apolo restore` uses /api/v1/restore
/api/v1/unhalt        POST: let shards identify again after a fatal close code
";

const PAGE: &str = include_str!("dashboard/index.html");

/// The dashboard's other files: name, type and content.
const PARTS: &[(&str, &str, &str)] = &[
    ("commands.js", JS, include_str!("dashboard/commands.js")),
    ("dashboard.css", CSS, page_style::STYLE_SHEET),
    ("dashboard.js", JS, include_str!("dashboard/dashboard.js")),
    ("details.js", JS, include_str!("dashboard/details.js")),
    ("copies.js", JS, include_str!("dashboard/copies.js")),
    ("gateway.js", JS, include_str!("dashboard/gateway.js")),
    ("health.js", JS, include_str!("dashboard/health.js")),
    ("icon.svg", "image/svg+xml", page_style::ICON),
    ("jobs.js", JS, include_str!("dashboard/jobs.js")),
    ("keys.js", JS, include_str!("dashboard/keys.js")),
    ("map.js", JS, include_str!("dashboard/map.js")),
    ("nodes.js", JS, include_str!("dashboard/nodes.js")),
    ("reshard.js", JS, include_str!("dashboard/reshard.js")),
    ("rest.js", JS, include_str!("dashboard/rest.js")),
    ("shards.js", JS, include_str!("dashboard/shards.js")),
    ("states.js", JS, include_str!("dashboard/states.js")),
    ("stream.js", JS, include_str!("dashboard/stream.js")),
    ("timeline.js", JS, include_str!("dashboard/timeline.js")),
    ("words.js", JS, include_str!("dashboard/words.js")),
];

const CSS: &str = "text/css; charset=utf-8";
const JS: &str = "text/javascript; charset=utf-8";

/// The page shows names that come from other nodes and from Discord. If one of them contained HTML, this policy would
/// keep it from loading or running anything.
const POLICY: &str =
    "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

pub(super) fn routes() -> Router<Shared> {
    Router::new().route("/", get(page)).route("/dashboard/{part}", get(part))
}

/// Returns the page to browsers, and a list of all paths to other programs.
async fn page(headers: HeaderMap) -> Response {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if accept.is_some_and(|accept| accept.contains("text/html")) {
        return answer(&headers, "text/html; charset=utf-8", PAGE);
    }
    ([(header::VARY, "accept")], INDEX).into_response()
}

async fn part(Path(name): Path<String>, headers: HeaderMap) -> Response {
    match PARTS.iter().find(|(known, ..)| *known == name) {
        Some((_, kind, text)) => answer(&headers, kind, text),
        None => problem(StatusCode::NOT_FOUND, "the dashboard has no such file"),
    }
}

/// Returns a file. Browsers must ask each time whether it has changed, so that they don't show an old page after the
/// node was updated.
fn answer(headers: &HeaderMap, kind: &'static str, text: &'static str) -> Response {
    let tag = format!("\"{:08x}\"", crc32fast::hash(text.as_bytes()));
    let known = headers.get(header::IF_NONE_MATCH).is_some_and(|known| known == tag.as_str());
    let common = [
        (header::ETAG, tag.as_str()),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::VARY, "accept"),
    ];
    if known {
        return (StatusCode::NOT_MODIFIED, common).into_response();
    }
    (common, [(header::CONTENT_TYPE, kind)], text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_that_the_page_and_its_scripts_name_is_served() {
        let texts = PARTS.iter().map(|(_, _, text)| *text).chain([PAGE]);
        for text in texts {
            for (at, _) in text.match_indices("from \"./").chain(text.match_indices("/dashboard/"))
            {
                let rest = &text[at..];
                let rest = rest.trim_start_matches("from \"./").trim_start_matches("/dashboard/");
                let name: String = rest.chars().take_while(|c| *c != '"' && *c != '\'').collect();

                assert!(PARTS.iter().any(|(known, ..)| *known == name), "{name}");
            }
        }
    }

    #[test]
    fn the_time_line_knows_every_kind_of_event() {
        let (.., timeline) = PARTS.iter().find(|(name, ..)| *name == "timeline.js").unwrap();
        for kind in crate::timeline::FactKind::ALL {
            assert!(timeline.contains(&format!("  {}: [", kind.as_str())), "{}", kind.as_str());
        }
    }

    #[test]
    fn a_file_with_a_matching_etag_is_not_sent_again() {
        let mut headers = HeaderMap::new();
        let first = answer(&headers, CSS, "a {}");
        headers.insert(header::IF_NONE_MATCH, first.headers()[header::ETAG].clone());

        assert_eq!(answer(&headers, CSS, "a {}").status(), StatusCode::NOT_MODIFIED);
        assert_eq!(answer(&headers, CSS, "b {}").status(), StatusCode::OK);
    }
}
