//! Seeded clients against limits that the limiter is not told of. Each seed runs alone and through the limiter.

use std::ops::Range;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::{load::answer, *};
use apolo_simulator::{HiddenLimit, LimitSign, RestLimits, RestRules};

/// What a limit counts, a request that runs into it, and a similar one that does not. `#` is the number of the client,
/// and `$` is a new number each time.
const LIMITS: [[&str; 3]; 7] = [
    ["GET /invites/*", "GET /invites/$", "POST /channels/#/messages $"],
    [
        "PATCH /channels/:each name",
        r#"PATCH /channels/1 {"name":$}"#,
        r#"PATCH /channels/1 {"nsfw":$}"#,
    ],
    [
        "PATCH /guilds/1/members/* nick",
        r#"PATCH /guilds/1/members/$ {"nick":1}"#,
        r#"PATCH /guilds/1/members/$ {"mute":1}"#,
    ],
    [
        "PATCH /channels/1/messages/0",
        "PATCH /channels/1/messages/0 $",
        "PATCH /channels/1/messages/$ $",
    ],
    [
        "PATCH /guilds/1/roles/0 color",
        r#"PATCH /guilds/1/roles/0 {"color":$}"#,
        r#"PATCH /guilds/1/roles/# {"color":$}"#,
    ],
    ["PATCH /guilds/2 gif", r#"PATCH /guilds/2 {"icon":"gif"}"#, r#"PATCH /guilds/2 {"icon":$}"#],
    ["POST /webhooks/0/token", "POST /webhooks/0/token $", "POST /webhooks/0/token/slack $"],
];

/// What a bucket counts, and a request with which each client has such a bucket to itself.
const BUCKETS: [[&str; 2]; 6] = [
    ["PUT /applications/7/guilds/:each/commands", "PUT /applications/7/guilds/$/commands"],
    ["POST /lobbies/:each/messages", "POST /lobbies/#/messages $"],
    ["PUT /lobbies/:each", "PUT /lobbies/$"],
    ["GET /guilds/:each/members/*", "GET /guilds/#/members/$"],
    ["PATCH /guilds/1/emojis/:each", "PATCH /guilds/1/emojis/# $"],
    ["POST /webhooks/9/:each", "POST /webhooks/9/# $"],
];

/// Sends one request after the other.
#[derive(Clone, Debug)]
struct Client {
    request: &'static str,
    /// Whether it keeps to all limits. The others ignore each 429.
    is_polite: bool,
    begins_ms: u32,
    pause_ms: u32,
    count: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    done: u64,
    errors: u32,
    took: Duration,
}

enum Step {
    Ask,
    Arrive { sent: Instant },
    Answer { sent: Instant, outcome: Outcome },
}

#[derive(Debug)]
struct Scene {
    seed: u64,
    discord: RestLimits,
    clients: Vec<Client>,
}

impl Scene {
    fn new(seed: u64) -> Self {
        use LimitSign::{Bucket, Cloudflare, Shared, User};
        let random = &mut StdRng::seed_from_u64(seed);
        let [counted, rude, polite] = *LIMITS.choose(random).unwrap();
        let [bucket, own] = *BUCKETS.choose(random).unwrap();
        // A bucket that depends on a field's value is beyond the limiter, as it is beyond the libraries.
        let signs = if counted.ends_with("gif") { 3 } else { 4 };
        let sign = *[User, Shared, Cloudflare, Bucket][..signs].choose(random).unwrap();
        let window_ms = *[3_000, 60_000, 3_600_000].choose(random).unwrap();
        let hidden = vec![
            HiddenLimit::new(counted, random.random_range(1..4), window_ms).shown_as(sign),
            HiddenLimit::new(bucket, random.random_range(1..8), random.random_range(1_000..20_000))
                .shown_as(Bucket),
        ];
        let mut clients = Vec::new();
        for (request, most) in [(rude, 10), (polite, 4), (own, 8)] {
            for _ in 0..random.random_range(1..=most) {
                clients.push(Client {
                    request,
                    is_polite: request != rude,
                    begins_ms: random.random_range(0..5_000),
                    pause_ms: if request == own { 0 } else { random.random_range(0..1_000) },
                    count: random.random_range(1..30),
                });
            }
        }
        let roomy = RestLimits::default().with(|limits| {
            limits.global = 1_000;
            limits.bucket_size = 1_000;
        });
        Self {
            seed,
            discord: roomy.with(|limits| {
                limits.hidden = hidden;
                limits.is_refilling = random.random();
            }),
            clients,
        }
    }

    fn run(&self, is_limited: bool) -> Vec<Progress> {
        let start = Instant::now();
        let mut discord = RestRules::new(self.discord.clone());
        let mut limiter = Limiter::new(None, 1, start);
        let mut ban = AddressBan::new();
        let mut all = vec![Progress::default(); self.clients.len()];
        let begins = |nth: usize| start + millis(self.clients[nth].begins_ms);
        let mut steps: BTreeMap<_, _> =
            (0..all.len()).map(|nth| ((begins(nth), nth), Step::Ask)).collect();
        while let Some(now) =
            steps.keys().next().map(|(at, _)| *at).into_iter().chain(limiter.next_wake()).min()
        {
            let mut granted = Vec::new();
            let mut ended = Vec::new();
            if let Some(due) = steps.first_entry().filter(|step| step.key().0 == now) {
                let ((_, nth), step) = due.remove_entry();
                let request = self.request(nth, all[nth].done);
                let ticket = ticket(nth as u64);
                let key = key(&request);
                match step {
                    Step::Ask if !is_limited => granted.push(nth),
                    Step::Ask if ban.admit(key, 0, now).is_err() => {
                        ended.push((nth, Outcome::LOST))
                    }
                    Step::Ask => limiter.ask(ticket, key, WAIT_MAX, now),
                    Step::Arrive { sent } => {
                        let outcome = answer(&mut discord, &request, now);
                        let at = now + self.ways(nth, all[nth].done)[1];
                        steps.insert((at, nth), Step::Answer { sent, outcome });
                    }
                    Step::Answer { sent, outcome } => {
                        let kind = ban.learn(key, outcome.kind, sent, now);
                        limiter.report(ticket, key, Outcome { kind, ..outcome }, now);
                        ended.push((nth, outcome));
                    }
                }
            }
            for (Ticket { number, .. }, verdict) in limiter.decide(now) {
                match verdict {
                    Verdict::Granted { .. } => granted.push(number as usize),
                    Verdict::Refused(_) => ended.push((number as usize, Outcome::LOST)),
                }
            }
            for nth in granted {
                let at = now + self.ways(nth, all[nth].done)[0];
                steps.insert((at, nth), Step::Arrive { sent: now });
            }
            for (nth, outcome) in ended {
                let errors = all[nth].errors + u32::from(outcome.kind != OutcomeKind::Success);
                all[nth] = Progress { done: all[nth].done + 1, errors, took: now - begins(nth) };
                if all[nth].done < self.clients[nth].count {
                    steps.insert((now + self.pause(nth, outcome), nth), Step::Ask);
                }
            }
            assert!(limiter.next_wake().is_none_or(|at| at > now), "the timer would spin");
        }
        limiter.decide(start + Duration::from_hours(3));
        assert_eq!(limiter.entries(), 0);
        all
    }

    fn request(&self, nth: usize, done: u64) -> String {
        let client = (100 + nth).to_string();
        self.clients[nth].request.replace('#', &client).replace('$', &format!("{client}{done}"))
    }

    /// The time to Discord and the time back. They are the same in both runs.
    fn ways(&self, nth: usize, done: u64) -> [Duration; 2] {
        let mixed = crc32fast::hash(format!("{} {nth} {done}", self.seed).as_bytes());
        [mixed, mixed >> 16].map(|bits| millis(50 + bits % 151))
    }

    /// A polite client knows its bucket, and sends again as soon as that is safe.
    fn pause(&self, nth: usize, outcome: Outcome) -> Duration {
        let client = &self.clients[nth];
        let bucket = &self.discord.hidden[1];
        let has_new_buckets = [BUCKETS[0][1], BUCKETS[2][1]].contains(&client.request);
        let empty = outcome
            .bucket
            .filter(|bucket| bucket.remaining == 0 && client.is_polite && !has_new_buckets);
        let steps = if self.discord.is_refilling { bucket.size - 1 } else { 0 };
        let early_ms = bucket.window_ms * steps / bucket.size;
        millis(empty.map_or(client.pause_ms, |bucket| bucket.reset_ms.saturating_sub(early_ms)))
    }
}

fn polite_clients_fare_as_alone(seeds: Range<u64>) {
    let mut failures = Vec::new();
    for seed in seeds {
        let scene = Scene::new(seed);

        let [alone, limited] = [false, true].map(|is_limited| scene.run(is_limited));

        for (nth, client) in scene.clients.iter().enumerate().filter(|(_, client)| client.is_polite)
        {
            let alone = alone[nth];
            let limited = limited[nth];
            assert_eq!(alone.errors, 0, "{client:?} is not polite in {scene:?}");
            if limited.errors > 0 || limited.took > alone.took + millis(2_000).max(alone.took / 10)
            {
                let RestLimits { hidden, is_refilling, .. } = &scene.discord;
                failures.push(format!("seed {seed}: {} took {:?} alone, but {limited:?}; {hidden:?}, refilling: {is_refilling}", client.request, alone.took));
                break;
            }
        }
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn a_client_that_keeps_to_hidden_limits_gets_no_error_and_is_hardly_slower() {
    polite_clients_fare_as_alone(0..60);
}

#[test]
#[ignore = "takes minutes"]
fn many_more_clients_that_keep_to_hidden_limits_fare_as_alone() {
    polite_clients_fare_as_alone(60..3_000);
}
