//! Decides who answers an HTTP request. Pure.

use http::{Method, Request, Uri};

use crate::rest_limit::WaitUnit;

/// Who answers a request, and whether it needs a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Route {
    /// The node: `GET /gateway`, which needs no token.
    Gateway,
    /// The node: `GET /gateway/bot`.
    GatewayBot,
    /// Discord.
    Discord,
    /// Not found: the path is not one of Discord's API.
    Unknown,
    /// Refused: another server may read the path differently.
    Ambiguous,
}

impl Route {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let uri = request.uri();
        // The form `GET http://host/path` is for proxies that connect to any host.
        if uri.authority().is_some() || !is_plain(uri.path()) {
            return Self::Ambiguous;
        }
        let is_get = request.method() == Method::GET;
        let segments = segments(uri);
        match segments.as_slice() {
            ["gateway"] if is_get => Self::Gateway,
            ["gateway", "bot"] if is_get => Self::GatewayBot,
            _ if !uri.path().starts_with("/api/") => Self::Unknown,
            _ => Self::Discord,
        }
    }
}

/// The interaction that this request answers: `POST /interactions/ID/TOKEN/callback`.
pub(super) fn answered_interaction<B>(request: &Request<B>) -> Option<u64> {
    match segments(request.uri()).as_slice() {
        ["interactions", id, _, "callback"] if request.method() == Method::POST => id.parse().ok(),
        _ => None,
    }
}

/// The parts of the path, without a leading `/api/v10`, `/api` or `/v10`.
pub(super) fn segments(uri: &Uri) -> Vec<&str> {
    let mut segments = uri.path().trim_matches('/').split('/').peekable();
    segments.next_if_eq(&"api");
    segments.next_if(|segment| is_version(segment));
    segments.collect()
}

/// The unit in which the path's version of the API names waits, if it has a version.
pub(super) fn wait_unit(uri: &Uri) -> Option<WaitUnit> {
    let version =
        uri.path().split('/').nth(2).and_then(|segment| segment.strip_prefix('v')?.parse().ok());
    version
        .map(|version: u32| if version >= 8 { WaitUnit::Seconds } else { WaitUnit::Milliseconds })
}

fn is_version(segment: &str) -> bool {
    let number = segment.strip_prefix('v');
    number.is_some_and(|number| {
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Whether all servers read the path in the same way: it has no `.` or `..`, and no encoded slashes or backslashes.
/// Discord's API has no such paths.
fn is_plain(path: &str) -> bool {
    let path = path.to_ascii_lowercase().replace("%2e", ".");
    let hidden_slash = ["\\", "%5c", "%2f"].iter().any(|slash| path.contains(slash));
    !hidden_slash && !path.split('/').any(|segment| matches!(segment, "." | ".."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(method: &str, uri: &str) -> Route {
        Route::of(&Request::builder().method(method).uri(uri).body(()).unwrap())
    }

    #[test]
    fn the_node_answers_for_the_gateway_in_every_spelling() {
        for base in ["", "/api", "/v10", "/api/v10", "/api/v9"] {
            assert_eq!(route("GET", &format!("{base}/gateway")), Route::Gateway, "{base}");
            assert_eq!(route("GET", &format!("{base}/gateway/bot")), Route::GatewayBot, "{base}");
        }
    }

    #[test]
    fn all_else_under_api_is_discords() {
        let cases = [
            ("GET", "/api/v10/users/@me", Route::Discord),
            ("POST", "/api/v10/gateway/bot", Route::Discord),
            ("PUT", "/api/v10/channels/1/messages/2/reactions/%F0%9F%91%8B/@me", Route::Discord),
            ("GET", "/api/v10/webhooks/1", Route::Discord),
            ("POST", "/api/v10/webhooks/1/token?wait=true", Route::Discord),
            ("PATCH", "/api/webhooks/1/token/messages/@original", Route::Discord),
            ("POST", "/api/v10/interactions/1/token/callback", Route::Discord),
            ("GET", "/", Route::Unknown),
            ("GET", "/users/@me", Route::Unknown),
            ("GET", "/v10/users/@me", Route::Unknown),
            ("GET", "/apiary/users/@me", Route::Unknown),
        ];
        for (method, uri, expected) in cases {
            assert_eq!(route(method, uri), expected, "{method} {uri}");
        }
    }

    #[test]
    fn paths_that_can_be_read_in_two_ways_are_refused() {
        let uris = [
            "http://discord.example/api/v10/users/@me",
            "/api/../oauth2/token",
            "/api/v10/%2e%2E/%2e%2e/login",
            "/api/v10/./users/@me",
            "/api/v10/channels/..%2f..%2Flogin",
            "/api/v10/channels/..\\..\\login",
            "/api/v10/channels/%5clogin",
        ];
        for uri in uris {
            assert_eq!(route("GET", uri), Route::Ambiguous, "{uri}");
        }
    }

    #[test]
    fn a_callback_names_the_interaction_that_it_answers() {
        let answered = |method: &str, uri: &str| {
            answered_interaction(&Request::builder().method(method).uri(uri).body(()).unwrap())
        };

        assert_eq!(answered("POST", "/api/v10/interactions/17/token/callback"), Some(17));
        assert_eq!(answered("POST", "/api/v10/webhooks/17/token"), None);
    }
}
