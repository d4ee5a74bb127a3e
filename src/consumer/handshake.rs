//! The WebSocket handshake. It checks the token, and refuses other requests.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use ring::digest;
use subtle::ConstantTimeEq as _;

use crate::model::Token;

/// The path that consumers connect to.
pub const PATH: &str = "/bot/v1";

/// The constant that the client's key is hashed with (RFC 6455, 1.3).
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Why a request does not get a WebSocket, as a sentence for the client.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct UpgradeRefusal {
    pub(super) status: StatusCode,
    pub(super) why: &'static str,
}

/// Checks a consumer's request. Returns the value of `Sec-WebSocket-Accept`.
pub(super) fn check<B>(request: &Request<B>, token: &Token) -> Result<String, UpgradeRefusal> {
    let refused = |status, why| Err(UpgradeRefusal { status, why });
    if request.uri().path() != PATH {
        return refused(StatusCode::NOT_FOUND, "no such path: consumers connect to /bot/v1");
    }
    let headers = request.headers();
    // The token is checked first, so that only clients with the token learn what else is wrong.
    let shown = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
    let shown = shown.and_then(|value| value.strip_prefix(b"Bearer "));
    if !shown.is_some_and(|shown| shown.ct_eq(token.expose().as_bytes()).into()) {
        return refused(
            StatusCode::UNAUTHORIZED,
            "the token is missing or wrong: send `Authorization: Bearer …` with APOLO_BOT_TOKEN, or with the content of bot.token in the node's data directory",
        );
    }
    match accept_upgrade(request) {
        Some(accept) => Ok(accept),
        None => refused(
            StatusCode::UPGRADE_REQUIRED,
            "this port accepts only WebSocket connections (RFC 6455, version 13)",
        ),
    }
}

/// The value of `Sec-WebSocket-Accept` for a WebSocket request. `None` if it is not a valid one.
pub(crate) fn accept_upgrade<B>(request: &Request<B>) -> Option<String> {
    let headers = request.headers();
    let is_upgrade = request.method() == Method::GET
        && names(headers, &header::CONNECTION, "upgrade")
        && names(headers, &header::UPGRADE, "websocket");
    let key = headers.get(header::SEC_WEBSOCKET_KEY).and_then(|key| key.to_str().ok())?;
    let version = headers.get(header::SEC_WEBSOCKET_VERSION).map(|value| value.as_bytes());
    (is_upgrade && version == Some(b"13")).then(|| accept(key))
}

/// The response that accepts a WebSocket request.
pub(crate) fn switch_to_websocket<B: Default>(accept: &str) -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    let accept = accept.parse().expect("base64 is a header's value");
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    response
}

fn names(headers: &HeaderMap, name: &header::HeaderName, wanted: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|word| word.trim().eq_ignore_ascii_case(wanted))
}

fn accept(key: &str) -> String {
    let hashed = format!("{key}{GUID}");
    STANDARD.encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, hashed.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(path: &str, headers: &[(&str, &str)]) -> Request<()> {
        let mut request = Request::builder().uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap()
    }

    const RIGHT: &[(&str, &str)] = &[
        ("Authorization", "Bearer s3cret"),
        ("Connection", "keep-alive, Upgrade"),
        ("Upgrade", "WebSocket"),
        ("Sec-WebSocket-Version", "13"),
        ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];

    #[test]
    fn a_request_as_the_rfc_has_it_gets_the_rfcs_answer() {
        let token = Token::parse("s3cret").unwrap();

        let accepted = check(&request(PATH, RIGHT), &token);

        assert_eq!(accepted.as_deref(), Ok("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="));
    }

    #[test]
    fn a_wrong_request_or_one_without_a_token_is_refused_with_the_reason() {
        let token = Token::parse("s3cret").unwrap();
        let status = |path: &str, headers: &[(&str, &str)]| {
            check(&request(path, headers), &token).unwrap_err().status.as_u16()
        };

        assert_eq!(status("/", RIGHT), 404);
        assert_eq!(status(PATH, &RIGHT[1..]), 401);
        let wrong = [&[("Authorization", "Bearer s3cre")], &RIGHT[1..]].concat();
        assert_eq!(status(PATH, &wrong), 401);
        for left_out in &RIGHT[1..] {
            let headers: Vec<_> = RIGHT.iter().filter(|one| *one != left_out).copied().collect();
            assert_eq!(status(PATH, &headers), 426, "without {left_out:?}");
        }
    }
}
