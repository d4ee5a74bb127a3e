//! Decides when each request may be sent. Pure: time is an argument.
//!
//! A request needs three things, in this order: no cooldown (`cooldowns`, `failures`), room in its bucket (`routes`,
//! `bucket`, `window`), and room in the global limit (`global`). Requests of a bucket go in order, and buckets take turns.
//! `invalid` counts towards the ban, and `ban` is each node's own check before it asks.
//!
//! How far a cooldown or a bucket reaches is a guess. Requests that differ are sent as probes, within a `budget`.
//!
//! Call [`Limiter::ask`] for each request, and later [`Limiter::report`] or [`Limiter::cancel`]. After each call, and at
//! [`Limiter::next_wake`], call [`Limiter::decide`].

mod ban;
mod bucket;
mod budget;
mod cooldowns;
mod failures;
mod global;
mod invalid;
mod routes;
#[cfg(test)]
mod tests;
mod verdict;
mod window;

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
use apolo_base::model::NodeId;
pub(super) use ban::AddressBan;
use bucket::{BucketKey, Buckets};
use budget::{PROBE_GAP, ProbeBudget};
use cooldowns::{Cooldowns, Reach};
use failures::{Failures, LastFailure};
use global::GlobalLimit;
pub(super) use invalid::{InvalidAnswers, InvalidCount};
use routes::{Difference, Routes};
pub(super) use verdict::Verdict;
pub(crate) use verdict::{Refusal, RefusalReason};
use window::{BucketAnswer, Room};

/// The longest wait for a permit. Libraries give up after 10 s, and some then send the request again.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);

/// The patience of a spare request, which the node sends for a website. It gets a permit at once or not at all, so the
/// bot never waits behind it.
pub(super) const SPARE: Duration = Duration::from_millis(u32::MAX as u64);

/// From this many invalid answers on, all permits together are one a second. That adds 600 at most, and Discord bans at 10,000.
pub(super) const INVALID_THROTTLED: u64 = 8_000;

const THROTTLED_GAP: Duration = Duration::from_secs(1);

/// How long a permit without a report blocks its bucket. Its node may be lost.
const PERMIT_LASTS: Duration = Duration::from_secs(5);

/// How long a permit still lasts when its node opens a new stream. Its report may have been lost with the old one, and
/// most of Discord's answers take less time.
const DOUBTED_PERMIT_LASTS: Duration = Duration::from_millis(500);

/// The most requests that wait. Each node lets 512 wait, so only a large cluster gets here.
const WAITING_MAX: usize = 1 << 14;

/// The longest pause of all requests. The global limit counts a second, so a longer wait is tested like a ban.
const GLOBAL_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The longest wait that a refusal names because of a guess. discord.py's five tries then outlast a limit of a minute.
const GUESSED_RETRY_MAX: Duration = Duration::from_secs(15);

/// A bucket that has room within this time is not probed. The answer would come too late to prove anything.
const PROBED_WAIT_MIN: Duration = Duration::from_millis(500);

/// How far a bucket's queue is searched for a probe. The search is repeated for each request of a flood.
const PROBE_SEARCH_MAX: usize = 32;

/// The global limit of each [`Caller`], in requests a second.
pub(super) type GlobalLimits = [Option<u32>; 2];

/// Names a request.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Ticket {
    /// The node that asks. `None` is the limiter's own.
    pub(super) client: Option<NodeId>,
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
    routes: Routes,
    buckets: Buckets,
    cooldowns: Cooldowns,
    failures: Failures,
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
            routes: Routes::default(),
            buckets: Buckets::default(),
            cooldowns: Cooldowns::new(
                &[Reach::Same, Reach::Path, Reach::Fields],
                ProbeBudget::LIMITS,
            ),
            failures: Failures::default(),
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
        let is_spare = patience == SPARE;
        if is_spare && !self.global(key.caller).has_spare_room(now) {
            let refusal = Refusal::new(RefusalReason::Global, Duration::ZERO, ticket.number);
            return self.verdicts.push((ticket, Verdict::Refused(refusal)));
        }
        let is_full = self.requests.len() - self.in_flight >= WAITING_MAX;
        let patience = if is_full || is_spare { Duration::ZERO } else { patience.min(WAIT_MAX) };
        // Earlier requests may still wait for the route's first answer, and must not be overtaken.
        let first = BucketKey::of_route(key);
        let bucket =
            if self.buckets.find(first).is_some() { first } else { self.routes.bucket_of(key) };
        self.last_place += 1;
        let place = Some(self.last_place);
        let deadline = now + patience;
        let request = Request { key, bucket, place, since: now, deadline };
        self.insert(ticket, request);
        self.review(bucket, now);
        self.grant_turns(now);
        if self.requests.get(&ticket).is_some_and(|request| request.place.is_some())
            && (patience.is_zero() || self.earliest(&request, now).0 > deadline)
        {
            self.refuse(ticket, now);
            self.review(bucket, now);
        }
        if is_spare && self.requests.contains_key(&ticket) {
            self.global(key.caller).note_spare(now);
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
    pub(super) fn cancel_waiting(&mut self, client: Option<NodeId>, now: Instant) {
        for (ticket, request) in self.requests_of(client) {
            if request.place.is_some() {
                self.cancel(ticket, now);
            }
        }
    }

    /// Begins anew with a node whose last messages may be lost. It asks again for the requests that wait, and its
    /// permits end soon.
    pub(super) fn reconnect(&mut self, node: NodeId, now: Instant) {
        self.cancel_waiting(Some(node), now);
        for (ticket, permit) in self.requests_of(Some(node)) {
            let deadline = permit.deadline.min(now + DOUBTED_PERMIT_LASTS);
            self.remove(ticket);
            self.insert(ticket, Request { deadline, ..permit });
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
        let granted = request.map(|request| request.since);
        self.learn_cooldowns(key, outcome.kind, granted, now);
        if let Some(headers) = outcome.bucket {
            let sent = granted.or_else(|| now.checked_sub(PERMIT_LASTS)).unwrap_or(now);
            let retry_ms = outcome.kind.retry_ms();
            self.learn_bucket(BucketAnswer { key, headers, retry_ms, sent, received: now });
        } else if outcome.kind == OutcomeKind::Success {
            self.routes.learn_no_bucket(key);
        } else if let Some(request) = request {
            self.buckets.open(request.bucket).spend(now);
        }
        let first = BucketKey::of_route(key);
        let known = self.routes.bucket_of(key);
        if first != known
            && let Some(bucket) = self.buckets.find(first)
        {
            self.regroup(bucket.queue.values().copied().collect(), now);
        }
        for bucket in request.map(|request| request.bucket).into_iter().chain([known]) {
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
        let in_line =
            Caller::ALL.into_iter().filter(|caller| self.buckets.next_turn(*caller).is_some());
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
            let key = RequestKey::blank(caller);
            (key, self.globals[caller as usize].paused_until(), LimitScope::Global)
        });
        let routes = self.cooldowns.pauses(now).map(|(key, until)| (key, until, LimitScope::Route));
        let pauses = globals.filter(move |(_, until, _)| *until > now).chain(routes);
        pauses.map(move |(key, until, scope)| {
            let kind = OutcomeKind::Limited { scope, retry_ms: in_millis(until - now) };
            (key, Outcome { kind, bucket: None })
        })
    }

    fn advance(&mut self, now: Instant) {
        self.invalid.forget_old(now);
        self.cooldowns.forget_ended(now);
        self.failures.forget_old(now);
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
        let mut ready = None;
        let mut wake = None::<Instant>;
        let mut hopeless = Vec::new();
        let mut wake_at = |at: Instant| wake = Some(wake.map_or(at, |known| known.min(at)));
        let mut queue = self.buckets.find(bucket)?.queue.values();
        for ticket in queue.by_ref() {
            let request = &self.requests[ticket];
            let cooldown = self.cooldown(request.key, now);
            match (cooldown, self.room(request, now)) {
                (Some((_, RefusalReason::UnknownWebhook)), _) => hopeless.push(*ticket),
                (Some((at, _)), _) | (_, Room::At(at)) if at > request.deadline.max(now) => {
                    hopeless.push(*ticket);
                }
                // Other requests of the bucket may pass.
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
        // A probe may overtake the requests that wait for the bucket.
        for ticket in queue.take(if ready.is_none() { PROBE_SEARCH_MAX } else { 0 }) {
            let request = &self.requests[ticket];
            match self.probe_at(request, now) {
                Some(_) if self.cooldown(request.key, now).is_some() => {}
                Some(at) if at <= now => ready = ready.or(Some(*ticket)),
                Some(at) => wake_at(at),
                None => {}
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
        if self.probe_at(&request, now).is_some() {
            self.buckets.open(request.bucket).note_probe(request.key, now);
            self.cooldowns.budget.spend(now);
        }
        let deadline = now + PERMIT_LASTS;
        self.insert(ticket, Request { place: None, since: now, deadline, ..request });
        self.global(request.key.caller).grant(now);
        self.cooldowns.grant(request.key, now);
        self.failures.grant(request.key, now);
        self.last_grant = Some(now);
        let waited_ms = in_millis(now - request.since);
        self.verdicts.push((ticket, Verdict::Granted { waited_ms }));
    }

    fn refuse(&mut self, ticket: Ticket, now: Instant) {
        let request = self.remove(ticket).expect("it waits");
        let (at, reason) = self.earliest(&request, now);
        // Other requests have taken the probes. One that came back for each probe would soon have used up its tries.
        let closed = self.cooldowns.of(request.key, now).filter(|cooldown| cooldown.opens_at > now);
        let guessed = closed.map(|cooldown| cooldown.until).max(self.empty_until(&request, now));
        let guessed = guessed.map_or(Duration::ZERO, |until| GUESSED_RETRY_MAX.min(until - now));
        let refusal = Refusal::new(reason, guessed.max(at - now), ticket.number);
        self.verdicts.push((ticket, Verdict::Refused(refusal)));
    }

    /// The time before which a request certainly gets no permit, and what it waits for.
    fn earliest(&self, request: &Request, now: Instant) -> (Instant, RefusalReason) {
        let cooldown = self.cooldown(request.key, now);
        let bucket = match self.room(request, now) {
            Room::At(at) => Some(at).filter(|at| *at > now),
            Room::AfterAnswer(_) => Some(now),
        };
        let own = cooldown.max(bucket.map(|at| (at, RefusalReason::Bucket)));
        let global = self.opens_at(request.key.caller);
        match cooldown {
            Some(cooldown @ (_, RefusalReason::UnknownWebhook)) => cooldown,
            _ => own.map_or(global, |own| own.max(global)),
        }
    }

    fn cooldown(&self, key: RequestKey, now: Instant) -> Option<(Instant, RefusalReason)> {
        let failure = self.failures.of(key, self.invalid.total() >= INVALID_NEAR);
        let cooldown =
            self.cooldowns.of(key, now).map(|cooldown| (cooldown.opens_at, RefusalReason::Bucket));
        failure.max(cooldown).filter(|(until, _)| *until > now)
    }

    fn room(&self, request: &Request, now: Instant) -> Room {
        self.probe_at(request, now).map_or_else(|| self.counted_room(request, now), Room::At)
    }

    fn counted_room(&self, request: &Request, now: Instant) -> Room {
        if self.routes.has_no_bucket(request.key) {
            return Room::At(now);
        }
        self.buckets.find(request.bucket).map_or(Room::At(now), |bucket| bucket.room(now))
    }

    fn empty_until(&self, request: &Request, now: Instant) -> Option<Instant> {
        let Room::At(until) = self.counted_room(request, now) else { return None };
        (until > now).then_some(until)
    }

    /// When a request may test whether an empty bucket counts it at all.
    fn probe_at(&self, request: &Request, now: Instant) -> Option<Instant> {
        let bucket = self.buckets.find(request.bucket)?;
        let last = &bucket.window.as_ref()?.last;
        // The headers of a 429 may be those of a hidden limit, so then any other request is worth a try.
        let difference = Difference::between(request.key, last.key)
            .or_else(|| last.is_overrun().then_some(Difference::NONE))?;
        let until = self.empty_until(request, now)?;
        // If the probe will probably fail, only a request is risked that would get a 429 from the node anyway.
        let (at, wait_min) = if self.routes.shares(request.key, difference) {
            (self.cooldowns.budget.spare_at(now), WAIT_MAX)
        } else {
            (self.cooldowns.budget.opens_at(now), PROBED_WAIT_MIN)
        };
        let at = bucket.probed_at(request.key).map_or(at, |probed| at.max(probed + PROBE_GAP));
        (at + wait_min < until).then_some(at)
    }

    /// When the next permit of a caller can be granted, in whichever bucket.
    fn opens_at(&self, caller: Caller) -> (Instant, RefusalReason) {
        let global = (self.globals[caller as usize].opens_at(), RefusalReason::Global);
        // Each request in flight may become another invalid answer.
        let invalid = self.invalid.total();
        let is_throttled =
            invalid >= INVALID_NEAR && invalid + self.in_flight as u64 >= INVALID_THROTTLED;
        match self.last_grant {
            Some(last) if is_throttled => {
                global.max((last + THROTTLED_GAP, RefusalReason::NearBan))
            }
            _ => global,
        }
    }

    fn learn_cooldowns(
        &mut self,
        key: RequestKey,
        kind: OutcomeKind,
        granted: Option<Instant>,
        now: Instant,
    ) {
        if let Some(sent) = granted
            && kind != OutcomeKind::Lost
            && kind.retry_ms().is_none()
        {
            self.cooldowns.accepted(key, sent);
        }
        match kind {
            OutcomeKind::Success | OutcomeKind::Failure => self.failures.note(key, None, now),
            OutcomeKind::Forbidden => self.failures.note(key, Some(LastFailure::Forbidden), now),
            OutcomeKind::UnknownWebhook => {
                self.failures.note(key, Some(LastFailure::UnknownWebhook), now);
            }
            OutcomeKind::Limited { scope: LimitScope::Route | LimitScope::Shared, retry_ms } => {
                self.cooldowns.refused(key, now + millis(retry_ms), now);
            }
            OutcomeKind::Limited { scope: LimitScope::Global, retry_ms } => {
                let global = self.global(key.caller);
                global.pause(now + millis(retry_ms).min(GLOBAL_PAUSE_MAX));
                if let Some(granted) = granted {
                    global.learn(granted, now);
                }
            }
            // A ban is a matter of the node that has the address.
            OutcomeKind::Lost | OutcomeKind::Limited { scope: LimitScope::Address, .. } => {}
        }
    }

    fn learn_bucket(&mut self, answer: BucketAnswer) {
        let key = answer.key;
        let now = answer.received;
        let bucket = self.buckets.find(self.routes.bucket_of(key));
        let last = bucket.and_then(|bucket| Some(bucket.window.as_ref()?.last));
        if !self.routes.learn(&answer, last.as_ref()) {
            return self.buckets.open(self.routes.bucket_of(key)).update(answer);
        }
        // The route has other buckets now. They begin with what its latest answers say.
        let mut begun = BTreeSet::new();
        for answer in self.routes.answers(key) {
            let bucket = self.routes.bucket_of(answer.key);
            if begun.insert(bucket) {
                self.buckets.open(bucket).window = None;
            }
            self.buckets.open(bucket).update(answer);
        }
        let affected = self.requests.iter().filter(|(_, request)| request.key.route == key.route);
        self.regroup(affected.map(|(ticket, _)| *ticket).collect(), now);
        for bucket in begun {
            self.review(bucket, now);
        }
    }

    /// Moves requests to the buckets that they are now known to belong to.
    fn regroup(&mut self, tickets: Vec<Ticket>, now: Instant) {
        let mut changed = BTreeSet::new();
        for ticket in tickets {
            let request = self.remove(ticket).expect("it was just listed");
            let bucket = self.routes.bucket_of(request.key);
            self.insert(ticket, Request { bucket, ..request });
            changed.extend([request.bucket, bucket]);
        }
        for bucket in changed {
            self.review(bucket, now);
        }
    }

    #[cfg(test)]
    fn entries(&self) -> usize {
        self.buckets.entries()
            + self.cooldowns.entries()
            + self.failures.entries()
            + self.requests.len()
    }

    const fn global(&mut self, caller: Caller) -> &mut GlobalLimit {
        &mut self.globals[caller as usize]
    }

    fn requests_of(&self, client: Option<NodeId>) -> Vec<(Ticket, Request)> {
        let own = Ticket { client, number: 0 }..=Ticket { client, number: u64::MAX };
        self.requests.range(own).map(|(ticket, request)| (*ticket, *request)).collect()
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
