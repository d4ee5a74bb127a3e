//! Discord's rate limits on its REST API. Pure: time is an argument.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    time::Duration,
};

use http::{HeaderMap, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::hidden::{HiddenLimit, LimitSign};
use apolo_base::model::UnixMillis;

const SECOND: Duration = Duration::from_secs(1);

/// The span in which invalid answers are counted.
const INVALID_COUNTED_FOR: Duration = Duration::from_secs(600);

const BAN_LASTS: Duration = Duration::from_hours(1);

/// The global limit of an address, for requests without a token.
const ANONYMOUS_LIMIT: u32 = 50;

/// How many reactions can be added in a channel until its bucket is reset. No header shows this limit.
const HIDDEN_LIMIT: u32 = 2;

/// The windows of the two limits on the follow-ups in a channel, in milliseconds.
const FOLLOW_UP_WINDOWS_MS: [u32; 2] = [2_000, 60_000];

/// From this many buckets on, those that have been reset are forgotten.
const BUCKETS_KEPT: usize = 10_000;

/// Cloudflare's answer to a banned address.
const BAN_PAGE: &str = "<!DOCTYPE html><title>Access denied</title><h1>Error 1015</h1><p>You are being rate limited</p>";

/// The rate limits of the simulator's REST API. The defaults are those of a small bot.
///
/// Each route has a bucket for each channel, guild or webhook. Adding and removing reactions share one, and adding them
/// also has a hidden limit. `/gateway` and `/users/@me` have none. Of the calls for an interaction, only follow-ups are
/// limited.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RestLimits {
    /// The bot's global limit, in requests a second.
    pub global: u32,
    /// Whether the global limit holds for any second. Otherwise, a second begins with its first request.
    pub is_sliding: bool,
    /// The number of requests in a bucket.
    pub bucket_size: u32,
    /// The time from a bucket's first request to its reset, in milliseconds.
    pub bucket_ms: u32,
    /// The time that a request and its answer together are on their way, in milliseconds.
    pub latency_ms: u32,
    /// The number of invalid answers in ten minutes at which an address is banned for an hour.
    pub ban_after: u32,
    /// Channels that answer 403.
    pub forbidden_channels: Vec<u64>,
    /// Whether all channels answer 403.
    pub is_all_forbidden: bool,
    /// Channels that answer 429 with the scope `shared`.
    pub busy_channels: Vec<u64>,
    /// Webhooks that answer "Unknown Webhook".
    pub deleted_webhooks: Vec<u64>,
    /// Whether connections stay open for more requests. They can't become WebSockets then, which some libraries try.
    pub keeps_alive: bool,
    /// Whether requests get 403 unless their `User-Agent` has the form that Discord asks for.
    pub needs_user_agent: bool,
    /// Whether buckets refill one by one within `bucket_ms`. Their reset is then the time at which they are full.
    pub is_refilling: bool,
    /// Whether URLs without a version name waits in seconds too, instead of milliseconds.
    pub is_always_in_seconds: bool,
    /// Further limits. The first one that fits a request applies.
    pub hidden: Vec<HiddenLimit>,
    /// How many follow-ups a channel takes in 2 s, and in a minute. More get a 429 with the scope `shared`.
    pub follow_ups: [u32; 2],
}

#[cfg(feature = "testing")]
impl RestLimits {
    /// Changes some of the limits. Other crates can't do that in a struct expression.
    #[doc(hidden)]
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }
}

impl Default for RestLimits {
    fn default() -> Self {
        Self {
            global: 50,
            is_sliding: false,
            bucket_size: 5,
            bucket_ms: 5_000,
            latency_ms: 0,
            ban_after: 10_000,
            forbidden_channels: Vec::new(),
            is_all_forbidden: false,
            busy_channels: Vec::new(),
            deleted_webhooks: Vec::new(),
            keeps_alive: false,
            needs_user_agent: false,
            is_refilling: false,
            is_always_in_seconds: false,
            hidden: Vec::new(),
            follow_ups: [5, 30],
        }
    }
}

/// What the limits look at in a request.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct RestAttempt<'a> {
    pub method: &'a str,
    /// Below `/api/v10`.
    pub path: &'a str,
    pub body: &'a [u8],
    /// Without a version in the URL, waits are named in milliseconds.
    pub is_unversioned: bool,
}

impl<'a> RestAttempt<'a> {
    pub const fn new(method: &'a str, path: &'a str) -> Self {
        Self { method, path, body: &[], is_unversioned: false }
    }
}

/// A bucket or a hidden limit, for one resource.
#[derive(Clone, Debug)]
struct Allowance {
    name: String,
    resource: String,
    size: u32,
    window_ms: u32,
}

/// What the limits say about a request.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Ruling {
    pub headers: HeaderMap,
    /// The status and the body, if the request is not carried out.
    pub refusal: Option<(StatusCode, String)>,
    is_unversioned: bool,
}

/// The limits, and how much of them is used.
#[derive(Debug)]
#[doc(hidden)]
pub struct RestRules {
    pub(super) limits: RestLimits,
    /// The accepted requests of the last second: the bot's, and those of each address without a token.
    globals: BTreeMap<Option<IpAddr>, VecDeque<Instant>>,
    /// The reset and the number of requests, by bucket and resource.
    buckets: BTreeMap<(String, String), (Instant, u32)>,
    buckets_max: usize,
    invalid: BTreeMap<IpAddr, VecDeque<Instant>>,
    bans: BTreeMap<IpAddr, Instant>,
}

impl RestRules {
    pub const fn new(limits: RestLimits) -> Self {
        Self {
            limits,
            globals: BTreeMap::new(),
            buckets: BTreeMap::new(),
            buckets_max: BUCKETS_KEPT,
            invalid: BTreeMap::new(),
            bans: BTreeMap::new(),
        }
    }

    /// Counts a request from an address, with or without a token.
    pub fn judge(
        &mut self,
        attempt: RestAttempt<'_>,
        (address, has_token): (IpAddr, bool),
        now: Instant,
    ) -> Ruling {
        if let Some(until) = self.bans.get(&address).filter(|until| **until > now) {
            return Ruling::cloudflare(*until - now);
        }
        let hidden = self.limits.hidden.iter().find_map(|limit| {
            let resource = limit.resource(attempt)?;
            let HiddenLimit { requests: name, size, window_ms, sign } = limit.clone();
            Some((sign, Allowance { name, resource, size, window_ms }))
        });
        let shown_as = |wanted| {
            hidden.clone().filter(|(sign, _)| *sign == wanted).map(|(_, allowance)| allowance)
        };
        if let Some(wait) = self.use_hidden(shown_as(LimitSign::Cloudflare), now) {
            self.count_invalid(address, now);
            return Ruling::cloudflare(wait);
        }
        let is_unversioned = attempt.is_unversioned && !self.limits.is_always_in_seconds;
        let mut ruling = Ruling { is_unversioned, ..Ruling::default() };
        ruling.set("via", "1.1 google");
        let segments: Vec<_> = attempt.path.trim_matches('/').split('/').collect();
        let bucket = shown_as(LimitSign::Bucket).or_else(|| self.bucket(attempt.method, &segments));
        let adds_reaction =
            bucket.clone().filter(|bucket| bucket.name == "reactions" && attempt.method == "PUT");
        let reactions = adds_reaction.map(|bucket| Allowance {
            name: "hidden".to_owned(),
            size: HIDDEN_LIMIT,
            ..bucket
        });
        if let Some(wait) = self.use_global((!has_token).then_some(address), now) {
            ruling.set("x-ratelimit-global", "true");
            ruling.limit("global", wait);
        } else if let Some(wait) = bucket
            .and_then(|bucket| self.use_bucket(bucket, &mut ruling, now))
            .or_else(|| self.use_hidden(shown_as(LimitSign::User).or(reactions), now))
        {
            ruling.limit("user", wait);
        } else if let Some(wait) = self.use_hidden(shown_as(LimitSign::Shared), now) {
            ruling.limit("shared", wait);
        } else {
            self.check_resource(&segments, &mut ruling);
        }
        if ruling.is_invalid() {
            self.count_invalid(address, now);
        }
        ruling
    }

    /// Counts a follow-up. Discord reportedly gives it the limits of its channel's webhooks, which no header announces.
    pub(super) fn judge_follow_up(&mut self, channel: u64, now: Instant) -> Ruling {
        let mut ruling = Ruling::default();
        for (size, window_ms) in self.limits.follow_ups.into_iter().zip(FOLLOW_UP_WINDOWS_MS) {
            let name = format!("follow-ups in {window_ms} ms");
            let resource = channel.to_string();
            let allowance = Allowance { name, resource, size, window_ms };
            if let Some(wait) = self.use_hidden(Some(allowance), now) {
                ruling.set("via", "1.1 google");
                ruling.limit("shared", wait);
                break;
            }
        }
        ruling
    }

    /// Whether an address is banned. The ban also covers interactions.
    pub(super) fn is_banned(&self, address: IpAddr, now: Instant) -> bool {
        self.bans.get(&address).is_some_and(|until| *until > now)
    }

    pub(super) fn count_invalid(&mut self, address: IpAddr, now: Instant) {
        let times = self.invalid.entry(address).or_default();
        times.drain(..times.partition_point(|at| *at + INVALID_COUNTED_FOR <= now));
        times.push_back(now);
        if times.len() >= self.limits.ban_after as usize {
            times.clear();
            self.bans.insert(address, now + BAN_LASTS);
        }
    }

    /// Returns the wait if the global limit is used up.
    fn use_global(&mut self, address: Option<IpAddr>, now: Instant) -> Option<Duration> {
        let limit = address.map_or(self.limits.global, |_| ANONYMOUS_LIMIT);
        let times = self.globals.entry(address).or_default();
        let old = times.partition_point(|at| *at + SECOND <= now);
        times.drain(..if old > 0 && !self.limits.is_sliding { times.len() } else { old });
        if times.len() >= limit as usize {
            return Some(times.front().map_or(SECOND, |first| *first + SECOND - now));
        }
        times.push_back(now);
        None
    }

    fn bucket(&self, method: &str, segments: &[&str]) -> Option<Allowance> {
        let (resource, words) = match segments {
            ["gateway", ..] | ["users", "@me"] => return None,
            ["webhooks", id, _, words @ ..]
            | ["channels" | "guilds", id, words @ ..]
            | ["applications", _, "guilds", id, words @ ..] => (*id, words),
            _ => ("", segments),
        };
        let is_reaction = words.contains(&"reactions");
        let words = words.iter().filter(|word| word.parse::<u64>().is_err()).copied();
        let route = [method, segments[0]].into_iter().chain(words).collect::<Vec<_>>().join("/");
        Some(Allowance {
            name: if is_reaction { "reactions".to_owned() } else { route },
            resource: resource.to_owned(),
            size: self.limits.bucket_size,
            window_ms: self.limits.bucket_ms,
        })
    }

    /// Sets the bucket's headers. Returns the wait if it is used up.
    fn use_bucket(
        &mut self,
        bucket: Allowance,
        ruling: &mut Ruling,
        now: Instant,
    ) -> Option<Duration> {
        ruling
            .set("x-ratelimit-bucket", format!("{:08x}", crc32fast::hash(bucket.name.as_bytes())));
        ruling.set("x-ratelimit-limit", bucket.size);
        let (left, reset) = self.take(bucket, self.limits.is_refilling, now);
        ruling.set("x-ratelimit-remaining", left.unwrap_or(0));
        ruling.set("x-ratelimit-reset-after", format!("{:.3}", seconds(reset)));
        left.err()
    }

    /// Returns the wait if there is a limit and it is used up.
    fn use_hidden(&mut self, limit: Option<Allowance>, now: Instant) -> Option<Duration> {
        self.take(limit?, false, now).0.err()
    }

    /// Returns how many requests are left after this one, or else its wait, and the time until the reset.
    fn take(
        &mut self,
        allowance: Allowance,
        is_refilling: bool,
        now: Instant,
    ) -> (Result<u32, Duration>, Duration) {
        let Allowance { name, resource, size, window_ms } = allowance;
        if self.buckets.len() >= self.buckets_max {
            self.buckets.retain(|_, (reset, _)| *reset > now);
            self.buckets_max = BUCKETS_KEPT.max(2 * self.buckets.len());
        }
        let window = Duration::from_millis(window_ms.into());
        let (reset, used) = self.buckets.entry((name, resource)).or_insert((now, 0));
        if let Some(step) = window.checked_div(size).filter(|step| is_refilling && !step.is_zero())
        {
            let until_full = *reset - now + step;
            let Some(spare) = window.checked_sub(until_full) else {
                return (Err(until_full - window), *reset - now);
            };
            *reset = now + until_full;
            return (Ok((spare.as_nanos() / step.as_nanos()) as u32), until_full);
        }
        if *reset <= now {
            *reset = now + window;
            *used = 0;
        }
        *used = used.saturating_add(1);
        let wait = *reset - now;
        (size.checked_sub(*used).ok_or(wait), wait)
    }

    fn check_resource(&self, segments: &[&str], ruling: &mut Ruling) {
        let is_in = |ids: &[u64], id: &str| id.parse().is_ok_and(|id| ids.contains(&id));
        let limits = &self.limits;
        match segments {
            ["channels", id, ..]
                if limits.is_all_forbidden || is_in(&limits.forbidden_channels, id) =>
            {
                ruling.fail(StatusCode::FORBIDDEN, 50_013, "Missing Permissions");
            }
            ["channels", id, ..] if is_in(&limits.busy_channels, id) => {
                ruling.limit("shared", SECOND)
            }
            ["webhooks", id, ..] if is_in(&limits.deleted_webhooks, id) => {
                ruling.fail(StatusCode::NOT_FOUND, 10_015, "Unknown Webhook");
            }
            _ => {}
        }
    }
}

impl Ruling {
    /// Adds `X-RateLimit-Reset`, for libraries that go by the wall clock.
    pub(super) fn add_reset_time(&mut self, now: UnixMillis) {
        let after = self.headers.get("x-ratelimit-reset-after");
        if let Some(after) = after.and_then(|after| after.to_str().ok()?.parse::<f64>().ok()) {
            self.set("x-ratelimit-reset", format!("{:.3}", now.0 as f64 / 1_000.0 + after));
        }
    }

    /// Cloudflare's answer to a client that it does not let through.
    pub(super) fn blocked() -> Self {
        let page = "<!DOCTYPE html><title>Access denied</title><h1>Error 1020</h1>".to_owned();
        let mut ruling = Self { refusal: Some((StatusCode::FORBIDDEN, page)), ..Self::default() };
        ruling.set("content-type", "text/html");
        ruling
    }

    fn cloudflare(wait: Duration) -> Self {
        let refusal = Some((StatusCode::TOO_MANY_REQUESTS, BAN_PAGE.to_owned()));
        let mut ruling = Self { refusal, ..Self::default() };
        ruling.set("content-type", "text/html");
        ruling.set("retry-after", seconds(wait).ceil());
        ruling
    }

    fn is_invalid(&self) -> bool {
        let is_shared =
            self.headers.get("x-ratelimit-scope").is_some_and(|scope| scope == "shared");
        !is_shared
            && self.refusal.as_ref().is_some_and(|(status, _)| *status != StatusCode::NOT_FOUND)
    }

    fn set(&mut self, name: &'static str, value: impl ToString) {
        self.headers.insert(name, HeaderValue::try_from(value.to_string()).expect("it is ASCII"));
    }

    fn limit(&mut self, scope: &str, wait: Duration) {
        self.set("content-type", "application/json");
        self.set("x-ratelimit-scope", scope);
        let ms = wait.as_nanos().div_ceil(1_000_000) as u64;
        let (header, retry_after) = if self.is_unversioned {
            (ms, json!(ms))
        } else {
            (ms.div_ceil(1_000), json!(seconds(wait)))
        };
        self.set("retry-after", header);
        let body = json!({
            "message": "You are being rate limited.",
            "retry_after": retry_after,
            "global": scope == "global",
        });
        self.refusal = Some((StatusCode::TOO_MANY_REQUESTS, body.to_string()));
    }

    fn fail(&mut self, status: StatusCode, code: u32, message: &str) {
        self.set("content-type", "application/json");
        self.refusal = Some((status, json!({ "message": message, "code": code }).to_string()));
    }
}

/// A span in seconds, rounded up to a millisecond.
fn seconds(span: Duration) -> f64 {
    span.as_nanos().div_ceil(1_000_000) as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const BOT: (IpAddr, bool) = (IpAddr::V4(Ipv4Addr::LOCALHOST), true);

    fn status(ruling: &Ruling) -> u16 {
        ruling.refusal.as_ref().map_or(200, |(status, _)| status.as_u16())
    }

    #[test]
    fn a_fixed_window_allows_a_burst_that_a_sliding_one_refuses() {
        let start = Instant::now();
        let statuses = |is_sliding| {
            let mut rules =
                RestRules::new(RestLimits { global: 2, is_sliding, ..RestLimits::default() });
            [0, 900, 950, 1_000, 1_001].map(|ms| {
                status(&rules.judge(
                    RestAttempt::new("GET", "/users/@me"),
                    BOT,
                    start + Duration::from_millis(ms),
                ))
            })
        };

        assert_eq!(statuses(false), [200, 200, 429, 200, 200]);
        assert_eq!(statuses(true), [200, 200, 429, 200, 429]);
    }

    #[test]
    fn reactions_share_a_bucket_and_have_a_hidden_limit() {
        let mut rules = RestRules::new(RestLimits::default());
        let now = Instant::now();

        let answers = ["PUT", "PUT", "PUT", "DELETE", "DELETE", "DELETE"].map(|method| {
            let ruling = rules.judge(
                RestAttempt::new(method, "/channels/1/messages/2/reactions/a/@me"),
                BOT,
                now,
            );
            format!("{} {:?}", status(&ruling), ruling.headers["x-ratelimit-remaining"])
        });

        assert_eq!(answers.join(",").replace('"', ""), "200 4,200 3,429 2,200 1,200 0,429 0");
    }

    #[test]
    fn a_channel_takes_five_follow_ups_in_two_seconds_and_thirty_in_a_minute() {
        let mut rules = RestRules::new(RestLimits::default());
        let start = Instant::now();
        let mut taken = |channel: u64, second: u32| {
            let rulings = [(); 8].map(|()| rules.judge_follow_up(channel, start + second * SECOND));
            assert_eq!(rulings[7].headers["x-ratelimit-scope"], "shared");
            rulings.iter().filter(|ruling| status(ruling) == 200).count()
        };

        let in_one = [0, 1, 2, 4, 6, 8, 10, 12, 58, 60].map(|second| taken(1, second));

        assert_eq!(in_one, [5, 0, 5, 5, 5, 5, 5, 0, 0, 5]);
        assert_eq!(taken(2, 60), 5);
    }

    #[test]
    fn invalid_answers_ban_their_address_with_a_page_without_via() {
        let limits = RestLimits { ban_after: 2, ..RestLimits::default() };
        let limits = RestLimits { forbidden_channels: vec![1], busy_channels: vec![2], ..limits };
        let mut rules = RestRules::new(limits);
        let now = Instant::now();
        let mut get = |id: u8, from| {
            rules.judge(RestAttempt::new("GET", &format!("/channels/{id}")), from, now)
        };

        assert_eq!([2, 1, 3, 1].map(|id| status(&get(id, BOT))), [429, 403, 200, 403]);

        let banned = get(3, BOT);
        assert_eq!((status(&banned), banned.headers.get("via")), (429, None));
        assert_eq!(status(&get(3, (Ipv4Addr::new(127, 0, 0, 2).into(), true))), 200);
    }
}
