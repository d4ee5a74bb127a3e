//! Decides when each request may be sent. Pure: time is an argument.
//!
//! A request needs three things, in this order: no hold on its route and resource (`holds`), room in its bucket
//! (`bucket`), and room in the global limit (`global`). Requests of a bucket go in order, and buckets take turns.
//! `invalid` counts towards the ban.
//!
//! Call [`Limiter::ask`] for each request, and later [`Limiter::report`] or [`Limiter::cancel`]. After each call, and at
//! [`Limiter::next_wake`], call [`Limiter::decide`].

mod bucket;
mod global;
mod holds;
mod invalid;
#[cfg(test)]
mod tests;
mod verdict;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    outcome::{LimitScope, Outcome, OutcomeKind, in_millis, millis},
    route::{Caller, RequestKey},
};
use crate::api::INVALID_NEAR;
use bucket::{BucketKey, Buckets, Room};
use global::GlobalLimit;
use holds::{Holds, LastFailure};
pub(super) use invalid::{InvalidAnswers, InvalidCount};
pub(super) use verdict::Verdict;
pub(crate) use verdict::{Refusal, RefusalReason};

/// The longest wait for a permit. Libraries give up after 10 s, and some then send the request again.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);

/// From this many invalid answers on, all permits together are one a second. That adds 600 at most, and Discord bans at 10,000.
pub(super) const INVALID_THROTTLED: u64 = 8_000;

const THROTTLED_GAP: Duration = Duration::from_secs(1);

/// How long a permit without a report blocks its bucket. Its node may be lost.
const PERMIT_LASTS: Duration = Duration::from_secs(5);

/// The most requests that wait. Each node lets 512 wait, so only a large cluster gets here.
const WAITING_MAX: usize = 1 << 14;

/// The most routes whose bucket is remembered. Discord has a few hundred.
const ROUTES_MAX: usize = 4_096;

/// The global limit of each [`Caller`], in requests a second.
pub(super) type GlobalLimits = [Option<u32>; 2];

/// Names a request.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Ticket {
    /// The node that asks, as the caller numbers them.
    pub(super) client: u64,
    pub(super) number: u64,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    key: RequestKey,
    bucket: BucketKey,
    /// Its place in the bucket's queue. `None` once it is granted.
    place: Option<u64>,
    /// When it was asked for, and later when it was granted.
    since: Instant,
    /// When it is refused, and later when its permit ends.
    deadline: Instant,
}

/// The rate limits of one bot.
#[derive(Debug)]
pub(super) struct Limiter {
    requests: BTreeMap<Ticket, Request>,
    deadlines: BTreeSet<(Instant, Ticket)>,
    in_flight: usize,
    last_place: u64,
    last_grant: Option<Instant>,
    /// The name of each route's bucket, or `None` if its answers name none.
    routes: BTreeMap<(Caller, u64), Option<u64>>,
    buckets: Buckets,
    holds: Holds,
    globals: [GlobalLimit; 2],
    pub(super) invalid: InvalidAnswers,
    verdicts: Vec<(Ticket, Verdict)>,
}

impl Limiter {
    /// A limiter that knows nothing yet. Without a `fixed` global limit, it learns one. `process` must differ between
    /// all limiters that exchange their counts.
    pub(super) fn new(fixed: Option<u32>, process: u64, now: Instant) -> Self {
        Self {
            requests: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            in_flight: 0,
            last_place: 0,
            last_grant: None,
            routes: BTreeMap::new(),
            buckets: Buckets::default(),
            holds: Holds::default(),
            globals: [GlobalLimit::new(fixed, now), GlobalLimit::new(None, now)],
            invalid: InvalidAnswers::new(process, now),
            verdicts: Vec::new(),
        }
    }

    /// Asks for a permit. The request gets one verdict, at the latest after `patience`.
    pub(super) fn ask(
        &mut self,
        ticket: Ticket,
        key: RequestKey,
        patience: Duration,
        now: Instant,
    ) {
        self.cancel(ticket, now);
        self.advance(now);
        let is_full = self.requests.len() - self.in_flight >= WAITING_MAX;
        let patience = if is_full { Duration::ZERO } else { patience.min(WAIT_MAX) };
        // Earlier requests may still wait for the route's first answer, and must not be overtaken.
        let first = BucketKey::of_route(key);
        let bucket = if self.buckets.find(first).is_some() { first } else { self.bucket_of(key) };
        self.last_place += 1;
        let (place, deadline) = (Some(self.last_place), now + patience);
        let request = Request { key, bucket, place, since: now, deadline };
        self.insert(ticket, request);
        self.review(bucket, now);
        self.grant_turns(now);
        if self.requests.get(&ticket).is_some_and(|it| it.place.is_some())
            && (patience.is_zero() || self.earliest(&request, now).0 > deadline)
        {
            self.refuse(ticket, now);
            self.review(bucket, now);
        }
    }

    /// Withdraws a request that was not sent, whether it has a permit or not.
    pub(super) fn cancel(&mut self, ticket: Ticket, now: Instant) {
        let Some(request) = self.remove(ticket) else { return };
        if request.place.is_none() {
            self.global(request.key.caller).refund(request.since);
        }
        self.review(request.bucket, now);
    }

    /// Withdraws the waiting requests of a node that is gone. It may still use its permits.
    pub(super) fn cancel_waiting(&mut self, client: u64, now: Instant) {
        let own = Ticket { client, number: 0 }..=Ticket { client, number: u64::MAX };
        let waiting = self.requests.range(own).filter(|(_, it)| it.place.is_some());
        for ticket in waiting.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.cancel(ticket, now);
        }
    }

    /// Learns from the end of a request. Its permit may have ended, or be that of another limiter.
    pub(super) fn report(
        &mut self,
        ticket: Ticket,
        key: RequestKey,
        outcome: Outcome,
        now: Instant,
    ) {
        let request = self.remove(ticket);
        let granted = request.map(|it| it.since);
        self.learn_holds(key, outcome.kind, granted, now);
        if let Some(headers) = outcome.bucket {
            self.learn_route(key, Some(headers.name));
            let sent = granted.or_else(|| now.checked_sub(PERMIT_LASTS)).unwrap_or(now);
            self.buckets.open(BucketKey::named(key, headers.name)).update(headers, sent, now);
        } else if outcome.kind == OutcomeKind::Success {
            self.learn_route(key, None);
        } else if let Some(request) = request {
            self.buckets.open(request.bucket).spend(now);
        }
        let (first, known) = (BucketKey::of_route(key), self.bucket_of(key));
        if first != known && self.buckets.find(first).is_some() {
            self.move_queue(first, known);
            self.review(first, now);
        }
        for bucket in request.map(|it| it.bucket).into_iter().chain([known]) {
            self.review(bucket, now);
        }
    }

    /// Grants and refuses all that is due. Returns the verdicts since the last call.
    pub(super) fn decide(&mut self, now: Instant) -> Vec<(Ticket, Verdict)> {
        self.advance(now);
        mem::take(&mut self.verdicts)
    }

    /// When [`Self::decide`] has something to do next, if no other call comes first.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        let in_line = Caller::ALL.into_iter().filter(|it| self.buckets.next_turn(*it).is_some());
        let deadline = self.deadlines.first().map(|(at, _)| *at);
        let wake = self.buckets.next_wake().map(|(at, _)| at);
        in_line.map(|caller| self.opens_at(caller).0).chain(deadline).chain(wake).min()
    }

    pub(super) fn limits(&self) -> GlobalLimits {
        self.globals.each_ref().map(GlobalLimit::limit)
    }

    /// Replaces the learned limits.
    pub(super) fn adopt(&mut self, limits: GlobalLimits) {
        self.globals.iter_mut().zip(limits).for_each(|(global, limit)| global.adopt(limit));
    }

    /// The pauses that have not ended, as reports from which another limiter learns them.
    pub(super) fn pauses(&self, now: Instant) -> impl Iterator<Item = (RequestKey, Outcome)> {
        let globals = Caller::ALL.into_iter().map(|caller| {
            let key = RequestKey { caller, route: 0, resource: 0 };
            (key, self.globals[caller as usize].paused_until(), LimitScope::Global)
        });
        let routes = self.holds.pauses(now).map(|(key, until)| (key, until, LimitScope::Route));
        let pauses = globals.filter(move |(_, until, _)| *until > now).chain(routes);
        pauses.map(move |(key, until, scope)| {
            let kind = OutcomeKind::Limited { scope, retry_ms: in_millis(until - now) };
            (key, Outcome { kind, bucket: None })
        })
    }

    fn advance(&mut self, now: Instant) {
        self.invalid.forget_old(now);
        self.holds.forget_ended(now);
        self.buckets.forget_idle(now);
        self.globals.iter_mut().for_each(|global| global.grow(now));
        while let Some((_, bucket)) = self.buckets.next_wake().filter(|(at, _)| *at <= now) {
            self.review(bucket, now);
        }
        // Grants come first, so that a request whose time has just come is not refused.
        self.grant_turns(now);
        while let Some(&(_, ticket)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            let Request { bucket, place, .. } = self.requests[&ticket];
            if place.is_some() {
                self.refuse(ticket, now);
            } else {
                self.remove(ticket);
                self.buckets.open(bucket).spend(now);
            }
            self.review(bucket, now);
            self.grant_turns(now);
        }
    }

    /// Grants one permit to each bucket in line, for as long as the global limits allow.
    fn grant_turns(&mut self, now: Instant) {
        while let Some(bucket) = self.next_turn(now) {
            if let Some(ticket) = self.review(bucket, now) {
                self.grant(ticket, now);
                self.buckets.end_turn(bucket);
                self.review(bucket, now);
            }
        }
    }

    fn next_turn(&mut self, now: Instant) -> Option<BucketKey> {
        let turns = Caller::ALL.map(|caller| {
            let turn = self.buckets.next_turn(caller)?;
            if self.global(caller).opens_at() > now {
                self.global(caller).note_delay(now);
            }
            (self.opens_at(caller).0 <= now).then_some(turn)
        });
        turns.into_iter().flatten().min().map(|(_, bucket)| bucket)
    }

    /// Decides what a bucket waits for, and refuses its first requests if they would wait for too long. Returns the
    /// request that needs only the global limit.
    fn review(&mut self, bucket: BucketKey, now: Instant) -> Option<Ticket> {
        let (mut ready, mut wake, mut hopeless) = (None, None::<Instant>, Vec::new());
        let mut wake_at = |at: Instant| wake = Some(wake.map_or(at, |known| known.min(at)));
        for ticket in self.buckets.find(bucket)?.queue.values() {
            let request = &self.requests[ticket];
            let hold = self.hold(request.key).filter(|(until, _)| *until > now);
            match (hold, self.room(request, now)) {
                (Some((_, RefusalReason::UnknownWebhook)), _) => hopeless.push(*ticket),
                (Some((at, _)), _) | (_, Room::At(at)) if at > request.deadline.max(now) => {
                    hopeless.push(*ticket);
                }
                // Requests for other routes of the bucket may pass.
                (Some((at, _)), _) => wake_at(at),
                (None, Room::At(at)) if at <= now => {
                    ready = Some(*ticket);
                    break;
                }
                (None, Room::At(at) | Room::AfterAnswer(Some(at))) => {
                    wake_at(at);
                    break;
                }
                (None, Room::AfterAnswer(None)) => break,
            }
        }
        hopeless.into_iter().for_each(|ticket| self.refuse(ticket, now));
        match ready {
            Some(_) => self.buckets.line_up(bucket),
            None => self.buckets.rest(bucket, wake),
        }
        ready
    }

    fn grant(&mut self, ticket: Ticket, now: Instant) {
        let request = self.remove(ticket).expect("it waits");
        let deadline = now + PERMIT_LASTS;
        self.insert(ticket, Request { place: None, since: now, deadline, ..request });
        self.global(request.key.caller).grant(now);
        self.holds.grant(request.key, now);
        self.last_grant = Some(now);
        let waited_ms = in_millis(now - request.since);
        self.verdicts.push((ticket, Verdict::Granted { waited_ms }));
    }

    fn refuse(&mut self, ticket: Ticket, now: Instant) {
        let request = self.remove(ticket).expect("it waits");
        let (at, reason) = self.earliest(&request, now);
        let refusal = Refusal::new(reason, at - now, ticket.number);
        self.verdicts.push((ticket, Verdict::Refused(refusal)));
    }

    /// The time before which a request certainly gets no permit, and what it waits for.
    fn earliest(&self, request: &Request, now: Instant) -> (Instant, RefusalReason) {
        let hold = self.hold(request.key).filter(|(until, _)| *until > now);
        let bucket = match self.room(request, now) {
            Room::At(at) => Some(at).filter(|at| *at > now),
            Room::AfterAnswer(_) => Some(now),
        };
        let own = hold.max(bucket.map(|at| (at, RefusalReason::Bucket)));
        let global = self.opens_at(request.key.caller);
        match hold {
            Some(hold @ (_, RefusalReason::UnknownWebhook)) => hold,
            _ => own.map_or(global, |own| own.max(global)),
        }
    }

    fn hold(&self, key: RequestKey) -> Option<(Instant, RefusalReason)> {
        self.holds.of(key, self.invalid.total() >= INVALID_NEAR)
    }

    fn room(&self, request: &Request, now: Instant) -> Room {
        let has_no_bucket =
            self.routes.get(&(request.key.caller, request.key.route)) == Some(&None);
        let bucket = self.buckets.find(request.bucket).filter(|_| !has_no_bucket);
        bucket.map_or(Room::At(now), |bucket| bucket.room(now))
    }

    /// When the next permit of a caller can be granted, in whichever bucket.
    fn opens_at(&self, caller: Caller) -> (Instant, RefusalReason) {
        let global = (self.globals[caller as usize].opens_at(), RefusalReason::Global);
        // Each request in flight may become another invalid answer.
        let invalid = self.invalid.total();
        let is_throttled =
            invalid >= INVALID_NEAR && invalid + self.in_flight as u64 >= INVALID_THROTTLED;
        let last = self.last_grant.filter(|_| is_throttled);
        last.map_or(global, |last| global.max((last + THROTTLED_GAP, RefusalReason::NearBan)))
    }

    fn learn_holds(
        &mut self,
        key: RequestKey,
        kind: OutcomeKind,
        granted: Option<Instant>,
        now: Instant,
    ) {
        match kind {
            OutcomeKind::Success | OutcomeKind::Failure => self.holds.note(key, None, now),
            OutcomeKind::Forbidden => self.holds.note(key, Some(LastFailure::Forbidden), now),
            OutcomeKind::UnknownWebhook => {
                self.holds.note(key, Some(LastFailure::UnknownWebhook), now);
            }
            OutcomeKind::Limited { scope: LimitScope::Route | LimitScope::Shared, retry_ms } => {
                self.holds.pause(key, now + millis(retry_ms), now);
            }
            OutcomeKind::Limited { scope: LimitScope::Global, retry_ms } => {
                let global = self.global(key.caller);
                global.pause(now + millis(retry_ms));
                if let Some(granted) = granted {
                    global.learn(granted, now);
                }
            }
            // A ban is a matter of the node that has the address.
            OutcomeKind::Lost | OutcomeKind::Limited { scope: LimitScope::Address, .. } => {}
        }
    }

    fn learn_route(&mut self, key: RequestKey, bucket: Option<u64>) {
        let route = (key.caller, key.route);
        if self.routes.len() >= ROUTES_MAX && !self.routes.contains_key(&route) {
            self.routes.pop_first();
        }
        self.routes.insert(route, bucket);
    }

    fn bucket_of(&self, key: RequestKey) -> BucketKey {
        let name = self.routes.get(&(key.caller, key.route)).copied().flatten();
        BucketKey::named(key, name.unwrap_or(key.route))
    }

    fn move_queue(&mut self, from: BucketKey, to: BucketKey) {
        for (place, ticket) in mem::take(&mut self.buckets.open(from).queue) {
            self.requests.get_mut(&ticket).expect("it waits").bucket = to;
            self.buckets.open(to).queue.insert(place, ticket);
        }
    }

    const fn global(&mut self, caller: Caller) -> &mut GlobalLimit {
        &mut self.globals[caller as usize]
    }

    fn insert(&mut self, ticket: Ticket, request: Request) {
        let bucket = self.buckets.open(request.bucket);
        if let Some(place) = request.place {
            bucket.queue.insert(place, ticket);
        } else {
            bucket.in_flight += 1;
            self.in_flight += 1;
        }
        self.deadlines.insert((request.deadline, ticket));
        self.requests.insert(ticket, request);
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Request> {
        let request = self.requests.remove(&ticket)?;
        self.deadlines.remove(&(request.deadline, ticket));
        let bucket = self.buckets.open(request.bucket);
        if let Some(place) = request.place {
            bucket.queue.remove(&place);
        } else {
            bucket.in_flight -= 1;
            self.in_flight -= 1;
        }
        Some(request)
    }
}
