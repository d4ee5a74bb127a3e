//! Finds out whether a node's address is banned. Cloudflare refuses single routes with the same page as a banned address.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    GLOBAL_PAUSE_MAX,
    budget::ProbeBudget,
    holds::{Holds, Reach},
};
use crate::ports::rest_limit::{
    outcome::{LimitScope, OutcomeKind, millis},
    route::RequestKey,
};

/// From this many invalid answers on, a confirmed ban is not probed. Many nodes may share the address.
const INVALID_UNPROBED: u64 = 2_000;

/// What one node holds back before it asks for a permit.
#[derive(Debug)]
pub(in crate::ports::rest_limit) struct AddressBan(Holds);

impl AddressBan {
    pub(in crate::ports::rest_limit) const fn new() -> Self {
        let reaches = &[Reach::Same, Reach::Path, Reach::Fields, Reach::Route, Reach::Address];
        Self(Holds::new(reaches, ProbeBudget::BAN))
    }

    /// Lets a request go, or returns how long it must wait. `invalid` is the cluster's count.
    pub(in crate::ports::rest_limit) fn admit(
        &mut self,
        key: RequestKey,
        invalid: u64,
        now: Instant,
    ) -> Result<(), Duration> {
        self.0.forget_ended(now);
        let Some(hold) = self.0.of(key, now) else { return Ok(()) };
        if hold.opens_at > now || (hold.is_confirmed && invalid >= INVALID_UNPROBED) {
            return Err(hold.opens_at - now);
        }
        self.0.grant(key, now);
        Ok(())
    }

    /// Learns from an answer. Returns what the limiter is told of it.
    pub(in crate::ports::rest_limit) fn learn(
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
                self.0.accepted(key, sent);
                return kind;
            }
        };
        let was_probe = self.0.of(key, now).is_some();
        self.0.refused(key, now + millis(retry_ms), now);
        // A refused probe must neither pause the cluster again nor lower its global limit.
        if was_probe { OutcomeKind::Limited { scope: LimitScope::Address, retry_ms } } else { kind }
    }

    /// How long the ban lasts, unless a request was accepted since it began.
    pub(in crate::ports::rest_limit) fn left(&self, now: Instant) -> Option<Duration> {
        self.0.address_held_until().filter(|until| *until > now).map(|until| until - now)
    }
}
