//! What Discord's headers say about one bucket.
//!
//! Some buckets are reset at once. Others refill one by one, and their reset is the time at which they are full again.
//! No header tells them apart, but only the second kind moves its reset with each request.

use std::time::Duration;

use tokio::time::Instant;

use crate::rest_limit::{
    outcome::{BucketHeaders, millis},
    route::RequestKey,
};

/// How far two answers about the same window may disagree on its end, beyond their time on the network.
const RESET_ERROR: Duration = Duration::from_millis(50);

/// An answer with headers about a bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct BucketAnswer {
    pub(super) key: RequestKey,
    pub(super) headers: BucketHeaders,
    /// The wait, if it is a 429.
    pub(super) retry_ms: Option<u32>,
    /// Discord has seen the request between these two times.
    pub(super) sent: Instant,
    pub(super) received: Instant,
}

impl BucketAnswer {
    /// Whether the bucket has counted this request and no other.
    pub(super) const fn is_first(&self) -> bool {
        self.used() == 1 && self.retry_ms.is_none()
    }

    /// Whether the request was refused at an empty bucket.
    pub(super) const fn is_overrun(&self) -> bool {
        self.headers.remaining == 0 && self.retry_ms.is_some()
    }

    /// Whether one bucket can't have given both answers.
    pub(super) fn contradicts(&self, earlier: &Self) -> bool {
        let is_in_time = |answer: &Self| self.received + RESET_ERROR < answer.earliest_reset();
        let has_missed_it = if self.sent >= earlier.received {
            self.is_first() || self.latest_reset() + RESET_ERROR < earlier.earliest_reset()
        } else {
            self.is_first() && earlier.is_first() && is_in_time(self)
        };
        self.headers.name != earlier.headers.name || (has_missed_it && is_in_time(earlier))
    }

    const fn used(&self) -> u32 {
        self.headers.limit.saturating_sub(self.headers.remaining)
    }

    fn earliest_reset(&self) -> Instant {
        self.sent + millis(self.headers.reset_ms)
    }

    fn latest_reset(&self) -> Instant {
        self.received + millis(self.headers.reset_ms)
    }
}

/// When a bucket has room for another request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Room {
    At(Instant),
    /// An answer will tell. If there is a time, the bucket has room then in any case.
    AfterAnswer(Option<Instant>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) last: BucketAnswer,
    remaining: u32,
    /// Never earlier than Discord's own time.
    pub(super) reset_at: Instant,
    /// If the bucket refills, each request takes at least this long to come back.
    step_ms: u32,
    is_step_exact: bool,
    is_refilling: bool,
}

impl Window {
    pub(super) fn new(answer: BucketAnswer) -> Self {
        let mut window = Self {
            last: answer,
            remaining: answer.headers.remaining,
            reset_at: answer.latest_reset(),
            step_ms: 0,
            is_step_exact: false,
            is_refilling: false,
        };
        window.learn_refill(&answer);
        window
    }

    /// Takes in another answer. Answers may come in any order.
    pub(super) fn update(&mut self, answer: BucketAnswer) {
        self.learn_refill(&answer);
        let mut remaining = answer.headers.remaining;
        let mut reset_at = answer.latest_reset();
        let may_be_same = answer.received < self.reset_at
            && answer.earliest_reset() <= self.reset_at + RESET_ERROR;
        // A request that was sent after the last answer has the newer word.
        if may_be_same && answer.sent <= self.last.received {
            remaining = remaining.min(self.remaining);
            reset_at = reset_at.max(self.reset_at);
        }
        self.last = answer;
        self.remaining = remaining;
        self.reset_at = reset_at;
    }

    /// The room after `used` requests that no answer has shown yet. `is_busy` if one of them is still in flight.
    pub(super) fn room(&self, used: u32, is_busy: bool, now: Instant) -> Room {
        let limit = self.last.headers.limit;
        let is_reset = self.reset_at <= now;
        let spare =
            if self.is_refilling { limit.saturating_sub(used).saturating_sub(1) } else { 0 };
        let wait = (self.reset_at - now).saturating_sub(millis(self.step_ms) * spare);
        if is_reset && is_busy && used >= limit {
            Room::AfterAnswer(None)
        } else if wait.is_zero() || self.remaining > used {
            Room::At(now)
        } else if is_busy && (self.remaining > 0 || self.is_refilling) {
            // Discord may have counted the requests in flight already.
            Room::AfterAnswer(Some(now + wait))
        } else {
            Room::At(now + wait)
        }
    }

    /// A refilling bucket that lacks `n` requests is full after more than `n - 1` steps, and after `n` at most.
    fn learn_refill(&mut self, answer: &BucketAnswer) {
        let used = answer.used();
        let reset_ms = answer.headers.reset_ms;
        if used <= 1 {
            self.step_ms = reset_ms;
            self.is_step_exact = true;
            return;
        }
        self.step_ms = self.step_ms.max(reset_ms / used);
        // Discord rounds the step to a millisecond.
        let reset = millis(reset_ms);
        let error = RESET_ERROR + millis(used);
        let shortest = millis(self.step_ms) * (used - 1);
        let has_moved = answer.received < self.last.earliest_reset()
            && answer.earliest_reset() > self.reset_at + error;
        let has_grown = self.is_step_exact && reset > millis(self.step_ms) + error;
        let opens_early =
            answer.is_overrun() && answer.retry_ms.is_some_and(|ms| millis(ms) + error < reset);
        self.is_refilling |= has_moved || has_grown || opens_early;
        self.is_refilling &= reset + error >= shortest;
    }
}
