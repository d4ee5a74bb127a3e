//! Interprets Discord's limit on identifies (`session_start_limit`). Pure: the answers and their times are arguments.
//!
//! The limit applies for 24 hours from the first IDENTIFY on. Then Discord resets it, and returns `reset_after: 0`
//! until the next IDENTIFY. Every node asks Discord regularly and commits the answer. In between, the ledger counts the
//! grants. So the count of remaining identifies is Discord's figure, minus every permit that Discord may not have seen.

use std::time::Duration;

use apolo_base::model::UnixMillis;
use apolo_consensus::state::{IdentifyLedger, IdentifyLimits};
use apolo_discord::gateway::SessionStartLimit;

/// The period in which Discord counts identifies.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How often to ask for the limit.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(60 * 60);

/// Least time between two requests, even if Discord announces an earlier reset. This is soon enough: shards that wait
/// for the reset identify within a minute.
const LOOK_AT_MOST_EVERY: Duration = Duration::from_secs(15);

/// How long after the announced reset to ask, so that Discord has surely reset the limit.
const LOOK_AFTER_END: Duration = Duration::from_secs(1);

/// An answer of Discord about the limit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct LimitObservation {
    limit: SessionStartLimit,
    /// When the answer arrived.
    at: UnixMillis,
    /// How many of all grants had surely reached Discord when it answered.
    counted: u64,
}

/// The count in the ledger that is to be replaced, and the number of all grants at that time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Replaced {
    remaining: u32,
    granted: u64,
}

impl LimitObservation {
    /// Creates it from an answer that arrived `at`. `counted` is the result of [`counted`] when Discord was asked.
    pub(in crate::app::node) const fn new(
        limit: SessionStartLimit,
        at: UnixMillis,
        counted: u64,
    ) -> Self {
        Self { limit, at, counted }
    }

    /// When Discord resets the limit. If the period has not started, it ends at the earliest a day from now. It must
    /// not seem to end now, or the ledger would take it for the period that has just ended, whose count is lower.
    fn ends(&self) -> UnixMillis {
        let left = match self.limit.reset_after {
            0 => DAY,
            left => Duration::from_millis(left),
        };
        self.at.plus(left)
    }

    /// Returns the ledger's current count if it belongs to another period, so that this answer replaces it.
    pub(super) fn replaces(&self, ledger: &IdentifyLedger) -> Option<Replaced> {
        let remaining = ledger.limits().map_or(0, |limits| limits.remaining);
        let replaced = Replaced { remaining, granted: ledger.granted() };
        (!ledger.is_of_day(self.ends())).then_some(replaced)
    }

    /// The limits to commit while `granted` identifies have been granted in total.
    ///
    /// Within a period, the ledger keeps the lower count, and its own is exact. If this answer replaces the count of
    /// another period, the higher of two safe counts is used: Discord's, less all grants that it may not have seen; or
    /// the ledger's, which has counted every grant of this period, and perhaps more.
    pub(in crate::app::node) fn limits(
        &self,
        replaced: Option<Replaced>,
        granted: u64,
    ) -> IdentifyLimits {
        let seen = self.limit.remaining;
        let less = |count: u32, before: u64| {
            count.saturating_sub(u32::try_from(granted.saturating_sub(before)).unwrap_or(u32::MAX))
        };
        let remaining = replaced.map_or(seen, |ledger| {
            less(seen, self.counted).max(less(seen.min(ledger.remaining), ledger.granted))
        });
        IdentifyLimits {
            max_concurrency: self.limit.max_concurrency.max(1),
            total: self.limit.total,
            remaining,
            resets_at: self.ends(),
        }
    }

    /// How long after the answer to ask again.
    pub(super) fn look_after(&self) -> Duration {
        match self.limit.reset_after {
            0 => LOOK_EVERY,
            left => (Duration::from_millis(left).saturating_add(LOOK_AFTER_END))
                .clamp(LOOK_AT_MOST_EVERY, LOOK_EVERY),
        }
    }

    /// How long after the answer the period is surely over. `None` if it had not started.
    pub(super) fn over_after(&self) -> Option<Duration> {
        let left = Duration::from_millis(self.limit.reset_after);
        (!left.is_zero()).then(|| left.saturating_add(LOOK_AFTER_END))
    }

    /// Starts the next period without an answer from Discord: when this one must be over, `passed` after the answer,
    /// and no other node has had a newer answer. Otherwise shards that wait for the reset would also have to wait for
    /// the API.
    ///
    /// Grants since the answer may belong to either period, and are counted in the new one.
    pub(super) fn next_day(
        &self,
        passed: Duration,
        now: UnixMillis,
        ledger: &IdentifyLedger,
    ) -> Option<Self> {
        let over = self.over_after().is_some_and(|over| passed >= over);
        let limit = SessionStartLimit { remaining: self.limit.total, reset_after: 0, ..self.limit };
        let next = Self { limit, at: now, counted: self.counted };
        (over && ledger.is_of_day(self.ends())).then_some(next)
    }
}

/// How many of all grants have surely led to an IDENTIFY that reached Discord. A bucket stays taken for at least 5 s
/// after its last IDENTIFY.
pub(super) fn counted(ledger: &IdentifyLedger) -> u64 {
    ledger.granted().saturating_sub(ledger.taken().count() as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tokio::time::Instant;

    use super::*;
    use apolo_base::model::{Epoch, ShardId};
    use apolo_consensus::state::IdentifyPurpose;
    use apolo_shards::identify::limiter::{IdentifyRateLimiter, WaitingShard};

    const MINUTE: Duration = Duration::from_secs(60);
    const TOTAL: u32 = 100;
    /// A tenth of the limit is reserved for shards that lose their session.
    const PERMITTED: usize = 90;
    const BUCKETS: u32 = 16;

    /// Discord's side of the limit.
    #[derive(Debug)]
    struct Discord {
        remaining: u32,
        ends: Option<Duration>,
        /// When each period started, which is its first IDENTIFY.
        days: Vec<Duration>,
    }

    impl Discord {
        fn renew(&mut self, now: Duration) {
            if self.ends.is_some_and(|ends| now >= ends) {
                self.remaining = TOTAL;
                self.ends = None;
            }
        }

        fn identify(&mut self, now: Duration) {
            self.renew(now);
            assert!(self.remaining > 0, "Discord would reset the token");
            self.remaining -= 1;
            if self.ends.is_none() {
                self.ends = Some(now + DAY);
                self.days.push(now);
            }
        }

        fn limit(&mut self, now: Duration) -> SessionStartLimit {
            self.renew(now);
            let left = self.ends.map_or(0, |ends| (ends - now).as_millis() as u64);
            SessionStartLimit {
                total: TOTAL,
                remaining: self.remaining,
                reset_after: left,
                max_concurrency: BUCKETS,
            }
        }
    }

    #[derive(Clone, Copy, Debug)]
    enum Event {
        /// A node asks Discord.
        Look(usize),
        /// The request arrives at Discord.
        Asked { node: usize, counted: u64 },
        /// A node's commit takes effect. It was based on this number of grants.
        Commit { sighting: LimitObservation, replaces: Option<Replaced>, granted: u64 },
        /// This many shards want to identify.
        Ask(u32),
        /// An IDENTIFY reaches Discord.
        Identify(ShardId),
        /// The leader's loop wakes.
        Wake,
    }

    /// A cluster whose nodes have different clocks, its ledger, and Discord.
    struct World {
        started: Instant,
        now: Duration,
        /// How far each node's clock is ahead.
        clocks: Vec<Duration>,
        /// How long each message takes.
        travel: Duration,
        /// Whether the API answers.
        answers: fn(Duration) -> bool,
        last: Vec<Option<(Duration, LimitObservation)>>,
        discord: Discord,
        ledger: IdentifyLedger,
        limiter: IdentifyRateLimiter,
        events: BTreeMap<(Duration, u64), Event>,
        count: u64,
        grants: Vec<Duration>,
    }

    impl World {
        /// The shards ask for permits some time after the first node has started. Each further node starts `apart`
        /// later.
        fn new(clocks: Vec<Duration>, travel: Duration, apart: Duration, shards: u32) -> Self {
            let mut ledger = IdentifyLedger::default();
            ledger.prove();
            let mut world = Self {
                started: Instant::now(),
                now: Duration::ZERO,
                last: vec![None; clocks.len()],
                clocks,
                travel,
                answers: |_| true,
                discord: Discord { remaining: TOTAL, ends: None, days: Vec::new() },
                ledger,
                limiter: IdentifyRateLimiter::new(Duration::ZERO),
                events: BTreeMap::new(),
                count: 0,
                grants: Vec::new(),
            };
            // Not after a full hour, when the first node asks Discord.
            let asks = MINUTE * 25;
            world.plan(Duration::ZERO, Event::Look(0));
            world.plan(asks, Event::Ask(shards));
            for node in 1..world.clocks.len() {
                world.plan(asks + apart * node as u32, Event::Look(node));
            }
            world
        }

        fn plan(&mut self, after: Duration, event: Event) {
            self.count += 1;
            self.events.insert((self.now + after, self.count), event);
        }

        fn run_until(&mut self, end: Duration) {
            while let Some(((at, _), event)) = self.events.pop_first() {
                if at >= end {
                    return;
                }
                self.now = at;
                self.happen(event);
                self.lead();
            }
        }

        fn clock(&self, node: usize) -> UnixMillis {
            UnixMillis(1_800_000_000_000).plus(self.now + self.clocks[node])
        }

        fn happen(&mut self, event: Event) {
            match event {
                Event::Look(node) => {
                    let counted = counted(&self.ledger);
                    self.plan(self.travel, Event::Asked { node, counted });
                }
                Event::Asked { node, counted } => {
                    let at = self.clock(node);
                    let sighting = if (self.answers)(self.now) {
                        let limit = self.discord.limit(self.now);
                        Some(LimitObservation::new(limit, at, counted))
                    } else {
                        self.last[node].and_then(|(seen, last)| {
                            last.next_day(self.now - seen, at, &self.ledger)
                        })
                    };
                    let Some(sighting) = sighting else {
                        return self.plan(MINUTE / 4, Event::Look(node));
                    };
                    self.last[node] = Some((self.now, sighting));
                    self.plan(sighting.look_after(), Event::Look(node));
                    let replaces = sighting.replaces(&self.ledger);
                    let granted = self.ledger.granted();
                    self.plan(self.travel, Event::Commit { sighting, replaces, granted });
                }
                Event::Commit { sighting, replaces, granted } => {
                    self.ledger.observe(sighting.limits(replaces, granted));
                    let now = self.ledger.granted();
                    if replaces.is_some() && now != granted {
                        self.plan(self.travel, Event::Commit { sighting, replaces, granted: now });
                    }
                }
                Event::Ask(shards) => {
                    for shard in (0..shards).map(ShardId) {
                        let epoch = Epoch::default();
                        let purpose = IdentifyPurpose::Start;
                        self.limiter.ask(WaitingShard { shard, epoch, purpose });
                    }
                }
                Event::Identify(shard) => {
                    self.discord.identify(self.now);
                    let ready = self.started + self.now + self.travel;
                    self.limiter.answered(ready, shard.0 % BUCKETS, shard);
                }
                Event::Wake => {}
            }
        }

        /// Does what the leader does after each change.
        fn lead(&mut self) {
            let now = self.started + self.now;
            let steps = self.limiter.steps(now, &self.ledger);
            self.ledger.reopen(&steps.reopen);
            for request in steps.grant {
                self.ledger.grant(request.shard, request.purpose).expect("it was planned");
                self.limiter.granted(now, request.shard.0 % BUCKETS, request.shard);
                self.grants.push(self.now);
                self.plan(self.travel, Event::Identify(request.shard));
            }
            if let Some(wake) = self.limiter.wakes_at(now) {
                self.plan(wake - now, Event::Wake);
            }
        }

        /// The number of grants in the first minute of each period.
        fn in_time(&self) -> Vec<usize> {
            let first = |begins: &Duration| {
                // The first IDENTIFY of a period was granted a moment before it.
                let minute = *begins - self.travel..*begins + MINUTE;
                self.grants.iter().filter(|at| minute.contains(*at)).count()
            };
            self.discord.days.iter().map(first).collect()
        }
    }

    #[test]
    fn three_nodes_grant_every_permitted_identify_within_a_minute_of_each_days_start() {
        let clocks: [[u64; 3]; 4] =
            [[0, 0, 0], [0, 2, 59], [0, 61, 600], [0, 3 * 3_600, 26 * 3_600]];
        for (clocks, travel_ms) in clocks.into_iter().zip([1, 20, 150, 400]) {
            let clocks = clocks.map(Duration::from_secs).to_vec();
            // The other nodes ask while shards identify, or long after.
            for apart in [MINUTE / 9, MINUTE * 13] {
                let travel = Duration::from_millis(travel_ms);
                let mut world = World::new(clocks.clone(), travel, apart, 300);

                world.run_until(3 * DAY);

                assert_eq!(world.in_time(), [PERMITTED; 3], "{travel:?}, {apart:?} apart");
                let begins = &world.discord.days;
                let late = begins.windows(2).map(|days| days[1] - days[0] - DAY).max();
                assert!(late < Some(MINUTE / 2), "{late:?} without an identify");
            }
        }
    }

    #[test]
    fn a_day_begins_without_the_api_too() {
        let mut world = World::new(vec![Duration::ZERO; 3], Duration::from_millis(20), MINUTE, 180);
        world.answers = |now| now < DAY / 2;

        world.run_until(2 * DAY);

        assert_eq!(world.in_time(), [PERMITTED; 2]);
    }

    #[test]
    fn an_identify_that_discord_may_not_have_counted_yet_stays_spent() {
        let limit = SessionStartLimit {
            total: TOTAL,
            remaining: 80,
            reset_after: 3_600_000,
            max_concurrency: BUCKETS,
        };
        let mut ledger = IdentifyLedger::default();
        ledger.prove();
        let yesterday = LimitObservation::new(limit, UnixMillis(0), 0);
        ledger.observe(yesterday.limits(None, 0));
        let asked = counted(&ledger);
        ledger.grant(ShardId(0), IdentifyPurpose::Start).unwrap();

        let today = LimitObservation::new(limit, UnixMillis(0).plus(DAY), asked);

        assert_eq!(yesterday.replaces(&ledger), None);
        let replaced = today.replaces(&ledger);
        assert!(replaced.is_some());
        assert_eq!(today.limits(replaced, ledger.granted()).remaining, 79);
    }
}
