//! The WebSocket handshake. It checks the token, and refuses other requests.

use http::{Request, StatusCode, header};
use subtle::ConstantTimeEq as _;

use crate::listener::accept_upgrade;
use apolo_base::model::Token;

/// The path that consumers connect to.
pub const PATH: &str = "/bot/v1";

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

/// The start of the bot's command that the URL names, as `APOLO_BOT_URL` does in a process that apolo has started.
pub(super) fn start_of<B>(request: &Request<B>) -> Option<u64> {
    let mut parameters = request.uri().query()?.split('&');
    parameters.find_map(|parameter| parameter.strip_prefix("apolo_start="))?.parse().ok()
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
    fn the_url_may_name_the_start_of_the_bots_command() {
        let named = request("/bot/v1?apolo_start=7", RIGHT);

        assert!(check(&named, &Token::parse("s3cret").unwrap()).is_ok());
        assert_eq!([start_of(&named), start_of(&request(PATH, RIGHT))], [Some(7), None]);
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
