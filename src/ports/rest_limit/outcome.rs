//! What an answer of Discord says about its rate limits. Pure.

use std::time::Duration;

use http::{HeaderMap, StatusCode, header};
use serde::{Deserialize, Serialize};

use super::route::hash;

/// The longest wait that is believed, in milliseconds. Discord's longest limits last for a day.
const WAIT_MS_MAX: f64 = 24.0 * 60.0 * 60.0 * 1_000.0;

/// The wait after a 429 that names none, in milliseconds.
const WAIT_MS_UNNAMED: u32 = 1_000;

/// Discord's error code for a webhook that does not exist.
pub(crate) const UNKNOWN_WEBHOOK: u32 = 10_015;

/// The unit of `retry_after`, which depends on the version of the API in a request's path.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WaitUnit {
    Seconds,
    /// Before version 8. Without a version, as in the URL that Discord shows for a webhook, both have been seen.
    Milliseconds,
}

impl WaitUnit {
    /// The unit of a 429's `retry_after`, if the answer shows it.
    pub(super) fn shown_by(headers: &HeaderMap, body: &[u8]) -> Option<Self> {
        let body = serde_json::from_slice::<serde_json::Value>(body).ok()?;
        let wait = body["retry_after"].as_number()?;
        let Some(whole) = wait.as_u64() else { return Some(Self::Seconds) };
        // This header is in seconds in every version.
        let reset =
            text(headers, "x-ratelimit-reset-after").and_then(|text| text.parse::<f64>().ok());
        if reset.is_some_and(|reset| reset >= 1.0 && (reset - whole as f64).abs() < 1.0) {
            return Some(Self::Seconds);
        }
        // A smaller number is plausible in both units.
        (whole >= 1_000).then_some(Self::Milliseconds)
    }
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) kind: OutcomeKind,
    pub(super) bucket: Option<BucketHeaders>,
}

/// The kinds of answers that the limiter tells apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum OutcomeKind {
    /// A status from 200 to 299.
    Success,
    /// An error that does not count towards the ban.
    Failure,
    /// The request was sent, and no answer came.
    Lost,
    /// 401 or 403.
    Forbidden,
    /// The webhook was deleted.
    UnknownWebhook,
    /// 429.
    Limited { scope: LimitScope, retry_ms: u32 },
}

/// Which limit a 429 is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum LimitScope {
    /// The bot's bucket, or a hidden limit of the route.
    Route,
    /// A limit that the bot shares with other users of the resource.
    Shared,
    /// The global limit.
    Global,
    /// The ban of the node's IP address.
    Address,
}

/// The headers about a bucket.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct BucketHeaders {
    /// The hash of the bucket's name.
    pub(super) name: u64,
    pub(super) limit: u32,
    pub(super) remaining: u32,
    pub(super) reset_ms: u32,
}

/// The fields of Discord's errors that matter here.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ErrorBody {
    code: u32,
    retry_after: Option<f64>,
    global: bool,
}

impl Outcome {
    pub(super) const LOST: Self = Self { kind: OutcomeKind::Lost, bucket: None };

    /// Reads an answer. The `body` only adds details, so it may be empty, cut off or compressed.
    pub(super) fn of(status: StatusCode, headers: &HeaderMap, body: &[u8], unit: WaitUnit) -> Self {
        let error = || serde_json::from_slice::<ErrorBody>(body).unwrap_or_default();
        let bucket = BucketHeaders::of(headers);
        let kind = match status.as_u16() {
            200..300 => OutcomeKind::Success,
            401 | 403 => OutcomeKind::Forbidden,
            404 if error().code == UNKNOWN_WEBHOOK => OutcomeKind::UnknownWebhook,
            429 => limited(headers, &error(), unit),
            _ => OutcomeKind::Failure,
        };
        Self { kind, bucket }
    }

    /// Whether Discord counts the answer towards the ban.
    pub(super) const fn is_invalid(self) -> bool {
        match self.kind {
            OutcomeKind::Forbidden => true,
            OutcomeKind::Limited { scope, .. } => !matches!(scope, LimitScope::Shared),
            _ => false,
        }
    }
}

impl OutcomeKind {
    /// The wait, if it is a 429.
    pub(super) const fn retry_ms(self) -> Option<u32> {
        if let Self::Limited { retry_ms, .. } = self { Some(retry_ms) } else { None }
    }
}

impl BucketHeaders {
    fn of(headers: &HeaderMap) -> Option<Self> {
        Some(Self {
            name: hash(&[text(headers, "x-ratelimit-bucket")?]),
            limit: text(headers, "x-ratelimit-limit")?.parse().ok()?,
            remaining: text(headers, "x-ratelimit-remaining")?.parse().ok()?,
            reset_ms: wait_ms(text(headers, "x-ratelimit-reset-after")?.parse().ok()?)?,
        })
    }
}

fn limited(headers: &HeaderMap, body: &ErrorBody, unit: WaitUnit) -> OutcomeKind {
    // Cloudflare's page for a ban has none of these. Servers that imitate Discord often lack only `Via`.
    let is_from_api = headers.contains_key(header::VIA)
        || body.retry_after.is_some()
        || headers.keys().any(|name| name.as_str().starts_with("x-ratelimit-"));
    let scope = match text(headers, "x-ratelimit-scope") {
        _ if !is_from_api => LimitScope::Address,
        _ if body.global || text(headers, "x-ratelimit-global") == Some("true") => {
            LimitScope::Global
        }
        Some("global") => LimitScope::Global,
        Some("shared") => LimitScope::Shared,
        _ => LimitScope::Route,
    };
    // The header has only whole seconds.
    let wait = body.retry_after.or_else(|| text(headers, "retry-after")?.parse().ok());
    // Cloudflare knows no versions, and milliseconds have no fraction.
    let is_ms = |wait: f64| unit == WaitUnit::Milliseconds && is_from_api && wait.fract() == 0.0;
    let seconds = wait.map(|wait| if is_ms(wait) { wait / 1_000.0 } else { wait });
    OutcomeKind::Limited { scope, retry_ms: seconds.and_then(wait_ms).unwrap_or(WAIT_MS_UNNAMED) }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn wait_ms(seconds: f64) -> Option<u32> {
    (seconds >= 0.0).then(|| (seconds * 1_000.0).ceil().min(WAIT_MS_MAX) as u32)
}

pub(super) fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

/// A span in milliseconds, rounded up.
pub(super) fn in_millis(span: Duration) -> u32 {
    u32::try_from(span.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(status: u16, headers: &[(&str, &str)], body: &str) -> Outcome {
        outcome_in(WaitUnit::Seconds, status, headers, body)
    }

    fn outcome_in(unit: WaitUnit, status: u16, headers: &[(&str, &str)], body: &str) -> Outcome {
        let headers =
            headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        Outcome::of(status.try_into().unwrap(), &headers.collect(), body.as_bytes(), unit)
    }

    #[test]
    fn each_kind_of_429_is_recognised() {
        let via = ("via", "1.1 google");
        let cases = [
            (outcome(429, &[via], r#"{"retry_after":0.25}"#), LimitScope::Route, 250),
            (outcome(429, &[via], r#"{"retry_after":2,"global":true}"#), LimitScope::Global, 2_000),
            (outcome(429, &[("x-ratelimit-global", "true")], "gzip"), LimitScope::Global, 1_000),
            (outcome(429, &[via, ("x-ratelimit-scope", "shared")], ""), LimitScope::Shared, 1_000),
            (outcome(429, &[("retry-after", "3600")], "<html>"), LimitScope::Address, 3_600_000),
        ];

        for (outcome, scope, retry_ms) in cases {
            assert_eq!(outcome.kind, OutcomeKind::Limited { scope, retry_ms });
            assert_eq!(outcome.is_invalid(), scope != LimitScope::Shared);
        }
    }

    #[test]
    fn old_versions_of_the_api_count_in_milliseconds_but_cloudflare_does_not() {
        let retry_ms = |headers: &[_], body| {
            outcome_in(WaitUnit::Milliseconds, 429, headers, body).kind.retry_ms()
        };

        assert_eq!(retry_ms(&[], r#"{"retry_after":1500}"#), Some(1_500));
        assert_eq!(retry_ms(&[], r#"{"retry_after":1.5}"#), Some(1_500));
        assert_eq!(
            retry_ms(&[("via", "1.1 google"), ("retry-after", "1500")], "gzip"),
            Some(1_500)
        );
        assert_eq!(retry_ms(&[("retry-after", "60")], "<html>"), Some(60_000));
    }

    #[test]
    fn a_429_shows_its_unit_unless_both_are_plausible() {
        let unit = |wait: &str, reset: &str| {
            let headers = [("x-ratelimit-reset-after".parse().unwrap(), reset.parse().unwrap())];
            let body = format!(r#"{{"retry_after":{wait}}}"#);
            WaitUnit::shown_by(&HeaderMap::from_iter(headers), body.as_bytes())
        };

        let in_seconds = [unit("20.5", ""), unit("20.0", ""), unit("3600", "3599.5")];
        assert_eq!(in_seconds, [Some(WaitUnit::Seconds); 3]);
        assert_eq!([unit("20500", ""), unit("20500", "20.5")], [Some(WaitUnit::Milliseconds); 2]);
        assert_eq!([unit("20", ""), unit("1", "0.001"), unit("null", "")], [None; 3]);
    }

    #[test]
    fn absurd_waits_are_bounded_or_ignored() {
        let retry_ms = |text| match outcome(429, &[("retry-after", text)], "").kind {
            OutcomeKind::Limited { retry_ms, .. } => retry_ms,
            other => panic!("{other:?}"),
        };

        assert_eq!(["inf", "1e300"].map(retry_ms), [86_400_000; 2]);
        assert_eq!(["NaN", "-1", "tomorrow"].map(retry_ms), [WAIT_MS_UNNAMED; 3]);
    }

    #[test]
    fn a_missing_message_is_no_deleted_webhook() {
        assert_eq!(outcome(404, &[], r#"{"code":10015}"#).kind, OutcomeKind::UnknownWebhook);
        assert_eq!(outcome(404, &[], r#"{"code":10008}"#).kind, OutcomeKind::Failure);
    }
}
