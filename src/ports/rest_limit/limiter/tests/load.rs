//! Seeded bots against the simulator's rate limits, with delays on the way, in simulated time.

use std::net::Ipv4Addr;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::rest_limit::WaitUnit;
use apolo_simulator::{RestAttempt, RestLimits, RestRules};

/// The most time that a request or an answer is on its way, in milliseconds.
const DELAY_MS_MAX: u32 = 90;

/// A bot's load.
struct Load {
    fixed: Option<u32>,
    discord: RestLimits,
    per_second: u32,
    seconds: u32,
    /// The share of answers that never arrive.
    losses: f64,
    request: fn(&mut StdRng) -> String,
}

enum Step {
    Ask,
    Arrive(u64),
    Answer(u64, Outcome),
}

/// What has happened to a request.
#[derive(Debug)]
struct Fate {
    request: String,
    asked: Duration,
    granted: Option<Duration>,
    is_refused: bool,
    answer: Option<(Duration, Outcome)>,
}

impl Load {
    /// Requests for ever new channels, at a Discord with this global limit.
    fn spread(global: u32, is_sliding: bool, per_second: u32, seconds: u32) -> Self {
        Self {
            fixed: None,
            discord: RestLimits::default().with(|limits| {
                limits.global = global;
                limits.is_sliding = is_sliding;
            }),
            per_second,
            seconds,
            losses: 0.0,
            request: |random| format!("POST /channels/{}/messages", random.random::<u32>()),
        }
    }

    fn run(&self, seed: u64) -> Vec<Fate> {
        let start = Instant::now();
        let mut random = StdRng::seed_from_u64(seed);
        let mut limiter = Limiter::new(self.fixed, 1, start);
        let mut discord = RestRules::new(self.discord.clone());
        let mut fates = Vec::<Fate>::new();
        let mut steps = BTreeMap::new();
        steps.insert((start, 0), Step::Ask);
        while let Some(now) =
            steps.keys().next().map(|(at, _)| *at).into_iter().chain(limiter.next_wake()).min()
        {
            let delay = |random: &mut StdRng| now + millis(random.random_range(0..=DELAY_MS_MAX));
            match steps.first_entry().filter(|step| step.key().0 == now).map(|step| step.remove()) {
                Some(Step::Ask) => {
                    let request = (self.request)(&mut random);
                    let asked = now - start;
                    limiter.ask(ticket(fates.len() as u64), key(&request), WAIT_MAX, now);
                    fates.push(Fate {
                        request,
                        asked,
                        granted: None,
                        is_refused: false,
                        answer: None,
                    });
                    let gap = random.random_range(0.0..2.0) / f64::from(self.per_second);
                    if asked.as_secs() < self.seconds.into() {
                        steps.insert((now + Duration::from_secs_f64(gap), u64::MAX), Step::Ask);
                    }
                }
                Some(Step::Arrive(number)) => {
                    let fate = &mut fates[number as usize];
                    let outcome = answer(&mut discord, &fate.request, now);
                    fate.answer = Some((now - start, outcome));
                    if !random.random_bool(self.losses) {
                        steps.insert((delay(&mut random), number), Step::Answer(number, outcome));
                    }
                }
                Some(Step::Answer(number, outcome)) => {
                    if outcome.is_invalid() {
                        limiter.invalid.count(now);
                    }
                    let key = key(&fates[number as usize].request);
                    limiter.report(ticket(number), key, outcome, now);
                }
                None => {}
            }
            for (Ticket { number, .. }, verdict) in limiter.decide(now) {
                let fate = &mut fates[number as usize];
                assert!(fate.granted.is_none() && !fate.is_refused, "a second verdict: {fate:?}");
                assert!(now - start <= fate.asked + WAIT_MAX, "a late verdict: {fate:?}");
                fate.is_refused = matches!(verdict, Verdict::Refused(_));
                if !fate.is_refused {
                    fate.granted = Some(now - start);
                    steps.insert((delay(&mut random), number), Step::Arrive(number));
                }
            }
            assert!(limiter.next_wake().is_none_or(|at| at > now), "the timer would spin");
        }
        assert!(fates.iter().all(|fate| fate.is_refused || fate.granted.is_some()));
        limiter.decide(start + Duration::from_hours(2));
        assert_eq!(limiter.entries(), 0);
        fates
    }
}

pub(super) fn answer(discord: &mut RestRules, request: &str, now: Instant) -> Outcome {
    let (method, path) = request.split_once(' ').unwrap();
    let (path, body) = path.split_once(' ').unwrap_or((path, ""));
    // Webhooks are called as Discord shows them, without a version.
    let is_unversioned = path.starts_with("/webhooks");
    let unit = if is_unversioned { WaitUnit::Milliseconds } else { WaitUnit::Seconds };
    let attempt = RestAttempt { method, path, body: body.as_bytes(), is_unversioned };
    let ruling = discord.judge(attempt, (Ipv4Addr::LOCALHOST.into(), true), now);
    let (status, body) = ruling.refusal.unwrap_or_default();
    Outcome::of(status, &ruling.headers, body.as_bytes(), unit)
}

/// How many requests have reached Discord within these seconds, and got an answer of a `wanted` kind.
fn count(fates: &[Fate], seconds: std::ops::Range<u32>, wanted: fn(OutcomeKind) -> bool) -> u32 {
    let answers = fates.iter().filter_map(|fate| fate.answer);
    let within = answers.filter(|(at, _)| seconds.contains(&(at.as_secs() as u32)));
    within.filter(|(_, outcome)| wanted(outcome.kind)).count() as u32
}

fn is_success(kind: OutcomeKind) -> bool {
    kind == OutcomeKind::Success
}

fn is_429(kind: OutcomeKind) -> bool {
    matches!(kind, OutcomeKind::Limited { .. })
}

#[test]
fn a_bot_below_its_raised_limit_never_waits() {
    let fates = Load::spread(1_200, true, 1_000, 4).run(1);

    assert!(fates.iter().all(|fate| fate.granted == Some(fate.asked)));
    assert_eq!(count(&fates, 0..9, is_429), 0);
}

#[test]
fn a_set_limit_is_never_exceeded_and_mostly_used() {
    for (seed, limit, seconds) in [(1, 50, 30), (2, 50, 30), (3, 50, 30), (4, 1_200, 4)] {
        let load = Load::spread(limit, seed % 2 == 0, 3 * limit, seconds);

        let fates = Load { fixed: Some(limit), ..load }.run(seed);

        let mut grants: Vec<_> = fates.iter().filter_map(|fate| fate.granted).collect();
        grants.sort_unstable();
        let spans = grants.windows(limit as usize + 1).map(|all| all[limit as usize] - all[0]);
        assert!(spans.min().unwrap() >= global::WINDOW, "seed {seed}");
        assert_eq!(count(&fates, 0..99, is_429), 0, "seed {seed}");
        let used = count(&fates, 0..seconds, is_success);
        assert!(used >= limit * seconds * 85 / 100, "seed {seed}: {used}");
    }
}

fn learns(limit: u32, seconds: u32, seed: u64) {
    let fates = Load::spread(limit, seed.is_multiple_of(2), 3 * limit, seconds).run(seed);

    let [used, refused] = [is_success, is_429].map(|kind| count(&fates, 2..seconds, kind));
    assert!(used >= limit * (seconds - 2) * 85 / 100, "seed {seed}: {used} of {limit} a second");
    assert!(refused * 100 < used, "seed {seed}: {refused} of {used}");
}

#[test]
fn a_learned_limit_is_mostly_used_and_rarely_exceeded() {
    for (seed, limit, seconds) in [(1, 50, 70), (2, 50, 70), (3, 1_200, 6), (4, 1_200, 6)] {
        learns(limit, seconds, seed);
    }
}

#[test]
#[ignore = "takes minutes"]
fn a_learned_limit_stays_right_for_long() {
    for seed in 0..4 {
        learns(50, 1_200, seed);
        learns(1_200, 200, seed);
    }
}

#[test]
fn a_flooded_channel_draws_no_429_and_delays_no_other() {
    let request = |random: &mut StdRng| {
        let channel = if random.random_bool(0.8) { 1 } else { random.random::<u32>() };
        format!("POST /channels/{channel}/messages")
    };
    for seed in 0..12 {
        let mut load = Load { request, ..Load::spread(1_000, false, 4 << (seed % 4), 40) };
        load.discord.bucket_ms = [1_000, 5_000, 250][seed as usize % 3];

        let fates = load.run(seed);

        assert_eq!(count(&fates, 0..99, is_429), 0, "seed {seed}");
        let (flood, others): (Vec<_>, _) =
            fates.into_iter().partition(|fate| fate.request == MESSAGE);
        assert!(others.iter().all(|fate| fate.granted == Some(fate.asked)), "seed {seed}");
        assert!(flood.iter().filter_map(|fate| fate.granted).is_sorted(), "seed {seed}");
        let room = 5 * 40_000 / (load.discord.bucket_ms as usize + 3 * DELAY_MS_MAX as usize);
        let sent = flood.iter().filter(|fate| !fate.is_refused).count();
        assert!(sent >= room.min(flood.len()) * 9 / 10, "seed {seed}: {sent} of {room}");
    }
}

#[test]
fn a_flood_of_different_ids_in_one_bucket_draws_no_429_and_uses_each_refill() {
    let request = |random: &mut StdRng| format!("GET /users/{}", random.random::<u32>());
    for seed in 0..12 {
        let mut load = Load { request, ..Load::spread(1_000, false, 12, 20) };
        load.discord.bucket_ms = [1_000, 5_000, 2_500][seed as usize % 3];
        load.discord.is_refilling = seed % 2 == 0;

        let fates = load.run(seed);

        assert_eq!(count(&fates, 0..99, is_429), 0, "seed {seed}");
        let sent = count(&fates, 0..20, is_success);
        let room = 5 * 20_000 / load.discord.bucket_ms;
        assert!(sent >= room || !load.discord.is_refilling, "seed {seed}: {sent} of {room}");
    }
}

/// [`Load::run`] checks the verdicts, and that nothing is left.
#[test]
fn every_request_gets_one_verdict_in_time_whatever_discord_answers() {
    let request = |random: &mut StdRng| {
        let id = random.random_range(1..5);
        match random.random_range(0..5) {
            0 => format!("PUT /channels/{id}/messages/1/reactions/a/@me"),
            1 => format!("DELETE /channels/{id}/messages/1/reactions/a/@me"),
            2 => format!("POST /webhooks/{id}/token"),
            3 => "GET /users/@me".to_owned(),
            _ => format!("POST /channels/{id}/messages"),
        }
    };
    for seed in 0..12 {
        let mut load = Load { request, losses: 0.05, ..Load::spread(20, seed < 6, 60, 15) };
        load.fixed = (seed % 2 == 0).then_some(20);
        load.discord.forbidden_channels = vec![2];
        load.discord.busy_channels = vec![3];
        load.discord.deleted_webhooks = vec![1];

        let fates = load.run(seed);

        assert!(count(&fates, 0..99, is_success) > 50, "seed {seed}");
    }
}

#[test]
fn a_bot_that_is_forbidden_for_twenty_minutes_is_not_banned() {
    // No channel comes twice, so that only the last threshold helps.
    let mut load = Load::spread(1_200, false, 25, 1_200);
    load.discord.is_all_forbidden = true;

    let fates = load.run(1);

    let times = fates.iter().filter_map(|fate| Some(fate.answer?.0));
    let mut times: Vec<_> = times.collect();
    times.sort_unstable();
    let shortest = times.windows(9_000).map(|all| all[8_999] - all[0]).min().unwrap();
    assert!(shortest > Duration::from_secs(600), "{shortest:?}");
    assert_eq!(count(&fates, 0..9_999, is_429), 0);
}
