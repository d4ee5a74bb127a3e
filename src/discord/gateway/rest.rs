//! Discord's REST API, as far as the node needs it: where the gateway is, and what the token's application is.

use std::time::Duration;

use reqwest::header::AUTHORIZATION;
use serde::{Deserialize, de::DeserializeOwned};
use thiserror::Error;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};
use url::Url;

use super::{DiscordClock, dial, retry_after::retry_after};
use apolo_base::log::warn;
use apolo_base::model::{ApplicationId, Token, UnixMillis};

/// The answer to `GET /gateway/bot` (Gateway docs, "Get Gateway Bot"). Its values change, so it must not be cached for
/// long.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
pub struct GatewayInfo {
    /// Where to connect.
    pub url: String,
    /// How many shards Discord recommends.
    pub shards: u32,
    /// How many sessions may still be started.
    pub session_start_limit: SessionStartLimit,
}

/// Discord's limit on identifies.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
pub struct SessionStartLimit {
    /// Identifies allowed in a day.
    pub total: u32,
    /// How many of these are left.
    pub remaining: u32,
    /// Milliseconds until `remaining` is reset to `total`.
    pub reset_after: u64,
    /// Number of identify buckets. Each allows one identify every 5 s.
    pub max_concurrency: u32,
}

/// The answer to `GET /applications/@me`, without the fields that are not needed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
pub struct ApplicationInfo {
    /// The application's id.
    #[serde(deserialize_with = "snowflake")]
    pub id: ApplicationId,
    /// Its name.
    #[serde(default)]
    pub name: String,
    /// Approximate number of guilds that the bot is in. Absent for some applications.
    #[serde(default)]
    pub approximate_guild_count: Option<u64>,
    /// The application's flags, such as its privileged intents (Application docs, "Application Flags").
    #[serde(default)]
    pub flags: u64,
}

/// Why a request to Discord's API failed. None of these errors contains the token.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum RestError {
    /// 401.
    #[error("the token is wrong or was reset: put the bot's current token into DISCORD_TOKEN")]
    Unauthorized,
    /// Another refusal. With 403, Discord's edge blocks an IP address for about an hour. 404 means that the URL is
    /// wrong.
    #[error("{path} answered {status}: {}", refusal_advice(*status))]
    Refused {
        /// The requested path.
        path: &'static str,
        /// The HTTP status.
        status: u16,
    },
    /// Discord allows no request for this long.
    #[error("Discord's rate limit allows no request for another {} s{}", .0.as_secs(), limit_advice(*.0))]
    RateLimited(Duration),
    /// 5xx: a problem on Discord's side.
    #[error("{path} answered {status}: Discord has a problem; wait until it has passed")]
    Unavailable {
        /// The requested path.
        path: &'static str,
        /// The HTTP status.
        status: u16,
    },
    /// No connection, or no answer in time.
    #[error("{path} can't be reached ({reason}): check the network and DISCORD_API")]
    Unreachable {
        /// The requested path.
        path: &'static str,
        /// Why.
        reason: String,
    },
    /// The answer is not the expected JSON, for example an HTML page of a proxy or of Discord's edge.
    #[error("{path} sent an unreadable answer ({reason}): check DISCORD_API")]
    Malformed {
        /// The requested path.
        path: &'static str,
        /// Why.
        reason: &'static str,
    },
    /// `DISCORD_API` can't be used as a base URL.
    #[error("DISCORD_API must be an http:// or https:// URL without user information or query")]
    Base,
}

/// Discord's own limits of these routes end within seconds. A longer one is a ban of the address.
const BAN_FROM: Duration = Duration::from_mins(5);

const fn refusal_advice(status: u16) -> &'static str {
    match status {
        403 => {
            "Cloudflare, Discord's firewall, blocks this machine's IP address; if that lasts over an hour, ask your host for another address"
        }
        _ => "check DISCORD_API, or wait if it has worked before",
    }
}

fn limit_advice(wait: Duration) -> &'static str {
    if wait < BAN_FROM {
        return "";
    }
    ": Cloudflare, Discord's firewall, has probably banned this machine's IP address, which other bots may share"
}

impl RestError {
    /// Whether Discord's firewall refuses this machine's address.
    #[must_use]
    pub fn is_block(&self) -> bool {
        matches!(self, Self::Refused { status: 403, .. })
            || matches!(self, Self::RateLimited(wait) if *wait >= BAN_FROM)
    }

    /// Whether the request may succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Unauthorized | Self::Base | Self::Refused { status: 404, .. } => false,
            Self::RateLimited(_)
            | Self::Refused { .. }
            | Self::Unavailable { .. }
            | Self::Unreachable { .. }
            | Self::Malformed { .. } => true,
        }
    }
}

/// Deadlines and retries of REST requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RestLimits {
    /// Time limit for one request, from connecting to the last byte of the answer.
    pub deadline: Duration,
    /// Least time between a failed request and the next one. It doubles with each failure, up to `spacing_max`.
    pub spacing: Duration,
    /// Upper limit of the doubling. If a `Retry-After` is longer, the call fails at once, and no request is sent until
    /// that time is over.
    pub spacing_max: Duration,
    /// Attempts for each call.
    pub attempts: usize,
}

impl Default for RestLimits {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(10),
            spacing: Duration::from_secs(5),
            spacing_max: Duration::from_secs(60),
            attempts: 5,
        }
    }
}

/// The longest answer that is read, in bytes. Discord's answers are a few kilobytes long.
const BODY_MAX: usize = 1_024 * 1_024;

/// A client for Discord's REST API, with the bot's token.
///
/// It follows no redirects, so that the token reaches no other host. After a failure it waits at least
/// [`RestLimits::spacing`] before the next request.
#[derive(Debug)]
pub struct DiscordRest {
    client: reqwest::Client,
    base: Url,
    token: Token,
    limits: RestLimits,
    /// When the next request may be sent after a failure.
    free_at: Mutex<Option<Instant>>,
    clock: DiscordClock,
}

/// A failed attempt.
#[derive(Debug)]
struct RestRefusal {
    error: RestError,
    /// The answer's `Retry-After`, for any status.
    retry_after: Duration,
}

impl From<RestError> for RestRefusal {
    fn from(error: RestError) -> Self {
        Self { error, retry_after: Duration::ZERO }
    }
}

impl DiscordRest {
    /// A client for the API at `base`, such as `https://discord.com/api/v10`.
    ///
    /// # Errors
    ///
    /// If `base` can't be used as a base URL.
    pub fn new(base: &Url, token: Token, limits: RestLimits) -> Result<Self, RestError> {
        let plain = matches!(base.scheme(), "http" | "https")
            && base.username().is_empty()
            && base.password().is_none()
            && base.query().is_none()
            && base.host().is_some();
        if !plain {
            return Err(RestError::Base);
        }
        let client =
            dial::client_for(base).timeout(limits.deadline).build().map_err(|_| RestError::Base)?;
        let free_at = Mutex::new(None);
        let clock = DiscordClock::default();
        Ok(Self { client, base: base.clone(), token, limits, free_at, clock })
    }

    /// Whether its requests go through a proxy.
    #[must_use]
    pub fn has_proxy(&self) -> bool {
        dial::proxy_host(&self.base).is_some()
    }

    /// Lets the answers set this clock.
    pub fn setting(self, clock: DiscordClock) -> Self {
        Self { clock, ..self }
    }

    /// Asks for the gateway's URL, the recommended number of shards, and the limit on identifies.
    ///
    /// # Errors
    ///
    /// If Discord refuses, or none of [`RestLimits::attempts`] attempts succeeds.
    pub async fn gateway(&self) -> Result<GatewayInfo, RestError> {
        self.get("/gateway/bot").await
    }

    /// Asks which application the token belongs to, and how many guilds it is in.
    ///
    /// # Errors
    ///
    /// As [`DiscordRest::gateway`].
    pub async fn application(&self) -> Result<ApplicationInfo, RestError> {
        self.get("/applications/@me").await
    }

    async fn get<T: DeserializeOwned>(&self, path: &'static str) -> Result<T, RestError> {
        let mut spacing = self.limits.spacing;
        let mut attempt = 1;
        loop {
            self.turn().await?;
            let RestRefusal { error, retry_after } = match self.once(path).await {
                Ok(answer) => return Ok(answer),
                Err(refusal) => refusal,
            };
            let wait = retry_after.max(spacing);
            self.keep_quiet(wait).await;
            if !error.is_retryable()
                || attempt >= self.limits.attempts
                || wait > self.limits.spacing_max
            {
                return Err(error);
            }
            warn!(%error, attempt, "a request to Discord's API failed; trying again");
            attempt += 1;
            spacing = (spacing * 2).min(self.limits.spacing_max);
        }
    }

    /// Delays all further requests by `wait`, also those of other callers, because Discord limits the client as a
    /// whole.
    async fn keep_quiet(&self, wait: Duration) {
        let mut free_at = self.free_at.lock().await;
        *free_at = (*free_at).max(Some(Instant::now() + wait));
    }

    /// Waits until requests are allowed again after the last failure. Returns an error if that would take too long.
    async fn turn(&self) -> Result<(), RestError> {
        let free_at = *self.free_at.lock().await;
        let Some(at) = free_at else { return Ok(()) };
        let left = at.saturating_duration_since(Instant::now());
        if left > self.limits.spacing_max {
            return Err(RestError::RateLimited(left));
        }
        sleep_until(at).await;
        Ok(())
    }

    async fn once<T: DeserializeOwned>(&self, path: &'static str) -> Result<T, RestRefusal> {
        let malformed = RestError::Malformed { path, reason: "not the JSON that was expected" };
        #[cfg(feature = "simulation")]
        if let Some(simulation) = apolo_base::hooks::installed() {
            let body = simulation.discord_answer(path);
            return serde_json::from_str(&body).map_err(|_| malformed.into());
        }
        let url = format!("{}{path}", self.base.as_str().trim_end_matches('/'));
        let authorization = format!("Bot {}", self.token.expose());
        let answer =
            self.client.get(url).header(AUTHORIZATION, authorization).send().await.map_err(
                |error| RestError::Unreachable {
                    path,
                    reason: dial::cause_on_way_to(&self.base, &error),
                },
            )?;
        let status = answer.status().as_u16();
        if status != 200 {
            let retry_after = retry_after(answer.headers(), UnixMillis::now());
            let error = match status {
                401 => RestError::Unauthorized,
                429 => RestError::RateLimited(retry_after),
                500.. => RestError::Unavailable { path, status },
                _ => RestError::Refused { path, status },
            };
            return Err(RestRefusal { error, retry_after });
        }
        self.clock.observe_answer(answer.headers(), Instant::now());
        let body = read(path, answer).await?;
        serde_json::from_slice(&body).map_err(|_| malformed.into())
    }
}

async fn read(path: &'static str, mut answer: reqwest::Response) -> Result<Vec<u8>, RestError> {
    let mut body = Vec::new();
    let broken = |error| RestError::Unreachable { path, reason: dial::cause_of(&error) };
    while let Some(chunk) = answer.chunk().await.map_err(broken)? {
        if body.len() + chunk.len() > BODY_MAX {
            return Err(RestError::Malformed { path, reason: "longer than 1 MiB" });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Parses a snowflake. Discord sends them as strings, because not every language has 64-bit JSON numbers.
fn snowflake<'de, D: serde::Deserializer<'de>>(data: D) -> Result<ApplicationId, D::Error> {
    let text = String::deserialize(data)?;
    text.parse().map(ApplicationId).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    const INFO: &str = r#"{"url":"wss://gateway.discord.gg","shards":9,"session_start_limit":
        {"total":1000,"remaining":999,"reset_after":14400000,"max_concurrency":1}}"#;

    /// Serves these answers, one for each connection. The task returns the requests.
    async fn serve(answers: Vec<String>) -> (DiscordRest, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}/api/v10", listener.local_addr().unwrap());
        let asked = tokio::spawn(async move {
            let mut asked = Vec::new();
            for answer in answers {
                let mut socket = listener.accept().await.unwrap().0;
                let mut request = vec![0; 4_096];
                let count = socket.read(&mut request).await.unwrap();
                asked.push(String::from_utf8_lossy(&request[..count]).into_owned());
                socket.write_all(answer.as_bytes()).await.unwrap();
            }
            asked
        });
        let limits =
            RestLimits { spacing: Duration::from_millis(10), attempts: 3, ..RestLimits::default() };
        let token = Token::parse("secret").unwrap();
        apolo_base::crypto::install_provider();
        (DiscordRest::new(&Url::parse(&base).unwrap(), token, limits).unwrap(), asked)
    }

    fn answer(status: &str, headers: &str, body: &str) -> String {
        let length = body.len();
        format!(
            "HTTP/1.1 {status}\r\n{headers}content-length: {length}\r\nconnection: close\r\n\r\n{body}"
        )
    }

    #[tokio::test]
    async fn the_gateway_is_asked_with_the_token_and_read() {
        let (rest, asked) = serve(vec![answer("200 OK", "", INFO)]).await;

        let info = rest.gateway().await.unwrap();

        assert_eq!((info.shards, info.session_start_limit.max_concurrency), (9, 1));
        let asked = asked.await.unwrap().concat();
        assert!(asked.starts_with("GET /api/v10/gateway/bot "), "{asked}");
        assert!(asked.contains("authorization: Bot secret"), "{asked}");
    }

    #[tokio::test]
    async fn an_application_is_read() {
        let body = r#"{"id":"123456789012345678","name":"bot","approximate_guild_count":70000}"#;
        let (rest, _asked) = serve(vec![answer("200 OK", "", body)]).await;

        let info = rest.application().await.unwrap();

        assert_eq!(info.id, ApplicationId(123_456_789_012_345_678));
        assert_eq!(info.approximate_guild_count, Some(70_000));
    }

    #[tokio::test]
    async fn failures_that_pass_are_tried_again() {
        let answers = vec![
            answer("503 Service Unavailable", "", ""),
            answer("429 Too Many Requests", "retry-after: 0.05\r\n", "{}"),
            answer("200 OK", "", INFO),
        ];
        let (rest, _asked) = serve(answers).await;
        let start = Instant::now();

        assert_eq!(rest.gateway().await.map(|info| info.shards), Ok(9));
        assert!(start.elapsed() >= Duration::from_millis(60), "{:?}", start.elapsed());
    }

    #[tokio::test]
    async fn a_permanent_error_is_returned_without_a_retry_and_without_the_token() {
        let cases = [
            (answer("401 Unauthorized", "", ""), "DISCORD_TOKEN"),
            (answer("404 Not Found", "", ""), "404"),
            (answer("429 Too Many Requests", "retry-after: 900\r\n", ""), "900 s"),
        ];
        for (answer, word) in cases {
            let (rest, _asked) = serve(vec![answer]).await;

            let error = rest.gateway().await.unwrap_err();

            assert!(error.to_string().contains(word), "{error}");
            assert!(!format!("{error:?} {error} {rest:?}").contains("secret"));
        }
    }

    #[tokio::test]
    async fn cloudflares_block_is_named_and_no_setting_is_blamed() {
        for status in ["403 Forbidden", "429 Too Many Requests"] {
            let (rest, _asked) =
                serve(vec![answer(status, "retry-after: 3600\r\n", "<html>")]).await;

            let error = rest.gateway().await.unwrap_err();

            let text = error.to_string();
            assert!(error.is_block() && text.contains("Cloudflare"), "{text}");
            assert!(!text.contains("DISCORD_API"), "{text}");
        }
    }

    #[tokio::test]
    async fn pages_of_a_proxy_or_of_discords_edge_are_asked_past() {
        let odd = [
            answer("403 Forbidden", "", "<html>"),
            answer("302 Found", "location: http://127.0.0.1:1/\r\n", ""),
            answer("200 OK", "", "<html>"),
            answer("200 OK", "", &INFO[..40]),
            answer("200 OK", "", &" ".repeat(BODY_MAX + 1)),
        ];
        for odd in odd {
            let (rest, _asked) = serve(vec![odd, answer("200 OK", "", INFO)]).await;

            assert_eq!(rest.gateway().await.map(|info| info.shards), Ok(9));
        }
    }

    #[tokio::test]
    async fn nothing_is_asked_until_a_long_retry_after_is_over() {
        // The server accepts only one connection, so a second request would fail.
        let banned = answer("403 Forbidden", "retry-after: 7200\r\n", "");
        let (rest, asked) = serve(vec![banned]).await;

        let first = rest.gateway().await.unwrap_err();
        let second = rest.application().await.unwrap_err();

        assert_eq!(first, RestError::Refused { path: "/gateway/bot", status: 403 });
        let RestError::RateLimited(left) = second else { panic!("{second}") };
        assert!(left > Duration::from_secs(7_100), "{left:?}");
        assert_eq!(asked.await.unwrap().len(), 1);
    }

    #[test]
    fn a_base_that_would_carry_secrets_or_is_no_http_is_refused() {
        let token = Token::parse("secret").unwrap();
        for base in ["ws://discord.com", "https://a:b@discord.com", "https://discord.com/?x=1"] {
            let base = Url::parse(base).unwrap();
            let rest = DiscordRest::new(&base, token.clone(), RestLimits::default());
            assert_eq!(rest.err(), Some(RestError::Base), "{base}");
        }
    }
}
