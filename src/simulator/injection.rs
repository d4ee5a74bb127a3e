//! Limits a fault to certain shards and URLs, to a number of times, or to a time span.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;

use super::{
    fault::{Fault, Garbage, GatewayBot, Step, Url},
    world::EventKind,
};
use apolo_base::model::whole_millis;

/// A fault with its limits. Without limits, it affects all connections until it is cleared.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Injection {
    /// The fault.
    #[serde(flatten)]
    pub fault: Fault,
    /// Only these shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<BTreeSet<u32>>,
    /// Only connections that used this URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<Url>,
    /// At most this many times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub times: Option<u32>,
    /// Only for this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
}

impl From<Fault> for Injection {
    fn from(fault: Fault) -> Self {
        Self { fault, shards: None, url: None, times: None, for_ms: None }
    }
}

impl Injection {
    /// Reads JSON. Unknown keys are refused, because a misspelt limit would otherwise affect everything.
    ///
    /// # Errors
    ///
    /// [`InjectError::Unreadable`].
    pub fn from_json(json: Value) -> Result<Self, InjectError> {
        let unreadable = |error: String| InjectError::Unreadable(error);
        let injection: Self =
            serde_json::from_value(json.clone()).map_err(|error| unreadable(error.to_string()))?;
        let known =
            serde_json::to_value(&injection).map_err(|error| unreadable(error.to_string()))?;
        for (key, value) in json.as_object().into_iter().flatten() {
            if !value.is_null() && known.get(key).is_none() {
                let scopes = "expected what the fault needs, `shards`, `url`, `times` or `for_ms`";
                return Err(unreadable(format!("unknown field `{key}`, {scopes}")));
            }
        }
        Ok(injection)
    }

    /// Limits the fault to these shards.
    #[must_use]
    pub fn on(mut self, shards: impl IntoIterator<Item = u32>) -> Self {
        self.shards = Some(shards.into_iter().collect());
        self
    }

    /// Limits the fault to connections that used this URL.
    #[must_use]
    pub const fn by(mut self, url: Url) -> Self {
        self.url = Some(url);
        self
    }

    /// Limits how often the fault happens.
    #[must_use]
    pub const fn times(mut self, times: u32) -> Self {
        self.times = Some(times);
        self
    }

    /// Limits how long the fault lasts.
    #[must_use]
    pub fn lasting(mut self, span: Duration) -> Self {
        self.for_ms = Some(whole_millis(span));
        self
    }

    /// Whether the limits include a connection with this shard, if it is known, and this URL.
    pub(super) fn covers(&self, shard: Option<u32>, url: Option<Url>) -> bool {
        let shard_fits =
            self.shards.as_ref().is_none_or(|set| shard.is_some_and(|id| set.contains(&id)));
        let url_fits = self.url.is_none_or(|wanted| url == Some(wanted));
        shard_fits && url_fits
    }

    /// Refuses a fault that could never happen, or whose limits would have no effect.
    pub(super) fn check(&self) -> Result<(), InjectError> {
        let name = self.fault.name();
        let step = self.fault.step();
        if self.times == Some(0) || self.for_ms == Some(0) {
            return Err(InjectError::Never(name));
        }
        if self.shards.is_some() && step.is_some_and(Step::is_before_the_shard_is_known) {
            return Err(InjectError::ShardUnknown(name));
        }
        if self.times.is_some() && step.is_none_or(|step| step == Step::Generate) {
            return Err(InjectError::ActsOnce(name));
        }
        let lasts = step.is_some()
            || matches!(self.fault, Fault::Stall | Fault::Trickle { .. } | Fault::HalfOpen);
        if self.for_ms.is_some() && !lasts {
            return Err(InjectError::ActsOnce(name));
        }
        self.check_values()
    }

    fn check_values(&self) -> Result<(), InjectError> {
        let reserved = |code| !(1000..5000).contains(&code) || matches!(code, 1004..=1006 | 1015);
        if let Fault::Close { code: Some(code), .. } = self.fault
            && reserved(code)
        {
            return Err(InjectError::CloseCode(code));
        }
        if let Fault::Handshake { status }
        | Fault::GatewayBot { answer: GatewayBot::Status { status, .. } } = self.fault
            && !(200..600).contains(&status)
        {
            return Err(InjectError::Status(status));
        }
        if let Fault::Burst { events_per_second: rate } = self.fault
            && !(0.0..=BURST_MAX).contains(&rate)
        {
            return Err(InjectError::Rate(rate));
        }
        let never = matches!(
            self.fault,
            Fault::Trickle { bytes_per_second: 0 }
                | Fault::Fragment { bytes: 0 }
                | Fault::Garbage { what: Garbage::Split { messages: 0 | 1 } }
        );
        if never {
            return Err(InjectError::Never(self.fault.name()));
        }
        if let Fault::Withhold { events } = &self.fault {
            let happens = |name: &str| {
                EventKind::ALL.iter().any(|kind| kind.name() == name && kind.weight() > 0)
            };
            if let Some(event) = events.iter().find(|event| !happens(event)) {
                return Err(InjectError::Event(event.clone()));
            }
        }
        if let Fault::Garbage {
            what:
                Garbage::Large { bytes: size }
                | Garbage::Bomb { bytes: size }
                | Garbage::Deep { depth: size },
        } = self.fault
            && size > GARBAGE_MAX
        {
            return Err(InjectError::TooLarge(size));
        }
        Ok(())
    }
}

/// Why a fault is refused.
#[derive(Clone, Debug, Error, PartialEq)]
pub enum InjectError {
    /// The JSON can't be read.
    #[error("invalid fault: {0}")]
    Unreadable(String),
    /// It would have no effect.
    #[error(
        "{0} would have no effect: times, for_ms, rates and sizes must be above 0, and a split above 1"
    )]
    Never(&'static str),
    /// It happens before IDENTIFY or RESUME names a shard, so it can't be limited to shards.
    #[error("{0} happens before the shard is known: limit it by `url` instead of `shards`")]
    ShardUnknown(&'static str),
    /// It acts once, so it can't be limited in time or number.
    #[error("{0} acts once, on all open connections: leave out `times` and `for_ms`")]
    ActsOnce(&'static str),
    /// This close code can't be sent.
    #[error(
        "close code {0} can't be sent: use 1000 to 4999 except 1004 to 1006 and 1015, or the fault `reset`"
    )]
    CloseCode(u16),
    /// This is not an HTTP status.
    #[error("{0} is not an HTTP status from 200 to 599")]
    Status(u16),
    /// The rate is out of range.
    #[error("{0} events a second are out of range; 0 to {BURST_MAX} are allowed")]
    Rate(f64),
    /// The simulator does not send such events by itself.
    #[error(
        "{0:?} is not an event that the simulator sends by itself; use one of Discord's names, such as MESSAGE_CREATE"
    )]
    Event(String),
    /// The data would be too large.
    #[error("the size {0} is too large; the maximum is {GARBAGE_MAX}")]
    TooLarge(usize),
    /// Too many faults are armed.
    #[error("{0} faults are already active; clear some first")]
    TooMany(usize),
}

/// The largest garbage, in bytes or levels. It is built in memory.
pub(super) const GARBAGE_MAX: usize = 512 << 20;

/// The maximum rate of a burst for one shard, in events a second. One CPU core can't write that many.
pub(super) const BURST_MAX: f64 = 1_000_000.0;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_misspelt_key_is_refused() {
        let wrong = Injection::from_json(json!({ "kind": "no_ready", "shard": [1] }));
        let right = Injection::from_json(json!({ "kind": "no_ready", "shards": [1], "url": null }));

        let reason = wrong.unwrap_err().to_string();
        assert!(reason.contains("unknown field `shard`, expected"), "{reason}");
        assert_eq!(right, Ok(Fault::NoReady.on([1])));
    }

    #[test]
    fn every_kind_is_counted_by_the_name_that_json_calls_it() {
        let now = crate::When::Now;
        let faults = [
            Fault::Reconnect { when: now },
            Fault::InvalidSession { resumable: true, when: now },
            Fault::Close { code: None, when: now },
            Fault::NoHeartbeatAck,
            Fault::ReplayOutOfOrder,
            Fault::HalfOpen,
            Fault::Garbage { what: Garbage::Deep { depth: 3 } },
        ];

        for fault in faults {
            assert_eq!(serde_json::to_value(&fault).unwrap()["kind"], fault.name());
        }
    }
}
