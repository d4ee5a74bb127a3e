//! One request of the bot, from its arrival to its answer.

use std::{mem, time::Duration};

use http::{HeaderMap, StatusCode};
use tokio::time::{Instant, timeout_at};

use super::{
    RestLimiter,
    limiter::{Refusal, RefusalReason, WAIT_MAX},
    outcome::{Outcome, OutcomeKind, WaitUnit},
    route::{RequestKey, RestRoute},
};
use apolo_base::log::{error, info};
use apolo_base::model::Unpoisoned as _;

/// How long after its grant a permit may be used. The global limit leaves this much room.
const PERMIT_FRESH_FOR: Duration = Duration::from_millis(100);

/// How much longer than [`WAIT_MAX`] the node waits for the leader's verdict.
const VERDICT_LATE_MAX: Duration = Duration::from_secs(1);

/// A request of the bot. If it is dropped, the limiter is told that the client has gone.
#[derive(Debug)]
pub(crate) struct RestCall {
    limiter: RestLimiter,
    route: RestRoute,
    stage: CallStage,
    /// Whether it may only use what the bot leaves of the limits.
    pub(crate) is_spare: bool,
    /// The request was not sent before this time.
    sent: Instant,
}

#[derive(Clone, Copy, Debug)]
enum CallStage {
    /// The limiter does not know of the request, or no longer.
    Unknown,
    /// The request with this number waits.
    Asked(u64),
    /// It has a permit, and may have reached Discord.
    Sent(u64, RequestKey),
}

impl RestCall {
    pub(super) fn new(limiter: RestLimiter, route: RestRoute) -> Self {
        Self { limiter, route, stage: CallStage::Unknown, is_spare: false, sent: Instant::now() }
    }

    /// Waits until the request may be sent, which must then happen at once. Interactions don't wait.
    pub(crate) async fn wait_for_permit(&mut self) -> Result<(), Refusal> {
        if !self.route.needs_permit {
            return Ok(());
        }
        let key = self.route.key;
        let began = Instant::now();
        self.limiter
            .change(|permits, now| permits.ban.admit(key, permits.limiter.invalid.total(), now))
            .map_err(|wait| Refusal::new(RefusalReason::Banned, wait, key.detail.path.into()))?;
        let (mut number, granted) = self.ask(key, began + WAIT_MAX).await?;
        // The node has stalled. It asks again only once, so that a node that is always slow still sends requests.
        if granted.is_some_and(|at| at.elapsed() > PERMIT_FRESH_FOR) {
            self.withdraw();
            (number, _) = self.ask(key, began + WAIT_MAX).await?;
        }
        self.stage = CallStage::Sent(number, key);
        self.sent = Instant::now();
        self.limiter.stats().waited(&self.route.label, began.elapsed());
        Ok(())
    }

    async fn ask(
        &mut self,
        key: RequestKey,
        deadline: Instant,
    ) -> Result<(u64, Option<Instant>), Refusal> {
        let waits_until = (!self.is_spare).then_some(deadline);
        let (number, decision) =
            self.limiter.change(|permits, now| permits.ask(key, waits_until, now));
        self.stage = CallStage::Asked(number);
        match timeout_at(deadline + VERDICT_LATE_MAX, decision).await {
            Ok(Ok(decision)) => Ok((number, decision?)),
            _ => Err(Refusal::new(RefusalReason::NoVerdict, Duration::ZERO, number)),
        }
    }

    /// The refusal for a request that still waits when its node stops.
    pub(crate) fn interruption(&self) -> Refusal {
        let number = if let CallStage::Asked(number) = self.stage { number } else { 0 };
        Refusal::new(RefusalReason::Stopping, Duration::ZERO, number)
    }

    /// The node answers the request itself.
    pub(crate) fn refused(self, refusal: Refusal) {
        // A spare request asks many times, and its query is counted.
        if !self.is_spare {
            self.limiter.stats().refused(&self.route.label, refusal.reason, Instant::now());
        }
    }

    /// Discord has answered. `body` is the beginning of the body, if the status is 404 or 429. `unit` is that of the
    /// URL's version, if it has one.
    pub(crate) fn answered(
        mut self,
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
        unit: Option<WaitUnit>,
    ) {
        let unit = unit.or_else(|| self.learn_unit(status, headers, body));
        // If this is wrong, requests wait too briefly, and Discord says so again.
        let unit = unit.unwrap_or(WaitUnit::Milliseconds);
        let mut outcome = Outcome::of(status, headers, body, unit);
        let now = Instant::now();
        self.limiter.stats().answered(&self.route.label, status, outcome.is_invalid(), now);
        outcome.kind = self.learn_ban(outcome.kind);
        // This comes first, because the report may let the next request go.
        if outcome.is_invalid() {
            self.limiter.change(|permits, now| permits.count_invalid(now));
        }
        self.report(outcome);
    }

    /// Discord has not answered, and the node answers with `status`.
    pub(crate) fn failed(mut self, status: StatusCode, may_have_arrived: bool) {
        self.limiter.stats().answered(&self.route.label, status, false, Instant::now());
        if !may_have_arrived {
            self.withdraw();
        }
    }

    /// Returns the unit that the answer for a URL without a version shows, and keeps it for the node's own answers.
    fn learn_unit(&self, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<WaitUnit> {
        if status != StatusCode::TOO_MANY_REQUESTS {
            return None;
        }
        let unit = WaitUnit::shown_by(headers, body)?;
        *self.limiter.0.unversioned_unit.lock().unpoisoned() = unit;
        Some(unit)
    }

    /// Returns what the limiter is told of the answer.
    fn learn_ban(&self, kind: OutcomeKind) -> OutcomeKind {
        let (before, kind, after) = self.limiter.change(|permits, now| {
            let ban = &mut permits.ban;
            (ban.left(now), ban.learn(self.route.key, kind, self.sent, now), ban.left(now))
        });
        let route = self.route.label.as_str();
        match (before, after.map(|left| left.as_secs())) {
            (None, Some(seconds)) => error!(
                route,
                seconds,
                "Discord has banned this node's IP address from its REST API, or from this route"
            ),
            (Some(_), None) => {
                info!(route, "Discord accepts REST requests from this node's IP address")
            }
            _ => {}
        }
        kind
    }

    fn report(&mut self, outcome: Outcome) {
        if let CallStage::Sent(number, key) = mem::replace(&mut self.stage, CallStage::Unknown) {
            self.limiter.change(|permits, now| permits.report(number, key, outcome, now));
        }
    }

    fn withdraw(&mut self) {
        if let CallStage::Asked(number) | CallStage::Sent(number, _) =
            mem::replace(&mut self.stage, CallStage::Unknown)
        {
            self.limiter.change(|permits, now| permits.cancel(number, now));
        }
    }
}

impl Drop for RestCall {
    fn drop(&mut self) {
        match self.stage {
            CallStage::Sent(..) => self.report(Outcome::LOST),
            CallStage::Asked(_) | CallStage::Unknown => self.withdraw(),
        }
    }
}
