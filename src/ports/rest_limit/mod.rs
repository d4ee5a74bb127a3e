//! One rate limit on Discord's REST API for all processes of a bot.
//!
//! The leader grants permits from memory, and each node sends its own requests. It promises:
//!
//! - A request gets a permit or a refusal within 5 s. Interactions need no permit.
//! - A spare request, which is sent for a website, never waits, and leaves most of the global limit to the bot.
//! - A limit whose reach is only guessed is tested with probes.
//! - Without a leader, a node grants its own permits.
//! - Neither bodies nor tokens travel between nodes, and nothing enters the Raft log.
//!
//! It sends no request, and never repeats one: `proxy/rest` talks to the bot and to Discord, and sends each request
//! at most once.
//!
//! ```text
//!  proxy/rest ─▶ call ─▶ permits ─┬─▶ limiter (pure), on the leader or without one
//!   route, outcome │              └─▶ link ══ wire ══▶ link ─▶ permits ─▶ limiter, on the leader
//!                  └─▶ stats
//! ```
//!
//! [`RestLimiter::run`] must run from the start, and [`RestLimiter::share`] once the node is a member. Each request
//! begins with `RestLimiter::call`.
//!
//! A node asks for all permits on one stream. While that stream is silent, it asks its own limiter, which has learned
//! from all answers to this node's requests. Every node has a copy of all counts of invalid answers, so they outlast
//! any one node.

mod call;
mod limiter;
mod link;
mod outcome;
mod permits;
mod route;
mod stats;
#[cfg(test)]
mod tests;
mod wire;

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use metrics::{counter, gauge};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use crate::api::{INVALID_NEAR, RestView};
use apolo_base::log::{info, warn};
use apolo_base::model::{ApplicationId, UnixMillis, Unpoisoned as _};
use call::RestCall;
use limiter::{INVALID_THROTTLED, Limiter};
pub(crate) use limiter::{Refusal, RefusalReason};
pub use link::RestCluster;
pub(crate) use outcome::{UNKNOWN_WEBHOOK, WaitUnit};
use permits::Permits;
use route::RestRoute;
pub(crate) use route::{Caller, RestRequest};
use stats::RestStats;
#[cfg(any(test, feature = "testing"))]
pub use wire::fuzz;

/// The longest time between two looks at the limiter, to forget what is old and to log what has changed.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A node's part of the rate limit. Clones share everything.
#[derive(Clone, Debug)]
pub struct RestLimiter(Arc<SharedLimiter>);

#[derive(Debug)]
struct SharedLimiter {
    /// With the time until which [`RestLimiter::run`] sleeps.
    permits: Mutex<(Permits, Instant)>,
    wake: Notify,
    stats: Mutex<RestStats>,
    application: OnceLock<ApplicationId>,
    /// The unit that Discord has last shown for a URL without a version.
    unversioned_unit: Mutex<WaitUnit>,
}

impl RestLimiter {
    /// A limiter with this global limit. Without one, it learns the limit from Discord.
    pub fn new(global: Option<u32>) -> Self {
        // An alert on the increase of a counter misses its first value.
        for reason in RefusalReason::ALL {
            counter!("apolo_rest_refused_total", "reason" => reason.as_str()).increment(0);
        }
        let now = Instant::now();
        let permits = Permits::new(Limiter::new(global, rand::random(), now));
        Self(Arc::new(SharedLimiter {
            permits: Mutex::new((permits, now)),
            wake: Notify::new(),
            stats: Mutex::default(),
            application: OnceLock::new(),
            // Taken for the wrong unit, these make a client retry early. Milliseconds would make it sleep for hours.
            unversioned_unit: Mutex::new(WaitUnit::Seconds),
        }))
    }

    /// Names the bot, so that the webhooks of its interactions can be told from others.
    pub fn set_application(&self, application: ApplicationId) {
        let _set_once = self.0.application.set(application);
    }

    /// Begins a request. `now` is Discord's time.
    pub(crate) fn call(&self, now: UnixMillis, request: RestRequest<'_>) -> RestCall {
        let route = RestRoute::of(request, self.0.application.get().copied(), now);
        RestCall::new(self.clone(), route)
    }

    /// The unit of the node's own 429 for a URL without a version.
    pub(crate) fn unversioned_unit(&self) -> WaitUnit {
        *self.0.unversioned_unit.lock().unpoisoned()
    }

    /// Lets waiting requests go when their time has come. It never ends.
    pub async fn run(&self) {
        let mut logged = LoggedLimits::default();
        loop {
            let (wake, limit, invalid) = {
                let mut locked = self.0.permits.lock().unpoisoned();
                let now = Instant::now();
                let (permits, wake) = &mut *locked;
                permits.settle(now);
                let next_check = now + CHECK_EVERY;
                *wake = permits.limiter.next_wake().map_or(next_check, |at| at.min(next_check));
                (*wake, permits.limiter.limits()[0], permits.limiter.invalid.total())
            };
            logged = log_changes(logged, limit, invalid);
            let _ = timeout_at(wake, self.0.wake.notified()).await;
        }
    }

    /// The limits as this node knows them, with its own requests. `name` is the node's.
    pub fn view(&self, name: &str) -> RestView {
        let mut view = self.change(|permits, now| {
            let [own, anonymous_limit] = permits.limiter.limits();
            let is_shared = permits.is_shared();
            RestView {
                limit: if is_shared { permits.cluster_limits[0] } else { own },
                anonymous_limit,
                waiting: permits.waiting() as u64,
                invalid: permits.limiter.invalid.total(),
                alone: if is_shared { Vec::new() } else { vec![name.to_owned()] },
                banned: Vec::from_iter(permits.ban.left(now).map(|_| name.to_owned())),
                ..RestView::default()
            }
        });
        view.routes = self.stats().rows(Instant::now());
        view.sort();
        view
    }

    /// Changes the permits, and passes on the verdicts that follow.
    fn change<T>(&self, change: impl FnOnce(&mut Permits, Instant) -> T) -> T {
        // The clock is read under the lock, so that the limiter's time never goes back.
        let mut locked = self.0.permits.lock().unpoisoned();
        let now = Instant::now();
        let (permits, wake) = &mut *locked;
        let result = change(permits, now);
        permits.settle(now);
        if let Some(sooner) = permits.limiter.next_wake().filter(|at| at < wake) {
            *wake = sooner;
            self.0.wake.notify_one();
        }
        result
    }

    fn stats(&self) -> MutexGuard<'_, RestStats> {
        self.0.stats.lock().unpoisoned()
    }
}

/// Sets the gauges from a node's own view.
pub fn publish(view: &RestView) {
    gauge!("apolo_rest_limit").set(view.limit.map_or(f64::INFINITY, f64::from));
    gauge!("apolo_rest_waiting").set(view.waiting as f64);
    gauge!("apolo_rest_invalid_answers").set(view.invalid as f64);
    gauge!("apolo_rest_alone").set(view.alone.len() as f64);
    gauge!("apolo_rest_banned").set(view.banned.len() as f64);
}

/// The global limit and the threshold of invalid answers that were last logged.
#[derive(Clone, Copy, Debug, Default)]
struct LoggedLimits {
    limit: Option<u32>,
    threshold: u64,
}

/// Logs a new global limit, and each threshold of invalid answers that is reached. Returns what is logged by now.
fn log_changes(logged: LoggedLimits, limit: Option<u32>, invalid: u64) -> LoggedLimits {
    if limit != logged.limit
        && let Some(per_second) = limit
    {
        info!(per_second, "the global limit of REST requests has changed");
    }
    let reached =
        [INVALID_THROTTLED, INVALID_NEAR].into_iter().find(|threshold| invalid >= *threshold);
    if reached > Some(logged.threshold) {
        warn!(
            invalid,
            "Discord bans an address at 10,000 answers of 401, 403 or 429 in ten minutes; `apolo rest` shows their routes"
        );
    }
    // A count that hovers around a threshold is logged once.
    let threshold =
        if invalid < INVALID_NEAR / 2 { 0 } else { logged.threshold.max(reached.unwrap_or(0)) };
    LoggedLimits { limit, threshold }
}
