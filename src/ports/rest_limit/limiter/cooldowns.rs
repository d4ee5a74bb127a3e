//! The cooldowns: which requests wait after a 429, and for how long.
//!
//! Discord says how long the refused request must wait, but not which others. So only the same request waits for the
//! whole time. Each wider [`Reach`] is a guess, and the requests that it covers are sent as probes. A refused probe
//! strengthens the narrowest guess that covers it. An accepted one ends all that cover it.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::budget::{PROBE_GAP, ProbeBudget};
use crate::rest_limit::route::{Caller, RequestDetail, RequestKey};

/// After this many refusals in a row, a guess is believed, and gets one probe in each [`PROBE_GAP`]. It is more than the
/// five requests that most buckets let through at once.
pub(super) const REFUSALS_TO_CONFIRM: u8 = 8;

/// The most cooldowns, which take about 4 MB. Beyond that, those that would end first are forgotten.
const COOLDOWNS_MAX: usize = 1 << 14;

/// What a request has in common with a refused one. Each includes the ones below it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Reach {
    /// The body, and so everything.
    Same,
    /// The whole path.
    Path,
    /// The resource, and the names of the body's fields.
    Fields,
    Route,
    /// Only the sender's address.
    Address,
}

/// A reach, and a request without the parts that don't matter for it.
type CooldownKey = (Reach, RequestKey);

impl Reach {
    fn around(self, mut key: RequestKey) -> CooldownKey {
        let blank = RequestKey::blank(Caller::Bot);
        match self {
            Self::Same => {}
            Self::Path => key.detail.body = None,
            Self::Fields => {
                key.detail = RequestDetail { fields: key.detail.fields, ..blank.detail }
            }
            Self::Route => key = RequestKey { route: key.route, ..blank },
            Self::Address => key = blank,
        }
        (self, key)
    }
}

#[derive(Clone, Copy, Debug)]
struct Cooldown {
    since: Instant,
    until: Instant,
    probed: Instant,
    refusals: u8,
}

/// How long a request waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct CooldownTimes {
    /// When it may be sent, if no other probe comes first.
    pub(super) opens_at: Instant,
    /// The time that Discord has named.
    pub(super) until: Instant,
    pub(super) is_confirmed: bool,
}

#[derive(Debug)]
pub(super) struct Cooldowns {
    /// From narrow to wide.
    reaches: &'static [Reach],
    all: BTreeMap<CooldownKey, Cooldown>,
    ends: BTreeSet<(Instant, CooldownKey)>,
    pub(super) budget: ProbeBudget,
}

impl Cooldowns {
    pub(super) const fn new(reaches: &'static [Reach], budget: ProbeBudget) -> Self {
        Self { reaches, all: BTreeMap::new(), ends: BTreeSet::new(), budget }
    }

    pub(super) fn of(&self, key: RequestKey, now: Instant) -> Option<CooldownTimes> {
        let ((reach, _), Cooldown { until, probed, refusals, .. }) = self.narrowest(key, now)?;
        let is_confirmed = refusals >= REFUSALS_TO_CONFIRM;
        let opens_at = match reach {
            Reach::Same => until,
            // One refusal says nothing about other requests.
            _ if refusals == 1 => now,
            _ if is_confirmed => self.budget.spare_at(now).max(probed + PROBE_GAP),
            _ if until <= now + PROBE_GAP => self.budget.spare_at(now),
            _ => self.budget.opens_at(now),
        };
        Some(CooldownTimes { opens_at: opens_at.min(until), until, is_confirmed })
    }

    /// Notes that a request is sent, which may be a probe.
    pub(super) fn grant(&mut self, key: RequestKey, now: Instant) {
        if let Some((covered, cooldown)) =
            self.narrowest(key, now).filter(|(_, cooldown)| cooldown.refusals > 1)
        {
            self.all.insert(covered, Cooldown { probed: now, ..cooldown });
            self.budget.spend(now);
        }
    }

    /// Learns from a 429. If a cooldown explains it, the wider guesses gain nothing.
    pub(super) fn refused(&mut self, key: RequestKey, until: Instant, now: Instant) {
        let known = self.narrowest(key, now);
        let widest = known.map_or(Reach::Address, |((reach, _), _)| reach);
        let refusals = known.map_or(1, |(_, cooldown)| cooldown.refusals.saturating_add(1));
        for reach in self.reaches.iter().filter(|reach| **reach <= widest) {
            let covered = reach.around(key);
            let before = self.remove(covered).filter(|cooldown| cooldown.until > now);
            let cooldown = before.unwrap_or(Cooldown { since: now, until, probed: now, refusals });
            let until = until.max(cooldown.until);
            self.all.insert(covered, Cooldown { until, refusals, ..cooldown });
            self.ends.insert((until, covered));
        }
        self.forget_ended(now);
    }

    /// Learns from any other answer. A request that was `sent` before a cooldown began says nothing about it.
    pub(super) fn accepted(&mut self, key: RequestKey, sent: Instant) {
        for covered in self.reaches.iter().map(|reach| reach.around(key)) {
            if self.all.get(&covered).is_some_and(|cooldown| cooldown.since <= sent) {
                self.remove(covered);
            }
        }
    }

    /// The end of the guess that no request from this address is accepted.
    pub(super) fn address_cooldown_until(&self) -> Option<Instant> {
        self.all
            .get(&Reach::Address.around(RequestKey::blank(Caller::Bot)))
            .map(|cooldown| cooldown.until)
    }

    /// The refused requests that must still wait, and until when.
    pub(super) fn pauses(&self, now: Instant) -> impl Iterator<Item = (RequestKey, Instant)> {
        let refused = self.all.iter().take_while(|((reach, _), _)| *reach == Reach::Same);
        refused
            .map(|((_, key), cooldown)| (*key, cooldown.until))
            .filter(move |(_, until)| *until > now)
    }

    pub(super) fn forget_ended(&mut self, now: Instant) {
        while let Some(&(at, covered)) = self.ends.first()
            && (at <= now || self.ends.len() > COOLDOWNS_MAX)
        {
            self.remove(covered);
        }
    }

    fn narrowest(&self, key: RequestKey, now: Instant) -> Option<(CooldownKey, Cooldown)> {
        // Two bodies that were not read may differ.
        let known =
            self.reaches.iter().filter(|reach| **reach > Reach::Same || key.detail.body.is_some());
        let mut around = known.map(|reach| reach.around(key));
        around.find_map(|covered| {
            Some((covered, *self.all.get(&covered).filter(|cooldown| cooldown.until > now)?))
        })
    }

    fn remove(&mut self, covered: CooldownKey) -> Option<Cooldown> {
        let cooldown = self.all.remove(&covered)?;
        self.ends.remove(&(cooldown.until, covered));
        Some(cooldown)
    }

    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        self.all.len() + self.ends.len()
    }
}
