//! Forwards a request within Discord's rate limits, or answers it as Discord would.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use reqwest::Body;
use serde_json::json;
use tokio::time::timeout;

use super::{
    Rest,
    body::{ForwardedBody, RequestBody},
    forward::ForwardError,
    is_oauth, reply,
    route::{segments, wait_unit},
};
use crate::paths::Paths;
use crate::proxy::SupervisedConnections;
use crate::rest_limit::{
    Caller, Refusal, RefusalReason, RestLimiter, RestRequest, UNKNOWN_WEBHOOK, WaitUnit,
};
use apolo_discord::gateway::Interactions;
use apolo_shards::held::HeldCommands;

/// How many bytes of a waiting request are read. Only after the end of a body is it noticed that the client has gone.
const READ_AHEAD_MAX: usize = 64 * 1024;

/// How long the node waits for a JSON body before it asks for a permit without knowing it.
const JSON_TIME_MAX: Duration = Duration::from_millis(250);

/// How long the body of a refused request is read and dropped. A client that is still sending would miss the answer.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(2);

/// How long libraries wait at most before they repeat a request after a server error.
const RETRIES_WITHIN: Duration = Duration::from_secs(10);

/// The header with the reason of the node's own refusal.
pub(super) const REFUSED: &str = "x-apolo-refused";

/// The kinds of ports that forward REST requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PortKind {
    /// The cluster's gateway.
    Gateway,
    /// The port of a bot in Rust, which has no gateway.
    RestOnly,
}

/// How a port forwards requests.
#[derive(Debug)]
pub struct RestPort {
    pub kind: PortKind,
    pub interactions: Interactions,
    pub counters: crate::proxy::BotShardCounters,
    pub supervised: SupervisedConnections,
    /// Set under `--hold-commands`.
    pub held: Option<HeldCommands>,
    pub limiter: RestLimiter,
    /// Without permits, requests are only counted.
    pub needs_permits: bool,
    /// Set once the node is a member of its cluster.
    pub paths: Arc<OnceLock<Paths>>,
}

impl Rest {
    /// Returns Discord's answer, or the node's own if the request gets no permit.
    pub(super) async fn send(
        &self,
        request: Request<RequestBody>,
    ) -> Result<Response<Body>, ForwardError> {
        let caller = match request.headers().get(header::AUTHORIZATION) {
            _ if !self.port.needs_permits => None,
            Some(value) if is_oauth(value) => None,
            Some(_) => Some(Caller::Bot),
            None => Some(Caller::Anonymous),
        };
        // 1. Read a small JSON body, because some limits apply only to certain fields.
        let unit = wait_unit(request.uri());
        let mut request = request.map(ForwardedBody::new);
        let kind = request.headers().get(header::CONTENT_TYPE);
        let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
        if is_json
            && caller.is_some()
            && let Ok(Err(error)) =
                timeout(JSON_TIME_MAX, request.body_mut().read_ahead(READ_AHEAD_MAX)).await
        {
            return Err(ForwardError::Body(error.to_string()));
        }
        let clock = self.port.interactions.clock();
        let mut call = self.port.limiter.call(
            clock.now(),
            RestRequest {
                method: request.method(),
                segments: &segments(request.uri()),
                query: request.uri().query().unwrap_or_default(),
                body: request.body().whole().as_deref(),
                caller,
            },
        );
        call.is_spare = self.is_spare;
        // 2. Wait for a permit.
        let waited = tokio::select! {
            biased;
            waited = call.wait_for_permit() => Some(waited),
            () = self.stop.cancelled() => None,
            Err(error) = request.body_mut().read_ahead(READ_AHEAD_MAX) => {
                return Err(ForwardError::Body(error.to_string()));
            }
        };
        if let Err(refusal) = waited.unwrap_or_else(|| Err(call.interruption())) {
            call.refused(refusal);
            let discard = async { while let Some(Ok(_)) = request.body_mut().frame().await {} };
            let _ = timeout(DISCARD_TIME_MAX, discard).await;
            let unit = unit.unwrap_or_else(|| self.port.limiter.unversioned_unit());
            return Ok(answer_to(refusal, unit));
        }
        // 3. Send the request, and report what Discord says about its limits.
        match self.deliver(request).await {
            Ok(answer) => {
                let (parts, mut body) = answer.into_parts();
                if parts.status.is_success() {
                    clock.observe_answer(&parts.headers, tokio::time::Instant::now());
                }
                if matches!(parts.status, StatusCode::NOT_FOUND | StatusCode::TOO_MANY_REQUESTS) {
                    body.peek().await;
                }
                call.answered(parts.status, &parts.headers, body.beginning(), unit);
                Ok(Response::from_parts(parts, Body::wrap(body)))
            }
            Err(error) => {
                let is_unsent = matches!(error, ForwardError::Path | ForwardError::Unreachable(_));
                call.failed(error.status(), !is_unsent);
                Err(error)
            }
        }
    }
}

/// How long a library waits after this answer.
pub(super) fn retry_after(answer: &Response<Body>) -> Option<Duration> {
    if answer.status() != StatusCode::TOO_MANY_REQUESTS {
        return answer.status().is_server_error().then_some(RETRIES_WITHIN);
    }
    let seconds = answer.headers().get(header::RETRY_AFTER)?.to_str().ok()?;
    Duration::try_from_secs_f64(seconds.parse().ok()?).ok()
}

fn answer_to(Refusal { reason, retry_ms }: Refusal, unit: WaitUnit) -> Response<Body> {
    // A deleted webhook does not come back. After a 429, the bot would only wait and try again.
    let mut response = if reason == RefusalReason::UnknownWebhook {
        reply(
            StatusCode::NOT_FOUND,
            &json!({ "message": "Unknown Webhook", "code": UNKNOWN_WEBHOOK }),
        )
    } else {
        let retry_after = match unit {
            WaitUnit::Seconds => json!(f64::from(retry_ms) / 1_000.0),
            WaitUnit::Milliseconds => json!(retry_ms),
        };
        let body = json!({
            "message": "You are being rate limited.",
            "retry_after": retry_after,
            "global": false,
        });
        let mut response = reply(StatusCode::TOO_MANY_REQUESTS, &body);
        // JDA reads only whole seconds.
        response.headers_mut().insert(header::RETRY_AFTER, retry_ms.div_ceil(1_000).into());
        response
    };
    let headers = response.headers_mut();
    // discord.py and JDA take a 429 without this header for a ban.
    headers.insert(header::VIA, HeaderValue::from_static("1.1 apolo"));
    headers.insert(REFUSED, HeaderValue::from_static(reason.as_str()));
    response
}
