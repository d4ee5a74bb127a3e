//! A global limit, which is either set or learned from Discord's refusals.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

/// The limit is kept within this span instead of a second, because some requests reach Discord sooner than others.
pub(super) const WINDOW: Duration = Duration::from_millis(1_100);

/// The limit that Discord gives to every bot.
const LEARNED_MIN: u32 = 50;

/// Spare requests may use one in this many permits.
const SPARE_ONE_IN: u32 = 5;

/// A learned limit grows after it has delayed requests within this time, and Discord has refused none.
const GROWS_EVERY: Duration = Duration::from_secs(60);

/// The same while the limit is below one that has worked before. Most overruns at such a limit come from requests that
/// were held up on their way, and then arrived together.
const REGAINS_EVERY: Duration = Duration::from_secs(1);

/// How long grants are remembered: for as long as a permit lasts, and for the second before it.
const GRANTS_KEPT_FOR: Duration = Duration::from_secs(7);

/// The most grants that are remembered. This is more than the highest limit that can be set.
const GRANTS_MAX: usize = 1 << 17;

/// The requests a second of one [`Caller`](crate::rest_limit::Caller).
#[derive(Debug)]
pub(super) struct GlobalLimit {
    fixed: Option<u32>,
    learned: Option<u32>,
    /// The limit to which it returns quickly. Each overrun lowers it by a twentieth, in case Discord has lowered its own.
    regained: u32,
    /// The times of recent grants, in order, without those that Discord has refused.
    grants: VecDeque<Instant>,
    /// The times of the spare requests' grants within [`WINDOW`].
    spare: VecDeque<Instant>,
    /// Spreads a high limit over the second. A burst would need as many new connections as it has requests.
    paced_until: Option<Instant>,
    paused_until: Instant,
    overrun: Option<Overrun>,
    /// Since when the limit has neither changed nor been exceeded.
    calm_since: Instant,
    has_delayed: bool,
}

/// The last time that the limit was exceeded. All requests that were on their way then belong to it.
#[derive(Clone, Copy, Debug)]
struct Overrun {
    /// When the first refused request was granted.
    first: Instant,
    /// When the last request before the pause was granted.
    last: Instant,
    /// The learned limit before.
    before: Option<u32>,
}

impl GlobalLimit {
    pub(super) const fn new(fixed: Option<u32>, now: Instant) -> Self {
        Self {
            fixed,
            learned: None,
            regained: 0,
            grants: VecDeque::new(),
            spare: VecDeque::new(),
            paced_until: None,
            paused_until: now,
            overrun: None,
            calm_since: now,
            has_delayed: false,
        }
    }

    pub(super) fn limit(&self) -> Option<u32> {
        self.fixed.or(self.learned)
    }

    /// Replaces the learned limit with one that another node knows.
    pub(super) fn adopt(&mut self, limit: Option<u32>) {
        self.learned = limit.map(|limit| limit.max(1));
    }

    pub(super) const fn paused_until(&self) -> Instant {
        self.paused_until
    }

    pub(super) fn pause(&mut self, until: Instant) {
        self.paused_until = self.paused_until.max(until);
    }

    /// The earliest time of the next grant.
    pub(super) fn opens_at(&self) -> Instant {
        let Some(limit) = self.limit() else { return self.paused_until };
        let oldest = self.grants.len().checked_sub(limit as usize);
        let free = oldest.map(|nth| self.grants[nth] + WINDOW);
        free.max(self.paced_until).map_or(self.paused_until, |at| at.max(self.paused_until))
    }

    pub(super) fn grant(&mut self, now: Instant) {
        while self.grants.front().is_some_and(|at| *at + GRANTS_KEPT_FOR < now)
            || self.grants.len() >= GRANTS_MAX
        {
            self.grants.pop_front();
        }
        self.grants.push_back(now);
        if let Some(limit) = self.limit() {
            let gap = SECOND / limit;
            let burst = LEARNED_MIN.max(limit / 10);
            let rested = now.checked_sub(gap * (burst - 1));
            self.paced_until = self.paced_until.max(rested).map(|at| at + gap);
        }
    }

    /// Whether a spare request may be granted. Such requests keep to their share, and leave as much free below the limit.
    /// Without a known limit, Discord's lowest is assumed, unless the bot exceeds it.
    pub(super) fn has_spare_room(&mut self, now: Instant) -> bool {
        let old = self.spare.partition_point(|at| *at + WINDOW <= now);
        self.spare.drain(..old);
        let limit = self.limit().unwrap_or(LEARNED_MIN);
        let share = limit.div_ceil(SPARE_ONE_IN);
        let is_nearly_full = ((limit - share).max(1)..=limit).contains(&self.second_before(now));
        self.spare.len() < share as usize && !is_nearly_full
    }

    /// Counts a grant as that of a spare request.
    pub(super) fn note_spare(&mut self, now: Instant) {
        self.spare.push_back(now);
    }

    /// Takes back a grant whose request Discord has not counted.
    pub(super) fn refund(&mut self, granted: Instant) {
        let after = self.grants.partition_point(|at| *at <= granted);
        if after > 0 && self.grants[after - 1] == granted {
            self.grants.remove(after - 1);
        }
    }

    /// Learns from a global 429 for the request that was granted at `granted`.
    pub(super) fn learn(&mut self, granted: Instant, now: Instant) {
        let last = self.grants.back().copied().unwrap_or(granted);
        let known = self.overrun.filter(|overrun| granted <= overrun.last);
        let overrun = known.unwrap_or(Overrun { first: granted, last, before: self.learned });
        if known.is_none() {
            let highest = self.regained.max(self.learned.unwrap_or_default());
            self.regained = highest - highest.div_ceil(20);
        }
        self.overrun = Some(overrun);
        self.refund(granted);
        // Requests overtake each other, so the second that Discord has counted ends somewhere between these two.
        let accepted = self.second_before(overrun.first).max(self.second_before(overrun.last));
        // A new leader has not seen all requests of the last second. So one overrun takes away a quarter at most.
        let limit =
            overrun.before.map_or(accepted, |before| accepted.clamp(before - before / 4, before));
        self.learned = Some(limit.max(LEARNED_MIN));
        self.calm_since = now;
        self.has_delayed = false;
    }

    fn second_before(&self, end: Instant) -> u32 {
        let from = self.grants.partition_point(|at| *at + SECOND <= end);
        let to = self.grants.partition_point(|at| *at <= end);
        u32::try_from(to - from).unwrap_or(u32::MAX)
    }

    /// Notes that a request waits only for this limit.
    pub(super) fn note_delay(&mut self, now: Instant) {
        self.has_delayed |= self.paused_until <= now;
    }

    /// Tries a higher limit from time to time, because Discord may have raised it.
    pub(super) fn grow(&mut self, now: Instant) {
        let is_regaining = self.learned.is_some_and(|limit| limit < self.regained);
        let due = if is_regaining {
            self.calm_since.max(self.paused_until) + REGAINS_EVERY
        } else {
            self.calm_since + GROWS_EVERY
        };
        if now < due {
            return;
        }
        if self.has_delayed {
            let most = if is_regaining { self.regained } else { u32::MAX };
            self.learned =
                self.learned.map(|limit| limit.saturating_add(limit.div_ceil(10)).min(most));
        }
        self.calm_since = now;
        self.has_delayed = false;
    }
}
