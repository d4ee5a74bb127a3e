//! Finds out whether a node's address is banned. Cloudflare refuses single routes with the same page as a banned address.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    GLOBAL_PAUSE_MAX,
    budget::ProbeBudget,
    cooldowns::{Cooldowns, Reach},
};
use crate::rest_limit::{
    outcome::{LimitScope, OutcomeKind, millis},
    route::RequestKey,
};

/// From this many invalid answers on, a confirmed ban is not probed. Many nodes may share the address.
const INVALID_UNPROBED: u64 = 2_000;

/// Global 429s that last for this long are reported as a ban. Shorter ones pass before an operator could act.
const GLOBAL_IS_BAN_AFTER: Duration = Duration::from_mins(5);

/// A refusal continues a series if it comes within this time after the last wait.
const SERIES_GAP_MAX: Duration = Duration::from_mins(1);

/// The requests that one node delays before it asks for a permit.
#[derive(Debug)]
pub(in crate::rest_limit) struct AddressBan {
    cooldowns: Cooldowns,
    series: Option<RefusalSeries>,
}

/// Refusals without an accepted request between them.
#[derive(Clone, Copy, Debug)]
struct RefusalSeries {
    since: Instant,
    until: Instant,
    /// Whether one of them was Cloudflare's page.
    has_page: bool,
}

impl AddressBan {
    pub(in crate::rest_limit) const fn new() -> Self {
        let reaches = &[Reach::Same, Reach::Path, Reach::Fields, Reach::Route, Reach::Address];
        Self { cooldowns: Cooldowns::new(reaches, ProbeBudget::BAN), series: None }
    }

    /// Lets a request go, or returns how long it must wait. `invalid` is the cluster's count.
    pub(in crate::rest_limit) fn admit(
        &mut self,
        key: RequestKey,
        invalid: u64,
        now: Instant,
    ) -> Result<(), Duration> {
        self.cooldowns.forget_ended(now);
        let Some(cooldown) = self.cooldowns.of(key, now) else { return Ok(()) };
        if cooldown.opens_at > now || (cooldown.is_confirmed && invalid >= INVALID_UNPROBED) {
            return Err(cooldown.opens_at - now);
        }
        self.cooldowns.grant(key, now);
        Ok(())
    }

    /// Learns from an answer. Returns what the limiter is told of it.
    pub(in crate::rest_limit) fn learn(
        &mut self,
        key: RequestKey,
        kind: OutcomeKind,
        sent: Instant,
        now: Instant,
    ) -> OutcomeKind {
        let retry_ms = match kind {
            OutcomeKind::Limited { scope: LimitScope::Address, retry_ms } => retry_ms,
            OutcomeKind::Limited { scope: LimitScope::Global, retry_ms }
                if millis(retry_ms) > GLOBAL_PAUSE_MAX =>
            {
                retry_ms
            }
            _ => {
                self.cooldowns.accepted(key, sent);
                self.series.take_if(|series| series.since <= sent);
                return kind;
            }
        };
        let was_probe = self.cooldowns.of(key, now).is_some();
        let until = now + millis(retry_ms);
        self.cooldowns.refused(key, until, now);
        self.series.take_if(|series| now > series.until + SERIES_GAP_MAX);
        let series =
            self.series.get_or_insert(RefusalSeries { since: now, until, has_page: false });
        series.until = series.until.max(until);
        series.has_page |= matches!(kind, OutcomeKind::Limited { scope: LimitScope::Address, .. });
        // A refused probe must neither pause the cluster again nor lower its global limit.
        if was_probe { OutcomeKind::Limited { scope: LimitScope::Address, retry_ms } } else { kind }
    }

    /// How long the ban lasts, unless a request was accepted since it began. Brief global 429s are no ban.
    pub(in crate::rest_limit) fn left(&self, now: Instant) -> Option<Duration> {
        self.series.filter(|series| {
            series.has_page || series.until - series.since >= GLOBAL_IS_BAN_AFTER
        })?;
        self.cooldowns
            .address_cooldown_until()
            .filter(|until| *until > now)
            .map(|until| until - now)
    }
}
