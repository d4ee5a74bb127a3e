//! Routes and resources that must wait although their bucket has room.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::RefusalReason;
use crate::rest_limit::route::RequestKey;

/// How often a request is let through that will probably fail again.
const PROBE_EVERY: Duration = Duration::from_secs(60);

/// How long a failure is remembered. This is as long as Discord counts it.
const FAILURE_KEPT_FOR: Duration = Duration::from_secs(600);

/// The most holds, which take about 4 MB. Beyond that, those that would end first are forgotten.
const HOLDS_MAX: usize = 1 << 14;

/// Why the next request will probably fail too.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LastFailure {
    Forbidden,
    UnknownWebhook,
}

#[derive(Clone, Copy, Debug)]
struct Hold {
    paused_until: Instant,
    /// With the time of the last attempt.
    failure: Option<(LastFailure, Instant)>,
}

impl Hold {
    fn ends_at(self) -> Instant {
        let forgotten = self.failure.map(|(_, at)| at + FAILURE_KEPT_FOR);
        forgotten.map_or(self.paused_until, |at| at.max(self.paused_until))
    }
}

#[derive(Debug, Default)]
pub(super) struct Holds {
    all: BTreeMap<RequestKey, Hold>,
    ends: BTreeSet<(Instant, RequestKey)>,
}

impl Holds {
    /// Until when a request must wait, and why. Forbidden requests wait only if the ban is near.
    pub(super) fn of(&self, key: RequestKey, is_near: bool) -> Option<(Instant, RefusalReason)> {
        let hold = self.all.get(&key)?;
        let probe = match hold.failure {
            Some((LastFailure::UnknownWebhook, at)) => Some((at, RefusalReason::UnknownWebhook)),
            Some((LastFailure::Forbidden, at)) if is_near => Some((at, RefusalReason::NearBan)),
            _ => None,
        };
        let probe = probe.map(|(at, reason)| (at + PROBE_EVERY, reason));
        probe.max(Some((hold.paused_until, RefusalReason::Bucket)))
    }

    pub(super) fn pause(&mut self, key: RequestKey, until: Instant, now: Instant) {
        self.change(key, now, |hold| hold.paused_until = hold.paused_until.max(until));
    }

    /// Notes how the last request has ended.
    pub(super) fn note(&mut self, key: RequestKey, failure: Option<LastFailure>, now: Instant) {
        if failure.is_some() || self.all.contains_key(&key) {
            self.change(key, now, |hold| hold.failure = failure.map(|failure| (failure, now)));
        }
    }

    /// Notes a grant. If it is a probe, the next one has to wait again.
    pub(super) fn grant(&mut self, key: RequestKey, now: Instant) {
        if let Some((failure, _)) = self.all.get(&key).and_then(|hold| hold.failure) {
            self.note(key, Some(failure), now);
        }
    }

    /// The pauses that have not ended, with their ends.
    pub(super) fn pauses(&self, now: Instant) -> impl Iterator<Item = (RequestKey, Instant)> {
        let all = self.all.iter().map(|(key, hold)| (*key, hold.paused_until));
        all.filter(move |(_, until)| *until > now)
    }

    pub(super) fn forget_ended(&mut self, now: Instant) {
        while let Some(&(at, key)) = self.ends.first()
            && (at <= now || self.ends.len() > HOLDS_MAX)
        {
            self.ends.pop_first();
            self.all.remove(&key);
        }
    }

    fn change(&mut self, key: RequestKey, now: Instant, change: impl FnOnce(&mut Hold)) {
        let hold = self.all.entry(key).or_insert(Hold { paused_until: now, failure: None });
        self.ends.remove(&(hold.ends_at(), key));
        change(hold);
        self.ends.insert((hold.ends_at(), key));
    }

    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        self.all.len() + self.ends.len()
    }
}
