//! Tests of single rules. `load` and `hidden` run whole bots against the simulator's rate limits.

mod hidden;
mod load;
mod probes;

use super::*;
use crate::rest_limit::{outcome::BucketHeaders, route::tests::key};

const MESSAGE: &str = "POST /channels/1/messages";

/// A limiter with a clock. Requests are numbered from 1.
struct Bench {
    limiter: Limiter,
    now: Instant,
    keys: Vec<RequestKey>,
    refused: BTreeMap<u64, Refusal>,
}

impl Bench {
    fn new(fixed: Option<u32>) -> Self {
        let now = Instant::now();
        Self {
            limiter: Limiter::new(fixed, 1, now),
            now,
            keys: Vec::new(),
            refused: BTreeMap::new(),
        }
    }

    /// Returns the requests that are granted, like the other methods.
    fn ask(&mut self, request: &str, count: usize) -> Vec<u64> {
        (0..count).flat_map(|_| self.ask_for(key(request), WAIT_MAX)).collect()
    }

    fn ask_for(&mut self, key: RequestKey, patience: Duration) -> Vec<u64> {
        self.keys.push(key);
        self.limiter.ask(ticket(self.keys.len() as u64), key, patience, self.now);
        self.pass(0)
    }

    fn report(&mut self, number: u64, outcome: Outcome) -> Vec<u64> {
        self.limiter.report(ticket(number), self.keys[number as usize - 1], outcome, self.now);
        self.pass(0)
    }

    fn pass(&mut self, ms: u32) -> Vec<u64> {
        self.now += millis(ms);
        let mut granted = Vec::new();
        for (Ticket { number, .. }, verdict) in self.limiter.decide(self.now) {
            match verdict {
                Verdict::Granted { .. } => granted.push(number),
                Verdict::Refused(refusal) => {
                    assert!(self.refused.insert(number, refusal).is_none())
                }
            }
        }
        granted
    }

    fn count_invalid(&mut self, count: u64) {
        (0..count).for_each(|_| self.limiter.invalid.count(self.now));
    }
}

const NONE: [u64; 0] = [];

const fn ticket(number: u64) -> Ticket {
    Ticket { client: None, number }
}

const fn plain(kind: OutcomeKind) -> Outcome {
    Outcome { kind, bucket: None }
}

/// A success in a bucket of five.
const fn left(remaining: u32, reset_ms: u32) -> Outcome {
    let bucket = Some(BucketHeaders { name: 9, limit: 5, remaining, reset_ms });
    Outcome { kind: OutcomeKind::Success, bucket }
}

const fn limited(scope: LimitScope, retry_ms: u32) -> OutcomeKind {
    OutcomeKind::Limited { scope, retry_ms }
}

#[test]
fn an_unknown_bucket_gets_one_request_and_then_as_many_as_remain_in_order() {
    let mut bench = Bench::new(None);

    assert_eq!(bench.ask(MESSAGE, 12), [1]);
    assert_eq!(bench.report(1, left(2, 1_000)), [2, 3]);
    assert_eq!(bench.report(3, left(0, 1_000)), NONE);
    assert_eq!(bench.report(2, left(1, 1_000)), NONE, "this answer was overtaken");
    assert_eq!(bench.pass(999), NONE);
    assert_eq!(bench.pass(1), [4, 5, 6, 7, 8]);
}

#[test]
fn an_answer_from_the_next_window_frees_the_bucket() {
    let mut bench = Bench::new(None);
    bench.ask(MESSAGE, 1);
    bench.report(1, left(1, 1_000));
    bench.pass(990);

    assert_eq!(bench.ask(MESSAGE, 5), [2]);
    assert_eq!(bench.report(2, left(4, 1_000)), [3, 4, 5, 6]);
}

#[test]
fn a_route_without_a_bucket_has_only_the_global_limit() {
    let mut bench = Bench::new(None);
    bench.ask("GET /users/@me", 4);

    assert_eq!(bench.report(1, plain(OutcomeKind::Failure)), [2], "errors may lack the headers");
    assert_eq!(bench.report(2, plain(OutcomeKind::Success)), [3, 4]);
}

#[test]
fn two_routes_share_a_bucket_but_not_a_hidden_limit() {
    let mut bench = Bench::new(None);
    let add = "PUT /channels/1/pins/2";
    let remove = "DELETE /channels/1/pins/2";
    bench.ask(add, 1);
    bench.ask(remove, 1);
    bench.report(1, Outcome { kind: limited(LimitScope::Route, 2_000), ..left(4, 4_000) });
    bench.report(2, left(2, 4_000));

    assert_eq!(bench.ask(add, 2), NONE);
    assert_eq!(bench.ask(remove, 1), [5]);
    assert_eq!(bench.pass(2_000), [3], "the bucket has room for one more");
}

#[test]
fn a_permit_without_a_report_counts_as_spent_and_stops_blocking() {
    let mut bench = Bench::new(None);
    bench.ask(MESSAGE, 1);
    bench.pass(1_000);
    bench.ask(MESSAGE, 1);

    assert_eq!(bench.pass(4_000), [2]);

    bench.report(2, left(2, 3_000));
    assert_eq!(bench.ask(MESSAGE, 3), [3, 4]);
    assert_eq!(bench.report(3, Outcome::LOST), NONE);
}

#[test]
fn a_cancelled_request_leaves_its_room_to_the_next() {
    let mut bench = Bench::new(Some(1));
    bench.ask(MESSAGE, 3);

    bench.limiter.cancel(ticket(2), bench.now);
    bench.limiter.cancel(ticket(1), bench.now);

    assert_eq!(bench.pass(0), [3]);
}

#[test]
fn buckets_take_turns_at_the_global_limit() {
    let mut bench = Bench::new(Some(1));
    bench.ask(MESSAGE, 4);
    bench.report(1, left(4, 60_000));
    bench.ask("POST /channels/2/messages", 1);

    assert_eq!([(); 3].map(|()| bench.pass(1_100)), [[2], [5], [3]]);
}

#[test]
fn a_wait_that_is_known_to_be_too_long_is_refused_at_once_with_its_time() {
    let mut bench = Bench::new(None);
    bench.ask(MESSAGE, 2);

    bench.report(1, left(0, 60_000));
    bench.ask(MESSAGE, 1);

    let refusal = Refusal { reason: RefusalReason::Bucket, retry_ms: 60_000 };
    assert_eq!(bench.refused, [(2, refusal), (3, refusal)].into());
}

#[test]
fn requests_are_refused_after_five_seconds_with_different_times() {
    let mut bench = Bench::new(Some(1));
    (0..20).for_each(|nth| drop(bench.ask(&format!("GET /channels/{nth}"), 1)));

    bench.pass(4_999);
    assert!(bench.refused.is_empty());
    bench.pass(1);

    let times: BTreeSet<_> = bench.refused.values().map(|refusal| refusal.retry_ms).collect();
    assert_eq!(bench.refused.len(), 18);
    assert!(times.len() > 12, "{times:?}");
}

#[test]
fn a_request_that_cannot_wait_is_granted_only_if_there_is_room() {
    let mut bench = Bench::new(None);
    bench.ask(MESSAGE, 1);

    assert_eq!(bench.ask_for(key(MESSAGE), Duration::ZERO), NONE);
    assert_eq!(bench.ask_for(key("POST /channels/2/messages"), Duration::ZERO), [3]);
    assert!(bench.refused.contains_key(&2));
}

#[test]
fn a_global_429_pauses_only_its_caller() {
    let mut bench = Bench::new(None);
    bench.ask(MESSAGE, 1);
    bench.report(1, plain(limited(LimitScope::Global, 700)));
    let webhook = RequestKey { caller: Caller::Anonymous, ..key("POST /webhooks/1/token") };

    assert_eq!(bench.ask("GET /channels/2", 1), NONE);
    assert_eq!(bench.ask_for(webhook, WAIT_MAX), [3]);
    assert_eq!(bench.pass(700), [2]);
    assert_eq!(bench.limiter.limits(), [Some(50), None]);
}

#[test]
fn one_overrun_takes_at_most_a_quarter_of_a_learned_limit() {
    let mut bench = Bench::new(None);
    bench.limiter.adopt([Some(1_200), None]);
    (0..9).for_each(|nth| drop(bench.ask(&format!("GET /channels/{nth}"), 1)));

    (1..=9).for_each(|nth| drop(bench.report(nth, plain(limited(LimitScope::Global, 100)))));

    assert_eq!(bench.limiter.limits()[0], Some(900));
}

#[test]
fn a_learned_limit_grows_only_after_a_minute_in_which_it_has_delayed_requests() {
    let mut bench = Bench::new(None);
    bench.limiter.adopt([Some(50), None]);
    bench.pass(60_000);
    assert_eq!(bench.limiter.limits()[0], Some(50));

    (0..51).for_each(|nth| drop(bench.ask(&format!("GET /channels/{nth}"), 1)));
    bench.pass(60_000);

    assert_eq!(bench.limiter.limits()[0], Some(55));
}

#[test]
fn a_limit_that_an_overrun_has_cut_returns_to_almost_its_old_value_within_seconds() {
    let mut bench = Bench::new(None);
    bench.limiter.adopt([Some(100), None]);
    bench.ask("GET /channels/0", 1);
    bench.report(1, plain(limited(LimitScope::Global, 100)));
    assert_eq!(bench.limiter.limits()[0], Some(75));

    (1..1_000).for_each(|nth| drop(bench.ask(&format!("GET /channels/{nth}"), 1)));
    (0..60).for_each(|_| drop(bench.pass(100)));

    assert_eq!(bench.limiter.limits()[0], Some(95));
}

#[test]
fn a_deleted_webhook_gets_one_request_a_minute() {
    let mut bench = Bench::new(None);
    let webhook = "POST /webhooks/1/token";
    bench.ask(webhook, 1);
    bench.report(1, plain(OutcomeKind::UnknownWebhook));

    bench.pass(59_000);
    assert_eq!(bench.ask(webhook, 1), NONE);
    assert_eq!(bench.refused[&2].reason, RefusalReason::UnknownWebhook);
    bench.pass(1_000);
    assert_eq!(bench.ask(webhook, 2), [3]);
}

#[test]
fn near_the_ban_a_forbidden_route_gets_one_request_a_minute_until_it_works() {
    let mut bench = Bench::new(None);
    bench.count_invalid(INVALID_NEAR - 1);
    bench.ask(MESSAGE, 2);
    assert_eq!(bench.report(1, plain(OutcomeKind::Forbidden)), [2]);

    bench.count_invalid(1);
    bench.report(2, plain(OutcomeKind::Forbidden));

    assert_eq!(bench.ask(MESSAGE, 1), NONE);
    assert_eq!(bench.refused[&3], Refusal { reason: RefusalReason::NearBan, retry_ms: 60_000 });
    assert_eq!(bench.ask("POST /channels/2/messages", 1), [4]);
    bench.pass(60_000);
    assert_eq!(bench.ask(MESSAGE, 1), [5]);
    bench.report(5, left(4, 1_000));
    assert_eq!(bench.ask(MESSAGE, 2), [6, 7]);
}

#[test]
fn copies_of_counts_add_up_once_and_end_after_ten_minutes() {
    let now = Instant::now();
    let [mut one, mut other] = [1, 2].map(|process| InvalidAnswers::new(process, now));
    (0..3).for_each(|_| one.count(now));
    other.count(now + millis(300_000));

    for _ in 0..2 {
        other.merge(&one.changed(&mut 0, now), now);
        one.merge(&other.changed(&mut 0, now), now);
    }

    assert_eq!([one.total(), other.total()], [4, 4]);
    other.forget_old(now + millis(600_000));
    assert_eq!(other.total(), 4);
    other.forget_old(now + millis(630_000));
    assert_eq!(other.total(), 1);
}

/// Sends a request to each of `count` channels, 10,000 a second. Every other one is forbidden.
fn memory_for_channels(count: u64) -> u64 {
    let mut now = Instant::now();
    let message = key(MESSAGE);
    let mut limiter = Limiter::new(None, 1, now);
    let measured = allocation_counter::measure(|| {
        for number in 0..count {
            let key = RequestKey { resource: number, ..message };
            let kind = [OutcomeKind::Success, OutcomeKind::Forbidden][number as usize % 2];
            now += Duration::from_micros(100);
            limiter.ask(ticket(number), key, WAIT_MAX, now);
            assert!(matches!(limiter.decide(now)[..], [(_, Verdict::Granted { .. })]));
            limiter.report(ticket(number), key, Outcome { kind, ..left(4, 5_000) }, now);
        }
    });
    limiter.decide(now + millis(600_000));
    assert_eq!(limiter.entries(), 0);
    measured.bytes_max
}

#[test]
fn memory_stops_growing_with_the_number_of_channels() {
    let bytes = memory_for_channels(50_000);

    assert!(bytes < 18_000_000, "{bytes}");
}

#[test]
#[ignore = "takes a minute"]
fn a_million_channels_take_less_than_50_mb() {
    let bytes = memory_for_channels(1_000_000);

    assert!(bytes < 50_000_000, "{bytes}");
}
