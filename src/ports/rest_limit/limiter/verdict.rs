//! The limiter's answers.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::rest_limit::outcome::in_millis;

/// The shortest time after which a refused request should come again, in milliseconds.
const RETRY_MS_MIN: u32 = 1_000;

/// Over how many milliseconds the retries are spread, so that they don't all come at once.
const RETRY_SPREAD_MS: u64 = 1_000;

/// Whether a request may be sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::rest_limit) enum Verdict {
    Granted { waited_ms: u32 },
    Refused(Refusal),
}

/// The node answers a request itself, and does not send it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    pub(crate) reason: RefusalReason,
    /// When the bot should try again.
    pub(crate) retry_ms: u32,
}

/// What a refused request would have had to wait for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(crate) enum RefusalReason {
    /// The global limit.
    Global,
    /// Its bucket, or a pause after a 429.
    Bucket,
    /// Fewer invalid answers.
    NearBan,
    /// Its webhook was deleted.
    UnknownWebhook,
    /// The end of the ban of this node's address.
    Banned,
    /// The node stops.
    Stopping,
    /// The leader has not decided in time.
    NoVerdict,
}

impl Refusal {
    /// A refusal with the time that the request would have to `wait`. If that is short, the true time is unknown,
    /// because other requests wait too. It is then chosen by the request's `number`.
    pub(in crate::rest_limit) fn new(reason: RefusalReason, wait: Duration, number: u64) -> Self {
        // The factor is near the golden ratio of the spread, which sets consecutive numbers far apart.
        let spread = (number % RETRY_SPREAD_MS * 619 % RETRY_SPREAD_MS) as u32;
        Self { reason, retry_ms: in_millis(wait).max(RETRY_MS_MIN + spread) }
    }
}

impl RefusalReason {
    pub(in crate::rest_limit) const ALL: [Self; 7] = [
        Self::Global,
        Self::Bucket,
        Self::NearBan,
        Self::UnknownWebhook,
        Self::Banned,
        Self::Stopping,
        Self::NoVerdict,
    ];

    /// The reason's label in metrics, log lines and the answer to the bot.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Global => "global",
            Self::Bucket => "bucket",
            Self::NearBan => "near_ban",
            Self::UnknownWebhook => "unknown_webhook",
            Self::Banned => "banned",
            Self::Stopping => "stopping",
            Self::NoVerdict => "no_verdict",
        }
    }
}
