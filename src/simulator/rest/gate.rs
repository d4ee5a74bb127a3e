//! Applies the rate limits to the REST API, and records every request. Both begin when limits are set.

use std::{collections::VecDeque, net::IpAddr, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    extract::{FromRequest as _, NestedPath, Request, State},
    http::{StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::limits::{RestAttempt, RestLimits, RestRules, Ruling};
use crate::{
    core::{SimulatorCore, lock},
    world::{bot_id, place_of_token},
};
use apolo_base::model::UnixMillis;

/// The most requests that are recorded, which take about 20 MB. Older ones are forgotten.
const RECORDS_MAX: usize = 100_000;

/// A request to the REST API.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct RestRecord {
    /// When it arrived, in milliseconds since the simulator's start.
    pub at_ms: u64,
    /// The address that it came from.
    pub address: IpAddr,
    /// Its method and its path below `/api/v10`, such as `GET /users/@me`.
    pub request: String,
    /// The status of the answer.
    pub status: u16,
    /// For a 429, the limit: `user`, `global` or `shared`. `None` for a ban.
    pub scope: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct RestGate {
    rules: Option<RestRules>,
    records: VecDeque<RestRecord>,
}

impl RestGate {
    /// Begins anew with these limits, or with none.
    pub(crate) fn set(&mut self, limits: Option<RestLimits>) {
        *self = Self { rules: limits.map(RestRules::new), records: VecDeque::new() };
    }

    pub(crate) fn limits(&self) -> Option<&RestLimits> {
        self.rules.as_ref().map(|rules| &rules.limits)
    }

    pub(crate) fn records(&self) -> Vec<RestRecord> {
        self.records.iter().cloned().collect()
    }

    fn record(&mut self, record: RestRecord) {
        if let Some(rules) = self.rules.as_mut()
            && record.status == 401
        {
            rules.count_invalid(record.address, Instant::now());
        }
        if self.records.len() >= RECORDS_MAX {
            self.records.pop_front();
        }
        self.records.push_back(record);
    }
}

/// Answers a request of the API within the limits. Its path has no `/api/v10`, and its extensions have its address.
pub(crate) async fn limit(
    State(core): State<Arc<SimulatorCore>>,
    request: Request,
    next: Next,
) -> Response {
    let latency_ms = lock(&core.rest.gate).limits().map(|limits| limits.latency_ms);
    let address = request.extensions().get::<IpAddr>().copied();
    let Some((latency_ms, address)) = latency_ms.zip(address) else {
        return next.run(request).await;
    };
    let travel = async || {
        if latency_ms > 0 {
            sleep(Duration::from_millis(latency_ms.into()) / 2).await;
        }
    };
    let (head, body) = request.into_parts();
    let body = match Bytes::from_request(Request::from_parts(head.clone(), body), &()).await {
        Ok(body) => body,
        Err(refused) => return refused.into_response(),
    };
    let request = Request::from_parts(head, body);
    travel().await;
    let at_ms = core.now_ms();
    let mut ruling = judge(&core, &request, address);
    ruling.add_reset_time(UnixMillis::now());
    let line = format!("{} {}", request.method(), request.uri().path());
    let mut response = match ruling.refusal {
        Some((status, body)) => refuse(status, body),
        None => next.run(request.map(Body::from)).await,
    };
    let scope = ruling.headers.get("x-ratelimit-scope");
    let scope = scope.and_then(|scope| scope.to_str().ok()).map(str::to_owned);
    let status = response.status().as_u16();
    lock(&core.rest.gate).record(RestRecord { at_ms, address, request: line, status, scope });
    response.headers_mut().extend(ruling.headers);
    travel().await;
    response
}

fn judge(core: &SimulatorCore, request: &Request<Bytes>, address: IpAddr) -> Ruling {
    let path = request.uri().path();
    let now = Instant::now();
    let below_webhook = path.strip_prefix(&format!("/webhooks/{}/", bot_id(core.options.seed)));
    let is_interaction = path.starts_with("/interactions/") || below_webhook.is_some();
    let has_token = request.headers().contains_key(header::AUTHORIZATION);
    let base = request.extensions().get::<NestedPath>();
    let attempt = RestAttempt {
        body: request.body(),
        is_unversioned: base.is_some_and(|base| base.as_str() == "/api"),
        ..RestAttempt::new(request.method().as_str(), path)
    };
    let mut gate = lock(&core.rest.gate);
    let agent = request.headers().get(header::USER_AGENT);
    let is_named = agent.is_some_and(|agent| agent.as_bytes().starts_with(b"DiscordBot ("));
    if !is_named && gate.limits().is_some_and(|limits| limits.needs_user_agent) {
        return Ruling::blocked();
    }
    let Some(rules) = gate.rules.as_mut() else { return Ruling::default() };
    if !is_interaction || rules.is_banned(address, now) {
        return rules.judge(attempt, (address, has_token), now);
    }
    match below_webhook.and_then(place_of_token) {
        Some((channel, _)) if attempt.method == "POST" => rules.judge_follow_up(channel, now),
        _ => Ruling::default(),
    }
}

fn refuse(status: StatusCode, body: String) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response
}
