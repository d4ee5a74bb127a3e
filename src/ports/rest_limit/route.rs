//! Reduces a request to its route and its resource. Pure.

use http::Method;
use serde::{Deserialize, Serialize};

use crate::model::ApplicationId;

/// The most segments of a path that are part of its route. Discord's longest paths have seven.
const SEGMENTS_MAX: usize = 10;

/// The longest word in a route. Discord's are shorter, and tokens are longer.
const WORD_BYTES_MAX: usize = 32;

/// Whose global limit a request uses.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(crate) enum Caller {
    /// The bot's: the request has its token.
    Bot,
    /// The IP address's: the request has no `Authorization`, as with most calls of webhooks.
    Anonymous,
}

impl Caller {
    pub(super) const ALL: [Self; 2] = [Self::Bot, Self::Anonymous];
}

/// All that the limiter knows about a request. It has no token in it, so it may travel between nodes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(super) struct RequestKey {
    pub(super) caller: Caller,
    /// The hash of the route's label.
    pub(super) route: u64,
    /// The hash of the path's channel, guild or webhook.
    pub(super) resource: u64,
}

/// A request's route.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct RestRoute {
    /// The method and the path without ids, codes and tokens, such as `POST /channels/:id/messages`.
    pub(super) label: String,
    /// `None` if the request uses none of the bot's limits.
    pub(super) key: Option<RequestKey>,
}

impl RestRoute {
    /// The route of a path below `/api/v10`. `caller` is `None` for a request with OAuth2 credentials.
    ///
    /// Until the `application` is known, any webhook may be that of an interaction, which must not wait.
    pub(super) fn of(
        method: &Method,
        segments: &[&str],
        caller: Option<Caller>,
        application: Option<ApplicationId>,
    ) -> Self {
        let segments = &segments[..segments.len().min(SEGMENTS_MAX)];
        let mut label = format!("{} ", name(method));
        for nth in 0..segments.len() {
            label.push('/');
            label.push_str(word(&segments[..nth], segments[nth]));
        }
        let is_exempt = match segments {
            ["interactions", ..] | ["oauth2", "token", ..] => true,
            ["webhooks", id, _, ..] => application.is_none_or(|own| id.parse() == Ok(own.0)),
            _ => false,
        };
        let resource = match segments {
            ["webhooks", _, _, ..] => &segments[..3],
            ["channels" | "guilds" | "webhooks", id, ..] if is_id(id) => &segments[..2],
            _ => &[],
        };
        let key = caller.filter(|_| !is_exempt).map(|caller| RequestKey {
            caller,
            route: hash(&[&label]),
            resource: hash(resource),
        });
        Self { label, key }
    }
}

fn name(method: &Method) -> &str {
    match method.as_str() {
        known @ ("GET" | "HEAD" | "POST" | "PUT" | "PATCH" | "DELETE") => known,
        _ => "OTHER",
    }
}

/// A segment as it stands in a label. Only words are kept, so that a route that Discord adds later leaks no token.
fn word<'a>(before: &[&str], segment: &'a str) -> &'a str {
    let is_letter = |byte: u8| byte.is_ascii_lowercase() || b"-_.@".contains(&byte);
    match (before, segment) {
        (["webhooks" | "interactions", _], _) => ":token",
        ([.., "reactions"], _) => ":emoji",
        ([.., "invites" | "templates"], _) => ":code",
        (_, "oauth2") => segment,
        (_, "%40me") => "@me",
        (_, "%40original") => "@original",
        _ if segment.len() <= WORD_BYTES_MAX && segment.bytes().all(is_letter) => segment,
        _ => ":id",
    }
}

fn is_id(segment: &str) -> bool {
    segment.bytes().all(|byte| byte.is_ascii_digit())
}

/// FNV-1a. All nodes must get the same result, in every version.
pub(super) fn hash(parts: &[&str]) -> u64 {
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([b'/']));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The route of a request such as `GET /users/1`, by the application 7.
    pub(in crate::ports::rest_limit) fn route(request: &str, caller: Option<Caller>) -> RestRoute {
        let (method, path) = request.split_once(" /").unwrap();
        let segments: Vec<_> = path.split('/').collect();
        RestRoute::of(&method.parse().unwrap(), &segments, caller, Some(ApplicationId(7)))
    }

    pub(in crate::ports::rest_limit) fn key(request: &str) -> RequestKey {
        route(request, Some(Caller::Bot)).key.unwrap()
    }

    #[test]
    fn labels_have_no_ids_codes_or_tokens() {
        let cases = [
            ("POST /channels/12/messages", "POST /channels/:id/messages"),
            (
                "PUT /channels/1/messages/2/reactions/wave/%40me",
                "PUT /channels/:id/messages/:id/reactions/:emoji/@me",
            ),
            ("POST /webhooks/1/secret/github", "POST /webhooks/:id/:token/github"),
            ("POST /interactions/1/secret/callback", "POST /interactions/:id/:token/callback"),
            ("GET /invites/secret", "GET /invites/:code"),
            ("GET /guilds/templates/secret", "GET /guilds/templates/:code"),
            ("GET /oauth2/applications/@me", "GET /oauth2/applications/@me"),
            ("SECRET /new-route/S3cret", "OTHER /new-route/:id"),
        ];

        for (request, label) in cases {
            assert_eq!(route(request, None).label, label);
        }
    }

    #[test]
    fn only_the_channel_guild_or_webhook_makes_a_resource() {
        assert_eq!(key("GET /guilds/1/members/2"), key("GET /guilds/1/members/3"));
        assert_eq!(key("GET /users/1"), key("GET /users/2"));
        assert_ne!(key("POST /guilds/1/channels"), key("POST /guilds/2/channels"));
        assert_ne!(key("POST /webhooks/1/one"), key("POST /webhooks/1/other"));
        assert_ne!(key("GET /channels/1").route, key("PATCH /channels/1").route);
    }

    #[test]
    fn interactions_and_oauth_need_no_permit() {
        let exempt = [
            "POST /interactions/1/token/callback",
            "PATCH /webhooks/7/token/messages/@original",
            "POST /oauth2/token",
        ];

        for request in exempt {
            assert_eq!(route(request, Some(Caller::Bot)).key, None, "{request}");
        }
        assert_eq!(route("GET /users/@me", None).key, None);
        assert!(route("POST /webhooks/8/token", Some(Caller::Anonymous)).key.is_some());
    }

    #[test]
    fn hashes_stay_the_same_in_every_version() {
        assert_eq!(hash(&["channels", "1"]), 0x6dcd_de56_4c33_0806);
    }
}
