//! The routes below `/apolo/v1/guilds`.

use http::{HeaderValue, Method, Response, StatusCode, Uri, header};
use reqwest::Body;
use serde_json::json;

use super::frames::Problem;
use apolo_base::model::GuildId;
use apolo_shards::lookup::{
    GuildLookup, ListedGuild, LookupError, PAGE_MAX, UNKNOWN_GUILD, UNKNOWN_MEMBER,
};

/// The most guilds that a user of Discord can be in. It is also the default size of a page.
const IDS_MAX: usize = 200;

/// Discord's error code.
const UNKNOWN_CHANNEL: u64 = 10_003;

const ROUTES: &str = "the routes are /apolo/v1/guilds, and below it /ID, /ID/members/ID and /ID/members/ID/permissions";

#[derive(Debug, Eq, PartialEq)]
pub(super) enum GuildRoute {
    Page { after: Option<GuildId>, limit: usize },
    Among(Vec<GuildId>),
    Guild(GuildId),
    Member(GuildId, u64),
    Permissions { guild: GuildId, user: u64, channel: Option<u64> },
}

/// Answers an HTTP request. Errors have Discord's form and codes.
pub(in crate::proxy) async fn respond(
    lookup: &GuildLookup,
    method: &Method,
    uri: &Uri,
) -> Response<Body> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        let mut refused = refusal(StatusCode::METHOD_NOT_ALLOWED, 0, "these routes only read");
        refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    // Not 404 even for an unknown path, which a website would take for a guild without the bot.
    let route = match GuildRoute::read(uri.path_and_query().map_or("", |path| path.as_str())) {
        Ok(route) => route,
        Err(why) => return refusal(StatusCode::BAD_REQUEST, 0, &why),
    };
    let error = match route.answer(lookup).await {
        Ok(json) => return reply(StatusCode::OK, json),
        Err(error) => error,
    };
    let (status, code) = match error {
        LookupError::UnknownGuild => (StatusCode::NOT_FOUND, UNKNOWN_GUILD),
        LookupError::UnknownMember => (StatusCode::NOT_FOUND, UNKNOWN_MEMBER),
        LookupError::UnknownChannel => (StatusCode::NOT_FOUND, UNKNOWN_CHANNEL),
        LookupError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, 0),
        _ => (StatusCode::BAD_GATEWAY, 0),
    };
    refusal(status, code, &error.to_string())
}

impl GuildRoute {
    /// Reads a path with its query. The error says what is wrong.
    pub(super) fn read(target: &str) -> Result<Self, String> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut pairs: Vec<_> = url::form_urlencoded::parse(query.as_bytes()).collect();
        let mut take = |name: &str| {
            let at = pairs.iter().position(|(key, _)| key == name)?;
            Some(pairs.remove(at).1)
        };
        let guild = |text: &str| id("guild", text).map(GuildId);
        let segments: Vec<_> = path.strip_prefix("/apolo/v1/").ok_or(ROUTES)?.split('/').collect();
        let route = match segments[..] {
            ["guilds"] => match take("ids") {
                Some(ids) => Self::among(&ids)?,
                None => Self::Page {
                    after: take("after")
                        .filter(|after| after != "0")
                        .map(|after| guild(&after))
                        .transpose()?,
                    limit: take("limit").map_or(Ok(IDS_MAX), |text| limit(&text))?,
                },
            },
            ["guilds", it] => Self::Guild(guild(it)?),
            ["guilds", it, "members", user] => Self::Member(guild(it)?, id("user", user)?),
            ["guilds", it, "members", user, "permissions"] => Self::Permissions {
                guild: guild(it)?,
                user: id("user", user)?,
                channel: take("channel").map(|channel| id("channel", &channel)).transpose()?,
            },
            _ => return Err(ROUTES.to_owned()),
        };
        // If a misspelled `channel` were ignored, the answer would allow too much.
        match pairs.first() {
            Some((key, _)) => {
                Err(format!("the parameter `{key:.40}` is repeated, or not one of this route"))
            }
            None => Ok(route),
        }
    }

    fn among(ids: &str) -> Result<Self, String> {
        let ids = ids.split_terminator(',');
        match ids.clone().count() {
            ..=IDS_MAX => ids
                .map(|text| id("guild", text).map(GuildId))
                .collect::<Result<_, _>>()
                .map(Self::Among),
            count => Err(format!("`ids` has {count} guilds; the maximum is {IDS_MAX}")),
        }
    }

    /// The answer as JSON.
    pub(super) async fn answer(self, lookup: &GuildLookup) -> Result<String, LookupError> {
        Ok(match self {
            Self::Guild(guild) => lookup.guild_json(guild).await?,
            Self::Member(guild, user) => lookup.member_json(guild, user).await?,
            Self::Permissions { guild, user, channel } => {
                json!({ "permissions": lookup.permissions(guild, user, channel).await? })
                    .to_string()
            }
            Self::Among(ids) => {
                format!(r#"{{"guilds":[{}]}}"#, listed(&lookup.guilds_among(&ids).await?))
            }
            Self::Page { after, limit } => {
                let page = lookup.guilds(after, limit).await?;
                format!(
                    r#"{{"guilds":[{}],"next":{},"total_guilds":{},"total_members":{}}}"#,
                    listed(&page.guilds),
                    json!(page.next.map(|next| next.to_string())),
                    page.total_guilds,
                    page.total_members,
                )
            }
        })
    }
}

impl From<LookupError> for Problem {
    fn from(error: LookupError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

/// Reads one of Discord's ids. Its API takes none above 2^63.
pub(super) fn id(of: &str, text: &str) -> Result<u64, String> {
    let id = text.parse::<i64>().ok().filter(|id| *id > 0 && !text.starts_with('+'));
    id.map(i64::cast_unsigned).ok_or_else(|| {
        format!("`{text:.40}` is not the id of a {of}: expected digits, from 1 to {}", i64::MAX)
    })
}

fn limit(text: &str) -> Result<usize, String> {
    let limit = text.parse().ok().filter(|limit| (1..=PAGE_MAX).contains(limit));
    limit.ok_or_else(|| format!("`limit` is `{text:.40}`; 1 to {PAGE_MAX} are allowed"))
}

fn listed(guilds: &[ListedGuild]) -> String {
    let one = |guild: &ListedGuild| {
        format!(r#"{{"id":"{}","member_count":{}}}"#, guild.id, json!(guild.member_count))
    };
    guilds.iter().map(one).collect::<Vec<_>>().join(",")
}

fn refusal(status: StatusCode, code: u64, why: &str) -> Response<Body> {
    reply(status, json!({ "message": why, "code": code }).to_string())
}

fn reply(status: StatusCode, json: String) -> Response<Body> {
    let response =
        Response::builder().status(status).header(header::CONTENT_TYPE, "application/json");
    response.body(json.into()).expect("the header is valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(rest: &str) -> Result<GuildRoute, String> {
        GuildRoute::read(&format!("/apolo/v1/guilds{rest}"))
    }

    #[test]
    fn a_user_without_guilds_does_not_get_those_of_the_bot() {
        assert_eq!(read("?ids="), Ok(GuildRoute::Among(Vec::new())));
        assert_eq!(read("?ids=1%2C2"), Ok(GuildRoute::Among(vec![GuildId(1), GuildId(2)])));
    }

    #[test]
    fn a_wrong_request_is_refused_with_its_cause() {
        let many = format!("?ids={}", "1,".repeat(IDS_MAX + 1));
        for (rest, cause) in [
            ("/undefined", "`undefined` is not the id of a guild"),
            ("/0", "`0` is not"),
            ("/", "`` is not"),
            ("/1/members/99999999999999999999", "id of a user"),
            ("/1/members/2/permissions?channel=", "id of a channel"),
            ("/1/members/2/permissions?channel_id=3", "`channel_id`"),
            ("?ids=1&ids=2", "`ids` is repeated"),
            ("?ids=1,-2", "`-2`"),
            ("?limit=1001", "1 to 1000"),
            ("/1/roles", "the routes are"),
            (&many, "201 guilds"),
        ] {
            let why = read(rest).unwrap_err();
            assert!(why.contains(cause), "{rest}: {why}");
        }
    }
}
