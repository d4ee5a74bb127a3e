//! Decides when a bucket can be used again, and which shard is next. It reads no clock: the time is an argument.
//!
//! The replicated [`IdentifyLedger`] contains which buckets are in use. For how long they stay so is measured here, by
//! the leader's monotonic clock. Discord allows one IDENTIFY for each bucket in 5 seconds. The times below are longer,
//! because only the time at which an IDENTIFY was sent is known, not the time at which it arrived.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use apolo_base::hooks::{PlantedFault, is_planted};
use apolo_base::model::{Epoch, ShardId};
use apolo_consensus::state::{IdentifyLedger, IdentifyPurpose};

/// How long after the proposal of its grant a permit is valid. Later, another node may lead.
///
/// With syncs of 500 ms, a commit takes 1 s, and may wait as long for the one before it. The rest is for a node that
/// is busy with other shards' guilds: a permit that expires costs an identify, and two turns of its bucket.
pub const PERMIT_LIFETIME: Duration = Duration::from_secs(3);

/// The time from the receipt of READY to the next IDENTIFY in the same bucket. Discord received the first IDENTIFY
/// before it sent READY, so at least 5 seconds have passed for Discord, however long the messages took. The rest is for
/// a clock that runs 2 % fast, as while a time service corrects it.
pub const ANSWERED_PERIOD: Duration = Duration::from_millis(5_110);

/// The time from an IDENTIFY to the next one in the same bucket if no READY comes: Discord's 5 seconds, and 2 more in
/// case the IDENTIFY was delayed on its way or in a queue at Discord. On a busy machine, the simulator received one
/// 0.23 s after it was sent, so a margin of 0.2 s was too short.
pub const BUCKET_PERIOD: Duration = Duration::from_secs(7);

/// How long a new leader keeps a bucket closed that its predecessor granted: [`PERMIT_LIFETIME`], and then
/// [`BUCKET_PERIOD`].
pub const TAKEOVER_WAIT: Duration = Duration::from_secs(10);

/// A shard that waits for permission to identify.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WaitingShard {
    /// The shard.
    pub shard: ShardId,
    /// Its owner's epoch.
    pub epoch: Epoch,
    /// Whether it starts its first session or recovers from the loss of one.
    pub purpose: IdentifyPurpose,
}

/// What the leader should propose now, in this order.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct IdentifySteps {
    /// Buckets that can be used again.
    pub reopen: Vec<u32>,
    /// Requests that can be granted once these buckets are open.
    pub grant: Vec<WaitingShard>,
}

/// Measures how long each bucket stays closed, and keeps the waiting requests.
#[derive(Debug)]
pub struct IdentifyRateLimiter {
    waiting: BTreeMap<ShardId, WaitingShard>,
    closed: BTreeMap<u32, UsedBucket>,
    spawn_delay: Duration,
    last_grant: Option<Instant>,
}

/// A bucket that is in use.
#[derive(Clone, Copy, Debug)]
struct UsedBucket {
    /// The shard of the last grant. `None` if another leader granted it, or this node before a restart.
    by: Option<ShardId>,
    until: Instant,
}

impl IdentifyRateLimiter {
    /// Creates a limiter. In addition to Discord's rules, it leaves at least `spawn_delay` between two identifies.
    #[must_use]
    pub const fn new(spawn_delay: Duration) -> Self {
        Self { waiting: BTreeMap::new(), closed: BTreeMap::new(), spawn_delay, last_grant: None }
    }

    /// Creates a limiter with the same waiting requests, but without knowing when each bucket was last used.
    #[must_use]
    pub fn restarted(&self, spawn_delay: Duration) -> Self {
        Self { waiting: self.waiting.clone(), ..Self::new(spawn_delay) }
    }

    /// Adds a request. It replaces an earlier one of the same shard.
    pub fn ask(&mut self, request: WaitingShard) {
        self.waiting.insert(request.shard, request);
    }

    /// Removes a shard's request.
    pub fn withdraw(&mut self, shard: ShardId) {
        self.waiting.remove(&shard);
    }

    /// What can be done at `now`. In each bucket, the lowest shard is next.
    pub fn steps(&mut self, now: Instant, ledger: &IdentifyLedger) -> IdentifySteps {
        let wait =
            if is_planted(PlantedFault::ForgottenBuckets) { Duration::ZERO } else { TAKEOVER_WAIT };
        for bucket in ledger.taken() {
            // A bucket taken under another leader, or before a restart.
            self.closed.entry(bucket).or_insert(UsedBucket { by: None, until: now + wait });
        }
        let mut ahead = ledger.clone();
        let reopen: Vec<u32> = ledger.taken().filter(|bucket| self.is_open(*bucket, now)).collect();
        ahead.reopen(&reopen);
        IdentifySteps { grant: self.grants(now, &mut ahead), reopen }
    }

    /// Records a grant. Its permit is valid for at most [`PERMIT_LIFETIME`] from `now`.
    pub fn granted(&mut self, now: Instant, bucket: u32, shard: ShardId) {
        self.waiting.remove(&shard);
        self.last_grant = Some(now);
        let until = now + PERMIT_LIFETIME + BUCKET_PERIOD;
        self.closed.insert(bucket, UsedBucket { by: Some(shard), until });
    }

    /// Records that `shard` sent its IDENTIFY no later than `now`.
    pub fn sent(&mut self, now: Instant, bucket: u32, shard: ShardId) {
        self.open_by(bucket, shard, now + BUCKET_PERIOD);
    }

    /// Records that `shard` received its READY no later than `now`.
    pub fn answered(&mut self, now: Instant, bucket: u32, shard: ShardId) {
        self.open_by(bucket, shard, now + ANSWERED_PERIOD);
    }

    /// Ignores reports of shards that were not the last to use the bucket, because they come too late.
    fn open_by(&mut self, bucket: u32, shard: ShardId, until: Instant) {
        if let Some(closed) = self.closed.get_mut(&bucket)
            && closed.by == Some(shard)
        {
            closed.until = closed.until.min(until);
        }
    }

    /// When [`IdentifyRateLimiter::steps`] may return something new, even if the state does not change.
    #[must_use]
    pub fn wakes_at(&self, now: Instant) -> Option<Instant> {
        if self.waiting.is_empty() {
            return None;
        }
        let delayed = self.last_grant.map(|last| last + self.spawn_delay);
        self.closed.values().map(|closed| closed.until).chain(delayed).filter(|at| *at > now).min()
    }

    /// The number of waiting shards.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    fn is_open(&self, bucket: u32, now: Instant) -> bool {
        self.closed.get(&bucket).is_none_or(|closed| closed.until <= now)
    }

    fn grants(&self, now: Instant, ahead: &mut IdentifyLedger) -> Vec<WaitingShard> {
        let mut grants = Vec::new();
        let too_soon = self.last_grant.is_some_and(|last| now < last + self.spawn_delay);
        if too_soon {
            return grants;
        }
        for request in self.waiting.values() {
            if ahead.grant(request.shard, request.purpose).is_err() {
                continue;
            }
            grants.push(*request);
            if !self.spawn_delay.is_zero() {
                break;
            }
        }
        grants
    }
}

/// How long it takes to identify this many shards within Discord's limits.
#[must_use]
pub fn identify_time(shards: u32, max_concurrency: u32) -> Duration {
    let waves = shards.div_ceil(max_concurrency.max(1));
    ANSWERED_PERIOD * waves.saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{ShardTotal, UnixMillis};
    use apolo_consensus::state::{GatewayLimits, IdentifyLimits};

    /// A limiter with a ledger whose token is proven, and a record of all identifies.
    struct Fixture {
        limiter: IdentifyRateLimiter,
        ledger: IdentifyLedger,
        now: Instant,
        sent: Vec<(Duration, u32)>,
        started: Instant,
    }

    impl Fixture {
        fn new(max_concurrency: u32, spawn_delay: Duration) -> Self {
            let now = Instant::now();
            let mut ledger = IdentifyLedger::default();
            let limits = IdentifyLimits {
                max_concurrency,
                total: 1_000,
                remaining: 1_000,
                resets_at: UnixMillis(1),
            };
            let recommended = ShardTotal::ONE;
            ledger.observe(GatewayLimits { url: String::new(), recommended, limits }.limits);
            ledger.prove();
            let limiter = IdentifyRateLimiter::new(spawn_delay);
            Self { limiter, ledger, now, sent: Vec::new(), started: now }
        }

        fn ask(&mut self, shards: impl IntoIterator<Item = u32>) {
            for shard in shards {
                let shard = ShardId(shard);
                let request = WaitingShard {
                    shard,
                    epoch: Epoch::default(),
                    purpose: IdentifyPurpose::Start,
                };
                self.limiter.ask(request);
            }
        }

        /// Does everything that is due, sends each IDENTIFY after `travel`, and returns the shards that got a permit.
        fn step(&mut self, travel: Duration) -> Vec<u32> {
            let steps = self.limiter.steps(self.now, &self.ledger);
            self.ledger.reopen(&steps.reopen);
            for request in &steps.grant {
                let bucket = self.ledger.check(request.shard, request.purpose).unwrap();
                self.ledger.grant(request.shard, request.purpose).unwrap();
                self.limiter.granted(self.now, bucket, request.shard);
                self.limiter.sent(self.now + travel, bucket, request.shard);
                self.sent.push((self.now + travel - self.started, bucket));
            }
            steps.grant.iter().map(|request| request.shard.0).collect()
        }

        fn run(&mut self) {
            while self.limiter.waiting() > 0 {
                self.step(Duration::ZERO);
                if let Some(at) = self.limiter.wakes_at(self.now) {
                    self.now = at;
                }
            }
        }
    }

    #[test]
    fn a_wave_uses_every_bucket_once_the_lower_shard_first() {
        let mut fixture = Fixture::new(4, Duration::ZERO);
        fixture.ask((0..12).rev());

        assert_eq!(fixture.step(Duration::ZERO), [0, 1, 2, 3]);
        assert_eq!(fixture.step(Duration::ZERO), [0_u32; 0]);
        fixture.now += BUCKET_PERIOD;
        assert_eq!(fixture.step(Duration::ZERO), [4, 5, 6, 7]);
    }

    #[test]
    fn no_bucket_is_used_twice_within_discords_five_seconds() {
        let mut fixture = Fixture::new(16, Duration::ZERO);
        fixture.ask(0..448);

        fixture.run();

        let mut last = BTreeMap::new();
        for (at, bucket) in &fixture.sent {
            if let Some(before) = last.insert(bucket, *at) {
                assert!(*at - before >= Duration::from_secs(5), "bucket {bucket}");
            }
        }
        assert_eq!(fixture.sent.len(), 448);
        assert_eq!(fixture.sent.last().map(|(at, _)| *at), Some(BUCKET_PERIOD * 27));
    }

    #[test]
    fn an_identify_that_was_sent_late_closes_its_bucket_from_then_on() {
        let mut fixture = Fixture::new(1, Duration::ZERO);
        fixture.ask(0..2);
        fixture.step(PERMIT_LIFETIME);

        fixture.now += BUCKET_PERIOD;
        assert_eq!(fixture.step(Duration::ZERO), [0_u32; 0]);
        fixture.now += PERMIT_LIFETIME;
        assert_eq!(fixture.step(Duration::ZERO), [1]);
    }

    #[test]
    fn a_ready_opens_its_bucket_five_seconds_later() {
        let mut fixture = Fixture::new(1, Duration::ZERO);
        fixture.ask(0..3);
        fixture.step(Duration::ZERO);

        let ready = fixture.now + Duration::from_millis(40);
        fixture.limiter.answered(ready, 0, ShardId(0));

        fixture.now = ready + ANSWERED_PERIOD;
        assert_eq!(fixture.step(Duration::ZERO), [1]);
        assert!(fixture.sent[1].0 - Duration::from_millis(40) >= Duration::from_secs(5));
    }

    #[test]
    fn a_clock_that_runs_fast_still_leaves_five_seconds_between_identifies() {
        let mut fixture = Fixture::new(1, Duration::ZERO);
        fixture.ask(0..2);
        fixture.step(Duration::ZERO);

        fixture.limiter.answered(fixture.now, 0, ShardId(0));

        fixture.now += Duration::from_secs(5).mul_f64(1.02);
        assert_eq!(fixture.step(Duration::ZERO), [0_u32; 0]);
    }

    #[test]
    fn an_identify_that_discord_took_late_keeps_its_bucket_closed_from_then_on() {
        let mut fixture = Fixture::new(1, Duration::ZERO);
        fixture.ask(0..2);
        fixture.step(Duration::ZERO);

        let taken = fixture.now + Duration::from_millis(233);
        fixture.limiter.answered(taken, 0, ShardId(0));

        fixture.now = taken + Duration::from_secs(5);
        assert_eq!(fixture.step(Duration::ZERO), [0_u32; 0], "the clocks' allowance");
        fixture.now = taken + ANSWERED_PERIOD;
        assert_eq!(fixture.step(Duration::ZERO), [1]);
    }

    #[test]
    fn a_ready_that_took_long_neither_keeps_its_bucket_closed_nor_opens_it_for_a_later_one() {
        let mut fixture = Fixture::new(1, Duration::ZERO);
        fixture.ask(0..3);
        fixture.step(Duration::ZERO);
        fixture.now += BUCKET_PERIOD;
        assert_eq!(fixture.step(Duration::ZERO), [1], "the IDENTIFY was sent long enough ago");

        fixture.limiter.answered(fixture.now, 0, ShardId(0));

        fixture.now += ANSWERED_PERIOD;
        assert_eq!(fixture.step(Duration::ZERO), [0_u32; 0], "the word was of the first IDENTIFY");
    }

    #[test]
    fn a_new_leader_waits_for_buckets_that_it_has_not_granted_itself() {
        let mut fixture = Fixture::new(2, Duration::ZERO);
        fixture.ledger.grant(ShardId(0), IdentifyPurpose::Start).unwrap();
        fixture.ask(0..4);

        assert_eq!(fixture.step(Duration::ZERO), [1]);
        fixture.now += TAKEOVER_WAIT - Duration::from_millis(1);
        assert!(!fixture.step(Duration::ZERO).contains(&0));
        fixture.now += Duration::from_millis(1);
        assert_eq!(fixture.step(Duration::ZERO), [0]);
    }

    #[test]
    fn a_spawn_delay_spaces_identifies_even_over_buckets() {
        let mut fixture = Fixture::new(16, Duration::from_secs(1));
        fixture.ask(0..4);

        fixture.run();

        let times: Vec<u64> = fixture.sent.iter().map(|(at, _)| at.as_secs()).collect();
        assert_eq!(times, [0, 1, 2, 3]);
    }

    #[test]
    fn a_withdrawn_request_is_not_granted() {
        let mut fixture = Fixture::new(4, Duration::ZERO);
        fixture.ask(0..2);

        fixture.limiter.withdraw(ShardId(0));

        assert_eq!(fixture.step(Duration::ZERO), [1]);
    }
}
