//! What waits after a 429.
//!
//! Discord says how long the refused request must wait, but not which others. So only the same request is held for the
//! whole time. Each wider [`Reach`] is a guess, and the requests that it covers are sent as probes. A refused probe
//! strengthens the narrowest guess that covers it. An accepted one ends all that cover it.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::budget::{PROBE_GAP, ProbeBudget};
use crate::rest_limit::route::{Caller, RequestDetail, RequestKey};

/// After this many refusals in a row, a guess is believed, and gets one probe in each [`PROBE_GAP`]. It is more than the
/// five requests that most buckets let through at once.
pub(super) const REFUSALS_TO_CONFIRM: u8 = 8;

/// The most holds, which take about 4 MB. Beyond that, those that would end first are forgotten.
const HOLDS_MAX: usize = 1 << 14;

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
type HoldKey = (Reach, RequestKey);

impl Reach {
    fn around(self, mut key: RequestKey) -> HoldKey {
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
struct Hold {
    since: Instant,
    until: Instant,
    probed: Instant,
    refusals: u8,
}

/// How long a request is held.
#[derive(Clone, Copy, Debug)]
pub(super) struct HoldTimes {
    /// When it may be sent, if no other probe comes first.
    pub(super) opens_at: Instant,
    /// The time that Discord has named.
    pub(super) until: Instant,
    pub(super) is_confirmed: bool,
}

#[derive(Debug)]
pub(super) struct Holds {
    /// From narrow to wide.
    reaches: &'static [Reach],
    all: BTreeMap<HoldKey, Hold>,
    ends: BTreeSet<(Instant, HoldKey)>,
    pub(super) budget: ProbeBudget,
}

impl Holds {
    pub(super) const fn new(reaches: &'static [Reach], budget: ProbeBudget) -> Self {
        Self { reaches, all: BTreeMap::new(), ends: BTreeSet::new(), budget }
    }

    pub(super) fn of(&self, key: RequestKey, now: Instant) -> Option<HoldTimes> {
        let ((reach, _), Hold { until, probed, refusals, .. }) = self.narrowest(key, now)?;
        let is_confirmed = refusals >= REFUSALS_TO_CONFIRM;
        let opens_at = match reach {
            Reach::Same => until,
            // One refusal says nothing about other requests.
            _ if refusals == 1 => now,
            _ if is_confirmed => self.budget.spare_at(now).max(probed + PROBE_GAP),
            _ if until <= now + PROBE_GAP => self.budget.spare_at(now),
            _ => self.budget.opens_at(now),
        };
        Some(HoldTimes { opens_at: opens_at.min(until), until, is_confirmed })
    }

    /// Notes that a request is sent, which may be a probe.
    pub(super) fn grant(&mut self, key: RequestKey, now: Instant) {
        if let Some((held, hold)) = self.narrowest(key, now).filter(|(_, it)| it.refusals > 1) {
            self.all.insert(held, Hold { probed: now, ..hold });
            self.budget.spend(now);
        }
    }

    /// Learns from a 429. If a hold explains it, the wider guesses gain nothing.
    pub(super) fn refused(&mut self, key: RequestKey, until: Instant, now: Instant) {
        let known = self.narrowest(key, now);
        let widest = known.map_or(Reach::Address, |((reach, _), _)| reach);
        let refusals = known.map_or(1, |(_, hold)| hold.refusals.saturating_add(1));
        for reach in self.reaches.iter().filter(|reach| **reach <= widest) {
            let held = reach.around(key);
            let before = self.remove(held).filter(|hold| hold.until > now);
            let hold = before.unwrap_or(Hold { since: now, until, probed: now, refusals });
            let until = until.max(hold.until);
            self.all.insert(held, Hold { until, refusals, ..hold });
            self.ends.insert((until, held));
        }
        self.forget_ended(now);
    }

    /// Learns from any other answer. A request that was `sent` before a hold began says nothing about it.
    pub(super) fn accepted(&mut self, key: RequestKey, sent: Instant) {
        for held in self.reaches.iter().map(|reach| reach.around(key)) {
            if self.all.get(&held).is_some_and(|hold| hold.since <= sent) {
                self.remove(held);
            }
        }
    }

    /// The end of the guess that no request from this address is accepted.
    pub(super) fn address_held_until(&self) -> Option<Instant> {
        self.all.get(&Reach::Address.around(RequestKey::blank(Caller::Bot))).map(|it| it.until)
    }

    /// The refused requests that must still wait, and until when.
    pub(super) fn pauses(&self, now: Instant) -> impl Iterator<Item = (RequestKey, Instant)> {
        let refused = self.all.iter().take_while(|((reach, _), _)| *reach == Reach::Same);
        refused.map(|((_, key), hold)| (*key, hold.until)).filter(move |(_, until)| *until > now)
    }

    pub(super) fn forget_ended(&mut self, now: Instant) {
        while let Some(&(at, held)) = self.ends.first()
            && (at <= now || self.ends.len() > HOLDS_MAX)
        {
            self.remove(held);
        }
    }

    fn narrowest(&self, key: RequestKey, now: Instant) -> Option<(HoldKey, Hold)> {
        // Two bodies that were not read may differ.
        let known =
            self.reaches.iter().filter(|it| **it > Reach::Same || key.detail.body.is_some());
        let mut around = known.map(|reach| reach.around(key));
        around.find_map(|held| Some((held, *self.all.get(&held).filter(|it| it.until > now)?)))
    }

    fn remove(&mut self, held: HoldKey) -> Option<Hold> {
        let hold = self.all.remove(&held)?;
        self.ends.remove(&(hold.until, held));
        Some(hold)
    }

    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        self.all.len() + self.ends.len()
    }
}
