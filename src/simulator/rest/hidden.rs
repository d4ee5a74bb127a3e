//! Limits that Discord does not document.

use memchr::memmem;
use serde::{Deserialize, Serialize};

use super::limits::RestAttempt;

/// A limit on some requests, beside their route's bucket.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HiddenLimit {
    /// The requests that count, such as `PATCH /guilds/:each/members/* "nick"`. `*` is any segment, and `:each` is any
    /// segment with a count of its own. The body must contain the text after the path.
    pub requests: String,
    /// How many of them are accepted.
    pub size: u32,
    /// The time from the first one to the reset, in milliseconds.
    pub window_ms: u32,
    /// How the limit shows.
    #[serde(default)]
    pub sign: LimitSign,
}

/// How a [`HiddenLimit`] shows in Discord's answers.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LimitSign {
    /// A 429 with the scope `user`, although the bucket has room.
    #[default]
    User,
    /// The same with the scope `shared`.
    Shared,
    /// Cloudflare's page, as for a banned address.
    Cloudflare,
    /// It replaces the route's bucket, also in the headers.
    Bucket,
}

impl HiddenLimit {
    /// A limit that shows as [`LimitSign::User`].
    #[must_use]
    pub fn new(requests: &str, size: u32, window_ms: u32) -> Self {
        Self { requests: requests.to_owned(), size, window_ms, sign: LimitSign::User }
    }

    /// The same limit with another sign.
    #[must_use]
    pub fn shown_as(self, sign: LimitSign) -> Self {
        Self { sign, ..self }
    }

    /// The segments by which a request is counted. `None` if it does not count.
    pub(super) fn resource(&self, attempt: RestAttempt<'_>) -> Option<String> {
        let (method, rest) = self.requests.split_once(" /")?;
        let (pattern, text) = rest.split_once(' ').unwrap_or((rest, ""));
        let mut segments = attempt.path.trim_matches('/').split('/');
        let mut resource = Vec::new();
        for wanted in pattern.split('/') {
            match (wanted, segments.next()?) {
                (":each", segment) => resource.push(segment),
                (_, segment) if wanted == "*" || wanted == segment => {}
                _ => return None,
            }
        }
        memmem::find(attempt.body, text.as_bytes())?;
        (method == attempt.method && segments.next().is_none()).then(|| resource.join("/"))
    }
}
