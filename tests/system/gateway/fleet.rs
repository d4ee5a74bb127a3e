//! A bot's shards against one simulator. A reader of each shard records what comes.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, Mutex},
    time::Duration,
};

use apolo::{
    ShardId, ShardTotal, Token,
    gateway::{
        Backoff, ConnectionPhase, ConnectionStatus, Connector, DiscordRest, Exit, FeedLimits,
        GatewayOptions, Handles, Hosts, IdentifyProfile, Intents, Permit, PermitError, Permits,
        RestLimits, Stop,
    },
    simulator::{
        EdgeOptions, Injection, Options as SimulatorOptions, Rule, SessionTruth, Simulator, Truth,
    },
};
use futures_util::{FutureExt as _, future::BoxFuture};
use harness::holds_within;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use url::Url;

use super::account::Account;

/// The time limit of each wait.
const DEADLINE: Duration = Duration::from_secs(60);

/// After a fault, this many new events prove that a shard's stream goes on: more than could have been on their way
/// before it.
const EVENTS_AFTER: u64 = 20;

/// The tests' back-off. It has the default's shape and is several times faster.
pub(super) const BACKOFF: Backoff = Backoff {
    fast: (Duration::from_millis(50), Duration::from_millis(100)),
    base: Duration::from_millis(200),
    cap: Duration::from_secs(2),
    healthy_after: Duration::from_millis(500),
    invalid_session: (Duration::from_millis(100), Duration::from_millis(200)),
    behind_identify: Duration::from_secs(600),
};

/// A bot's shards.
pub(super) struct Fleet {
    pub(super) simulator: Simulator,
    pub(super) total: ShardTotal,
    pub(super) shards: Vec<Shard>,
    pub(super) stop: Stop,
}

/// One shard of the bot.
pub(super) struct Shard {
    pub(super) account: Arc<Mutex<Account>>,
    pub(super) status: watch::Receiver<ConnectionStatus>,
    pub(super) task: JoinHandle<Exit>,
}

/// Options with fast heartbeats, a steady stream of events, and enough buckets for all shards to identify at once.
pub(super) fn simulator() -> SimulatorOptions {
    SimulatorOptions {
        guilds: 40,
        event_rate: 200.0,
        max_concurrency: 16,
        heartbeat_interval: Duration::from_millis(500),
        ..SimulatorOptions::default()
    }
}

impl Fleet {
    /// Starts `total` shards and waits until all are connected.
    pub(super) async fn start(total: u32) -> Self {
        Self::start_on(simulator(), total).await
    }

    /// The same as [`Self::start`], on a simulator that does or does not replay READY and RESUMED.
    pub(super) async fn start_where(replay_ready: bool, total: u32) -> Self {
        Self::start_on(SimulatorOptions { replay_ready, ..simulator() }, total).await
    }

    /// The same as [`Self::start`], with a heartbeat interval that a busy machine can keep.
    pub(super) async fn start_patient(total: u32) -> Self {
        Self::start_patient_with(total, |_| {}).await
    }

    pub(super) async fn start_patient_with(total: u32, adjust: fn(&mut GatewayOptions)) -> Self {
        let options =
            SimulatorOptions { heartbeat_interval: Duration::from_secs(20), ..simulator() };
        let fleet = Self::launch(options, total, None, adjust, Duration::ZERO).await;
        fleet.all_connected().await;
        fleet
    }

    async fn start_on(options: SimulatorOptions, total: u32) -> Self {
        let fleet = Self::launch(options, total, None, |_| {}, Duration::ZERO).await;
        fleet.all_connected().await;
        fleet
    }

    /// Starts shards without waiting for them. Their readers take `pause` for each item, and `armed` is a fault that is
    /// injected before the first shard connects.
    pub(super) async fn launch(
        options: SimulatorOptions,
        total: u32,
        armed: Option<Injection>,
        adjust: impl Fn(&mut GatewayOptions),
        pause: Duration,
    ) -> Self {
        apolo_base::crypto::install_provider();
        // With a name, the shards connect over a bridge, as they do to Discord.
        let mut edge = EdgeOptions::default();
        edge.name = Some("localhost".to_owned());
        let simulator = Simulator::start_behind(edge, options).await.unwrap();
        if let Some(armed) = armed {
            simulator.inject(armed).unwrap();
        }
        let token = Token::parse("secret").unwrap();
        let api = Url::parse(&simulator.api_url()).unwrap();
        let rest = DiscordRest::new(&api, token.clone(), RestLimits::default()).unwrap();
        let info = rest.gateway().await.unwrap();
        let hosts = Hosts::of_api(&api).with_gateway(&info.url).unwrap();
        let profile = IdentifyProfile::new(&token, Intents::all());
        let ledger = Arc::new(Ledger::new(info.session_start_limit.max_concurrency));
        let total = ShardTotal::new(total).unwrap();
        let stop = Stop::new();
        let mut fleet = Self { simulator, total, shards: Vec::new(), stop };
        for shard in total.shards() {
            let mut options = GatewayOptions::new(shard, total, profile.clone(), info.url.clone());
            options.hosts = hosts.clone();
            options.backoff = BACKOFF;
            options.timers.hello = Duration::from_millis(500);
            options.timers.resumed = Duration::from_millis(500);
            adjust(&mut options);
            fleet.add(options, Arc::clone(&ledger), pause);
        }
        fleet
    }

    fn add(&mut self, options: GatewayOptions, ledger: Arc<Ledger>, pause: Duration) {
        let (connector, handles) = Connector::new(options, ledger).unwrap();
        let Handles { mut feed, status, .. } = handles;
        let account = Arc::new(Mutex::new(Account::default()));
        let kept = Arc::clone(&account);
        tokio::spawn(async move {
            while let Some(item) = feed.recv().await {
                kept.lock().unwrap().note(item);
                if !pause.is_zero() {
                    sleep(pause).await;
                }
            }
        });
        let task = tokio::spawn(connector.run(self.stop.clone()));
        self.shards.push(Shard { account, status, task });
    }

    pub(super) fn truth(&self) -> Truth {
        self.simulator.truth()
    }

    /// Waits until a condition holds.
    pub(super) async fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        if !holds_within(DEADLINE, async || holds(self)).await {
            let phases: Vec<_> =
                self.shards.iter().map(|shard| shard.status.borrow().clone()).collect();
            panic!("waited too long for {what}: {phases:?} {:?}", self.truth().broken);
        }
    }

    pub(super) async fn all_connected(&self) {
        self.until("all shards", Self::is_connected).await;
    }

    fn is_connected(&self) -> bool {
        self.shards.iter().all(|shard| shard.status.borrow().phase == ConnectionPhase::Connected)
    }

    /// Injects a fault and waits until it has happened, all shards are connected again and their streams go on.
    pub(super) async fn survives(&self, injection: impl Into<Injection>) {
        let injection = injection.into();
        let name = format!("{:?}", injection.fault);
        let struck = self.struck();
        self.simulator.inject(injection).unwrap();
        self.until(&format!("{name} to strike"), |fleet| fleet.struck() > struck).await;
        self.recovers(&name).await;
        self.simulator.clear_faults();
    }

    /// Waits until every shard is connected and has everything that Discord had sent before this call, and some newer
    /// events.
    pub(super) async fn recovers(&self, after: &str) {
        self.has_all(after, EVENTS_AFTER).await;
    }

    /// Waits until every shard is connected and has everything that Discord had sent before this call, and `more` newer
    /// events.
    async fn has_all(&self, after: &str, more: u64) {
        let truth = self.truth();
        self.until(&format!("the recovery from {after}"), |fleet| {
            let came = |session: &SessionTruth| {
                let account = fleet.shards[session.shard as usize].account.lock().unwrap();
                account
                    .sessions
                    .get(&session.id)
                    .is_some_and(|received| received.last >= session.last + more)
            };
            fleet.is_connected()
                && fleet.truth().connected(fleet.total.get()) == fleet.shards.len()
                && truth.sessions.iter().all(|session| session.end.is_some() || came(session))
        })
        .await;
    }

    pub(super) fn struck(&self) -> u64 {
        self.truth().faults.values().sum()
    }

    /// Stops the stream, waits until everything has arrived, and compares it with what the simulator has sent. Only
    /// reported events may be missing, no rule of Discord may be broken, and no attempt to connect may come too early.
    pub(super) async fn settle(&self) -> Truth {
        self.settle_but(&[]).await
    }

    /// The same as [`Self::settle`], but ignores rules that the simulator counts as broken because of its own fault.
    pub(super) async fn settle_but(&self, forgiven: &[Rule]) -> Truth {
        self.simulator.set_event_rate(0.0);
        self.has_all("the end of the stream", 0).await;
        let truth = self.truth();
        for session in &truth.sessions {
            let account = self.shards[session.shard as usize].account.lock().unwrap();
            let last = match session.end {
                None => session.last,
                Some(_) => account.sessions.get(&session.id).map_or(0, |received| received.last),
            };
            let mut missing = account.missing(&session.id, last);
            missing
                .retain(|sequence| !session.skipped.iter().any(|range| range.contains(sequence)));
            assert!(missing.is_empty(), "shard {}: {missing:?} of {last}", session.shard);
        }
        let broken = truth.broken.iter().find(|(rule, _)| !forgiven.contains(rule));
        assert_eq!(broken, None);
        assert!(!truth.token_reset);
        self.attempts_are_spaced(&truth);
        truth
    }

    /// Checks that connections were opened no faster than the back-off allows.
    fn attempts_are_spaced(&self, truth: &Truth) {
        let fast = u64::try_from(BACKOFF.fast.0.as_millis()).unwrap();
        for shard in self.total.shards() {
            for pair in truth.attempts(shard.0).windows(2) {
                assert!(pair[1] - pair[0] >= fast - 1, "shard {shard}: {pair:?}");
            }
        }
        let attempts: u64 = self.shards.iter().map(|shard| shard.status.borrow().connects).sum();
        assert!(truth.connections_opened <= attempts, "{} > {attempts}", truth.connections_opened);
    }

    /// How many sequences the feeds reported as missing although the simulator had sent them.
    pub(super) fn reported(&self) -> usize {
        let truth = self.truth();
        let left_out = |id: &str, sequence: &u64| {
            let session = truth.sessions.iter().find(|session| session.id == id);
            session
                .is_some_and(|session| session.skipped.iter().any(|range| range.contains(sequence)))
        };
        self.sum(|account| {
            let reported = account.sessions.iter().flat_map(|(id, session)| {
                session.reported.iter().filter(|sequence| !left_out(id, sequence))
            });
            reported.count()
        })
    }

    pub(super) fn sum(&self, of: impl Fn(&Account) -> usize) -> usize {
        self.shards.iter().map(|shard| of(&shard.account.lock().unwrap())).sum()
    }
}

pub(super) async fn within<T>(
    future: impl Future<Output = T>,
) -> Result<T, tokio::time::error::Elapsed> {
    timeout(DEADLINE, future).await
}

/// The smallest identify ledger that keeps Discord's rule of one identify per bucket in 5 s.
#[derive(Debug)]
struct Ledger {
    buckets: u32,
    free: Arc<tokio::sync::Mutex<BTreeMap<u32, Instant>>>,
}

impl Ledger {
    fn new(buckets: u32) -> Self {
        Self { buckets, free: Arc::default() }
    }
}

impl Permits for Ledger {
    fn acquire(&self, shard: ShardId) -> BoxFuture<'static, Result<Permit, PermitError>> {
        let free = Arc::clone(&self.free);
        let bucket = shard.0 % self.buckets;
        async move {
            loop {
                let mut buckets = free.lock().await;
                let now = Instant::now();
                let at = buckets.get(&bucket).copied().unwrap_or(now);
                if at <= now {
                    let expires = now + Duration::from_millis(500);
                    buckets.insert(bucket, expires + Duration::from_secs(7));
                    return Ok(Permit { expires, sent: None, answered: None });
                }
                drop(buckets);
                tokio::time::sleep_until(at).await;
            }
        }
        .boxed()
    }
}

/// Limits that a slow reader reaches soon.
pub(super) const SMALL_FEED: FeedLimits = FeedLimits { items: 32, bytes: 1_000_000 };
