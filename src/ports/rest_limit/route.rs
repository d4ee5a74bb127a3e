//! Reduces a request to its route, its resource and hashes of the rest. Pure.

use std::collections::BTreeMap;

use http::Method;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use apolo_base::model::{ApplicationId, UnixMillis};

/// The most segments of a path that are part of its route. Discord's longest paths have seven.
const SEGMENTS_MAX: usize = 10;

/// The longest word in a route. Discord's are shorter, and tokens are longer.
const WORD_BYTES_MAX: usize = 32;

/// Deleting a message has other buckets up to the first age and from the second on. discord.py knows both.
const NEW_MESSAGE_MS: u64 = 10_000;
const OLD_MESSAGE_MS: u64 = 14 * 24 * 60 * 60 * 1_000;

/// The time from which Discord's ids count.
const DISCORD_EPOCH_MS: u64 = 1_420_070_400_000;

/// A request as the bot has sent it.
#[derive(Clone, Copy)]
pub(crate) struct RestRequest<'a> {
    pub(crate) method: &'a Method,
    /// The path below `/api/v10`.
    pub(crate) segments: &'a [&'a str],
    pub(crate) query: &'a str,
    /// `None` if it was not read.
    pub(crate) body: Option<&'a [u8]>,
    /// `None` if the request is only counted, and needs no permit.
    pub(crate) caller: Option<Caller>,
}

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
    /// It travels at the end of a frame.
    #[serde(skip)]
    pub(super) detail: RequestDetail,
}

impl RequestKey {
    /// A key that belongs to no request.
    pub(super) fn blank(caller: Caller) -> Self {
        Self { caller, route: 0, resource: 0, detail: RequestDetail::default() }
    }
}

/// Hashes of what else a hidden limit may depend on.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(super) struct RequestDetail {
    /// The whole path with its query.
    pub(super) path: u32,
    /// The names of the body's fields.
    pub(super) fields: u32,
    /// The whole body, if it was read.
    pub(super) body: Option<u32>,
}

impl RequestDetail {
    fn of(request: RestRequest<'_>) -> Self {
        let object = request.body.and_then(|body| serde_json::from_slice(body).ok());
        let object: BTreeMap<&str, IgnoredAny> = object.unwrap_or_default();
        Self {
            path: (hash(request.segments) ^ hash(&[request.query])) as u32,
            fields: hash(&Vec::from_iter(object.into_keys())) as u32,
            body: request.body.map(crc32fast::hash),
        }
    }
}

/// A request's route.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct RestRoute {
    /// The method and the path without ids, codes and tokens, such as `POST /channels/:id/messages`.
    pub(super) label: String,
    pub(super) key: RequestKey,
    /// Whether the request uses the bot's limits.
    pub(super) needs_permit: bool,
}

impl RestRoute {
    /// Until the `application` is known, any webhook may be that of an interaction, which must not wait.
    pub(super) fn of(
        request: RestRequest<'_>,
        application: Option<ApplicationId>,
        now: UnixMillis,
    ) -> Self {
        let RestRequest { method, segments, caller, .. } = request;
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
        let age = match (method, segments) {
            (&Method::DELETE, ["channels", _, "messages", id]) => age_group(id, now),
            _ => None,
        };
        let key = RequestKey {
            caller: caller.unwrap_or(Caller::Anonymous),
            route: age.map_or_else(|| hash(&[&label]), |age| hash(&[&label, age])),
            resource: hash(resource(segments)),
            detail: RequestDetail::of(request),
        };
        Self { label, key, needs_permit: caller.is_some() && !is_exempt }
    }
}

/// The path up to its last channel, guild or webhook. discord.py and hikari tell these apart wherever they stand.
fn resource<'a>(segments: &'a [&'a str]) -> &'a [&'a str] {
    if let ["webhooks", _, _, ..] = segments {
        return &segments[..3];
    }
    let is_resource = |pair: &[&str]| {
        matches!(pair[0], "channels" | "guilds" | "webhooks" | "stage-instances") && is_id(pair[1])
    };
    segments.windows(2).rposition(is_resource).map_or(&[], |nth| &segments[..nth + 2])
}

fn age_group(message: &str, now: UnixMillis) -> Option<&'static str> {
    match now.0.saturating_sub(DISCORD_EPOCH_MS + (message.parse::<u64>().ok()? >> 22)) {
        ..=NEW_MESSAGE_MS => Some("new"),
        OLD_MESSAGE_MS.. => Some("old"),
        _ => None,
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
    let bytes = parts.iter().flat_map(|part| part.bytes().chain(*b"/"));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The route of a request such as `GET /users/1` or `PATCH /channels/1 {}`, by the application 7.
    pub(in crate::rest_limit) fn route(request: &str, caller: Option<Caller>) -> RestRoute {
        let (method, path) = request.split_once(" /").unwrap();
        let (path, body) = path.split_once(' ').unwrap_or((path, ""));
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let method = &method.parse().unwrap();
        let segments = &Vec::from_iter(path.split('/'));
        let request = RestRequest { method, segments, query, body: Some(body.as_bytes()), caller };
        RestRoute::of(
            request,
            Some(ApplicationId(7)),
            UnixMillis(DISCORD_EPOCH_MS + OLD_MESSAGE_MS),
        )
    }

    pub(in crate::rest_limit) fn key(request: &str) -> RequestKey {
        route(request, Some(Caller::Bot)).key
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
        let key = |request| RequestKey { detail: RequestDetail::default(), ..key(request) };

        assert_eq!(key("GET /guilds/1/members/2"), key("GET /guilds/1/members/3"));
        assert_eq!(key("GET /users/1"), key("GET /users/2"));
        assert_ne!(key("POST /guilds/1/channels"), key("POST /guilds/2/channels"));
        assert_ne!(key("POST /webhooks/1/one"), key("POST /webhooks/1/other"));
        assert_ne!(key("GET /channels/1").route, key("PATCH /channels/1").route);
    }

    #[test]
    fn buckets_that_libraries_keep_apart_are_not_merged() {
        let paths =
            ["applications/7/guilds/ID/commands", "users/@me/guilds/ID", "stage-instances/ID"];
        let delete = |age_ms| {
            key(&format!("DELETE /channels/1/messages/{}", (OLD_MESSAGE_MS - age_ms) << 22)).route
        };

        for path in paths {
            let [one, other] =
                ["1", "2"].map(|id| key(&format!("GET /{}", path.replace("ID", id))));
            assert_ne!(one.resource, other.resource, "{path}");
        }
        let [new, minute, hour, old] = [0, 60_000, 3_600_000, OLD_MESSAGE_MS].map(delete);
        assert!(new != minute && minute == hour && hour != old && old != new);
    }

    #[test]
    fn the_fields_of_a_body_are_its_names_in_any_order() {
        let [one, alike, other] = [r#"{"a":1,"b":2}"#, r#"{"b":{"c":3},"a":4}"#, r#"{"a":1}"#]
            .map(|body| key(&format!("PATCH /channels/1 {body}")).detail);

        assert!(one.fields == alike.fields && one.body != alike.body);
        assert_ne!(one.fields, other.fields);
    }

    #[test]
    fn interactions_and_oauth_need_no_permit() {
        let exempt = [
            "POST /interactions/1/token/callback",
            "PATCH /webhooks/7/token/messages/@original",
            "POST /oauth2/token",
        ];

        for request in exempt {
            assert!(!route(request, Some(Caller::Bot)).needs_permit, "{request}");
        }
        assert!(!route("GET /users/@me", None).needs_permit);
        assert!(route("POST /webhooks/8/token", Some(Caller::Anonymous)).needs_permit);
    }

    #[test]
    fn hashes_stay_the_same_in_every_version() {
        assert_eq!(hash(&["channels", "1"]), 0x6dcd_de56_4c33_0806);
    }
}
