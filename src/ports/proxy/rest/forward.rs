//! Forwards a bot's requests to Discord, and the answers back to the bot.

use std::time::Duration;

use http::{HeaderMap, HeaderName, Request, Response, StatusCode, header};
use hyper::body::Body as HttpBody;
use reqwest::{Body, retry};
use thiserror::Error;
use tokio::{sync::oneshot, time::sleep};
use url::Url;

use super::body::{BodyError, ForwardedBody};
pub(super) use apolo_discord::gateway::dial::CONNECT_TIME_MAX;
use apolo_discord::gateway::{RefusedUrl, api_origin, dial};

/// The time limit between the last byte of a request and the beginning of its answer. Discord's proxy gives up after
/// 100 s with status 524, which is more useful for the bot than an error of the node.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(120);

/// Headers that only concern a single connection, and are not forwarded (RFC 9110, 7.6.1). `Connection` may name more.
const HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// The HTTP client for Discord's API. It connects only to this host.
#[derive(Debug)]
pub(super) struct Forward {
    client: reqwest::Client,
    origin: Url,
}

/// Why there is no answer from Discord. The messages don't contain the path, because it may contain a token.
#[derive(Debug, Error)]
pub(super) enum ForwardError {
    /// The path and query are no valid URL.
    #[error("the request's path can't be forwarded")]
    Path,
    /// No connection within [`CONNECT_TIME_MAX`].
    #[error("no connection to {0}: check the node's network and DISCORD_API")]
    Unreachable(String),
    /// No answer within [`ANSWER_TIME_MAX`].
    #[error("no answer from {0} in {time} s", time = ANSWER_TIME_MAX.as_secs())]
    Silent(String),
    /// The bot stopped in the middle of its request.
    #[error("the request's body did not arrive: {0}")]
    Body(String),
    /// The connection ended before the answer.
    #[error("the connection to {0} broke before the answer came")]
    Broken(String),
}

impl ForwardError {
    /// The status that the bot gets.
    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::Path => StatusCode::BAD_REQUEST,
            Self::Body(_) => StatusCode::REQUEST_TIMEOUT,
            _ => StatusCode::BAD_GATEWAY,
        }
    }
}

impl Forward {
    /// A client for the host of the API at `api`.
    ///
    /// # Errors
    ///
    /// If the token must not be sent to `api`.
    pub(super) fn new(api: &Url) -> Result<Self, RefusedUrl> {
        let origin = api_origin(api)?;
        let client = dial::client_for(&origin)
            // The bot's library handles redirects and errors itself.
            .retry(retry::never())
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .build()
            .expect("the roots were checked when they were read");
        Ok(Self { client, origin })
    }

    /// Returns Discord's answer unchanged, except for headers of the connection. Dropping the future cancels the
    /// request.
    pub(super) async fn send<B>(
        &self,
        request: Request<ForwardedBody<B>>,
    ) -> Result<Response<ForwardedBody<Body>>, ForwardError>
    where
        B: HttpBody<Data = bytes::Bytes> + Send + Sync + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (mut parts, body) = request.into_parts();
        drop_connection_headers(&mut parts.headers);
        // The client sets this header to Discord's host.
        parts.headers.remove(header::HOST);
        let mut request = reqwest::Request::new(parts.method, self.url(&parts.uri)?);
        *request.headers_mut() = parts.headers;
        let (taken, end) = oneshot::channel();
        if body.is_end_stream() {
            drop(taken);
        } else {
            *request.body_mut() = Some(Body::wrap(body.telling(taken)));
        }

        let too_late = async {
            // The channel also closes if the body has failed. In both cases, no more of the request follows.
            let _ = end.await;
            sleep(ANSWER_TIME_MAX).await;
        };
        let answer = tokio::select! {
            answer = self.client.execute(request) => answer.map_err(|error| self.failed(&error))?,
            () = too_late => return Err(ForwardError::Silent(self.host())),
        };
        let (mut parts, body) = Response::<Body>::from(answer).into_parts();
        drop_connection_headers(&mut parts.headers);
        Ok(Response::from_parts(parts, ForwardedBody::new(body)))
    }

    /// The URL with the same path and query at Discord's host. The path begins with a slash, so it can't change the
    /// host.
    fn url(&self, uri: &http::Uri) -> Result<Url, ForwardError> {
        let path = uri.path_and_query().ok_or(ForwardError::Path)?.as_str();
        let url = format!("{}{path}", self.origin.as_str().trim_end_matches('/'));
        Url::parse(&url).map_err(|_| ForwardError::Path)
    }

    pub(super) fn host(&self) -> String {
        self.origin.host_str().unwrap_or_default().to_owned()
    }

    fn failed(&self, error: &reqwest::Error) -> ForwardError {
        if error.is_connect() {
            let way = dial::way_to(&self.origin);
            let cause = dial::cause_of(error);
            return ForwardError::Unreachable(format!("{way} ({cause})"));
        }
        let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
        while let Some(found) = cause {
            if let Some(body) = found.downcast_ref::<BodyError>() {
                return ForwardError::Body(body.to_string());
            }
            cause = found.source();
        }
        ForwardError::Broken(self.host())
    }
}

fn drop_connection_headers(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in named.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_of_the_connection_stay_here() {
        let mut headers: HeaderMap = [
            ("connection", "keep-alive, X-Hop"),
            ("x-hop", "1"),
            ("transfer-encoding", "chunked"),
            ("x-audit-log-reason", "spam"),
            ("x-ratelimit-remaining", "4"),
        ]
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
        .into_iter()
        .collect();

        drop_connection_headers(&mut headers);

        let left: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        assert_eq!(left, ["x-audit-log-reason", "x-ratelimit-remaining"]);
    }

    #[test]
    fn path_and_query_stay_as_they_were() {
        let forward = Forward::new(&Url::parse("https://discord.com/api/v10").unwrap()).unwrap();
        let path = "/api/v9/channels/1/messages/2/reactions/a%3A5/@me?limit=5&after=%F0%9F";

        let url = forward.url(&path.parse().unwrap()).unwrap();

        assert_eq!(url.as_str(), format!("https://discord.com{path}"));
        let sly = forward.url(&"/api//evil.example/@evil.example".parse().unwrap()).unwrap();
        assert_eq!(sly.host_str(), Some("discord.com"));
    }
}
